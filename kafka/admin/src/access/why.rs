// SPDX-License-Identifier: Apache-2.0
//! Explains why one operation on one resource is allowed or denied.
//!
//! There are two sources. The list of ACLs gives the reason, but it does not show super users, and it needs Describe on
//! the cluster. A broker reports which operations it allows the caller's own account (KIP-430), but gives no reason. If
//! a broker has answered the question, its answer is the verdict.

use std::net::{IpAddr, Ipv4Addr};

use odradek_client::{Client, ClientConfig, Tls};
use odradek_model::{Principal, TopicName};
use odradek_security::acl::{AclIndex, Action, AuthorizerSettings, Decision, GROUP_KIND};
use odradek_wire::messages::MetadataRequest;
use odradek_wire::{ErrorCode, requests};
use serde::Serialize;

use super::{ALL_USERS, acls_of_resource};
use crate::acl::{self, Acl, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType, WILDCARD, network};
use crate::error::Error;
use crate::rights::Rights;

/// The client that a question is about.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Identity {
    /// Such as `User:alice`. Null for any member of the groups, and for a caller whose name the brokers do not report.
    pub principal: Option<String>,
    /// The groups in its token, without `Group:`.
    pub groups: Vec<String>,
}

/// Whether a client may perform an operation on a resource.
#[derive(Clone, Debug)]
pub struct Question {
    /// `None` asks for the caller's own account.
    pub other: Option<Identity>,
    /// The client's address as the brokers see it, if it is known.
    pub host: Option<IpAddr>,
    /// One operation, and not [`Operation::All`].
    pub operation: Operation,
    /// The type of the resource.
    pub resource_type: ResourceType,
    /// The name of the resource.
    pub resource_name: String,
}

/// The answer to a [`Question`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Verdict {
    /// The client may perform the operation.
    Allowed,
    /// It may not.
    Denied,
    /// The answer depends on something that the caller cannot see.
    Unknown,
}

/// What is known about the cause of a [`Verdict`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "type", content = "acl", rename_all = "camelCase")]
pub enum Reason {
    /// This ACL allows or denies the operation.
    Acl(Acl),
    /// No ACL allows the operation. This one would.
    MissingAcl(Acl),
    /// The ACLs in [`Explanation::host_acls`] decide.
    Host,
    /// The broker allows what the ACLs do not, as it does for a super user.
    BrokerSettings,
    /// The broker refuses what the ACLs allow, for example because they have just changed.
    Contradiction,
    /// The brokers have no authorizer, and allow everything.
    NoAuthorizer,
    /// The caller may not list the ACLs.
    HiddenAcls,
    /// The brokers do not report the caller's principal, so its ACLs cannot be found.
    UnknownPrincipal,
}

/// A verdict with its reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    /// The answer.
    pub verdict: Verdict,
    /// Whether a broker has given this answer. Otherwise it follows from the ACLs alone, and the brokers' settings
    /// `super.users` and `allow.everyone.if.no.acl.found` can allow more.
    pub confirmed: bool,
    /// Its cause.
    pub reason: Reason,
    /// The client that it is about.
    #[serde(flatten)]
    pub identity: Identity,
    /// ACLs that give the opposite answer for some addresses. Empty if the question has an address.
    pub host_acls: Vec<Acl>,
    /// ACLs that give the opposite answer if the client is in further groups. Empty for the caller's own account.
    pub group_acls: Vec<Acl>,
    /// The operations on the resource that a broker allows the caller's own account; null if it did not report them.
    pub allowed_operations: Rights,
}

/// Answers a question. One about another client needs Describe on the cluster.
///
/// # Errors
/// Fails if the resource has no such operation, if no broker can be reached, or if the caller asks about another client
/// and may not list the ACLs.
pub async fn explain(client: &mut Client, question: &Question) -> Result<Explanation, Error> {
    if question.operation == Operation::All {
        return Err(Error::invalid("operation", "ask for one operation, such as Read"));
    }
    question.allowing_acl(ALL_USERS).check()?;
    let identity = question.other.clone().unwrap_or_else(|| own_identity(client.config()));
    let acls = match acl::list(client).await {
        Ok(acls) => Some(acls),
        Err(error) if error.is_denied() && question.other.is_none() => None,
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {
            return Ok(Explanation {
                confirmed: true,
                ..Explanation::new(Verdict::Allowed, Reason::NoAuthorizer, identity)
            });
        }
        Err(error) => return Err(error),
    };
    let explanation = answer(client, question, acls.as_deref(), &identity).await?;
    // Create on the cluster allows the creation of every topic, whatever the ACLs of that topic say.
    if (question.resource_type, question.operation) == (ResourceType::Topic, Operation::Create)
        && explanation.verdict != Verdict::Allowed
    {
        let (resource_type, resource_name) = (ResourceType::Cluster, CLUSTER_NAME.to_owned());
        let question = Question { resource_type, resource_name, ..question.clone() };
        let of_cluster = answer(client, &question, acls.as_deref(), &identity).await?;
        if of_cluster.verdict == Verdict::Allowed || of_cluster.reason == Reason::Host {
            return Ok(Explanation { allowed_operations: explanation.allowed_operations, ..of_cluster });
        }
    }
    Ok(explanation)
}

/// Only the brokers know which name they take from a certificate or a token, and Odradek's report it for a token.
fn own_identity(config: &ClientConfig) -> Identity {
    if let Some(login) = config.sasl.as_ref().and_then(odradek_client::Sasl::identity) {
        return Identity { principal: Some(login.principal), groups: login.groups };
    }
    let name = match &config.sasl {
        Some(sasl) => sasl.user(),
        None => (!config.tls.as_ref().is_some_and(Tls::has_identity)).then_some(Principal::ANONYMOUS_NAME),
    };
    Identity { principal: name.map(|name| Principal::user(name).to_string()), groups: Vec::new() }
}

/// `acls` is `None` if the caller may not list them.
async fn answer(
    client: &mut Client,
    question: &Question,
    acls: Option<&[Acl]>,
    identity: &Identity,
) -> Result<Explanation, Error> {
    let is_own = question.other.is_none();
    let mut explanation = match acls {
        None => Explanation::new(Verdict::Unknown, Reason::HiddenAcls, identity.clone()),
        Some(_) if is_own && identity.principal.is_none() => {
            Explanation::new(Verdict::Unknown, Reason::UnknownPrincipal, identity.clone())
        }
        Some(acls) => from_acls(acls, question, identity),
    };
    // The broker answers only for the address of this connection.
    if is_own && question.host.is_none() {
        match own_operations(client, question).await? {
            Some(i32::MIN) => {}
            Some(bits) => {
                explanation.allowed_operations = Rights::from_bits(bits);
                explanation.confirm(explanation.allowed_operations.allows(question.operation));
            }
            None if question.operation == Operation::Describe => explanation.confirm(false),
            None => {}
        }
    }
    Ok(explanation)
}

/// One bit for each operation that a broker allows the caller, or `i32::MIN` if it does not report them. `None` if it
/// hides them because the caller lacks Describe, which says nothing about the other operations.
async fn own_operations(client: &mut Client, question: &Question) -> Result<Option<i32>, Error> {
    let name = &question.resource_name;
    let bits = match question.resource_type {
        ResourceType::Topic if TopicName::new(name).is_ok() => {
            let request = |version| MetadataRequest {
                include_topic_authorized_operations: version >= 8,
                ..requests::describe_topic(name)
            };
            client.call(request).await.map(|response| {
                let Some(topic) = response.topics.first() else { return Some(i32::MIN) };
                let is_hidden = topic.error_code == ErrorCode::TopicAuthorizationFailed.code();
                Some(topic.topic_authorized_operations).filter(|bits| !is_hidden || *bits != i32::MIN)
            })
        }
        ResourceType::Group => {
            let described = client.describe_group(name).await;
            described.map(|found| Some(found.map_or(i32::MIN, |found| found.authorized_operations())))
        }
        ResourceType::Cluster => client.cluster_operations().await.map(|bits| Some(bits).filter(|bits| *bits != 0)),
        _ => Ok(Some(i32::MIN)),
    };
    match bits.map_err(Error::from) {
        Err(error) if error.is_denied() => Ok(None),
        Err(error) if error.is_unsupported() => Ok(Some(i32::MIN)),
        other => other,
    }
}

fn from_acls(acls: &[Acl], question: &Question, identity: &Identity) -> Explanation {
    let acls = acls_of_resource(acls, question.resource_type, &question.resource_name);
    let find = |permission, is_wanted: &dyn Fn(&Acl) -> bool| -> Vec<Acl> {
        let found = acls.iter().filter(|acl| acl.permission == permission && is_wanted(acl) && question.concerns(acl));
        found.map(|acl| (*acl).clone()).collect()
    };
    let is_certain = |acl: &Acl| acl.host == WILDCARD || question.host.is_some();
    let first = |permission| find(permission, &|acl| identity.is_named_by(acl) && is_certain(acl)).into_iter().next();
    let (verdict, reason, opposite) = match (first(Permission::Deny), first(Permission::Allow)) {
        (Some(denial), _) => return Explanation::new(Verdict::Denied, Reason::Acl(denial), identity.clone()),
        (None, Some(acl)) => (Verdict::Allowed, Reason::Acl(acl), Permission::Deny),
        (None, None) => {
            let group = identity.groups.first().map(|group| format!("{GROUP_KIND}:{group}"));
            let principal = identity.principal.clone().or(group).unwrap_or_else(|| ALL_USERS.to_owned());
            (Verdict::Denied, Reason::MissingAcl(question.allowing_acl(&principal)), Permission::Allow)
        }
    };
    let mut explanation = Explanation::new(verdict, reason, identity.clone());
    explanation.host_acls = find(opposite, &|acl| identity.is_named_by(acl));
    if !explanation.host_acls.is_empty() {
        explanation.verdict = Verdict::Unknown;
        if opposite == Permission::Allow {
            explanation.reason = Reason::Host;
            explanation.host_acls.extend(find(Permission::Deny, &|acl| identity.is_named_by(acl)));
        }
    }
    if question.other.is_some() {
        explanation.group_acls = find(opposite, &|acl| group_of(acl).is_some() && !identity.is_named_by(acl));
    }
    explanation
}

fn group_of(acl: &Acl) -> Option<&str> {
    acl.principal.strip_prefix(GROUP_KIND)?.strip_prefix(':')
}

impl Identity {
    fn is_named_by(&self, acl: &Acl) -> bool {
        match group_of(acl) {
            Some(group) => self.groups.iter().any(|own| own == group),
            None => acl.principal == ALL_USERS || self.principal.as_ref() == Some(&acl.principal),
        }
    }
}

impl Question {
    fn allowing_acl(&self, principal: &str) -> Acl {
        Acl {
            principal: principal.to_owned(),
            resource_type: self.resource_type,
            resource_name: self.resource_name.clone(),
            pattern_type: PatternType::Literal,
            operation: self.operation,
            permission: Permission::Allow,
            host: WILDCARD.to_owned(),
        }
    }

    /// Whether the brokers' authorizer applies an ACL of the resource to this operation and this address, if the client is
    /// the ACL's principal. Without an address, any address counts.
    fn concerns(&self, acl: &Acl) -> bool {
        let mut rule = acl.rule();
        ALL_USERS.clone_into(&mut rule.principal);
        // A host name matches no client.
        if self.host.is_none() && network(&acl.host).is_some() {
            WILDCARD.clone_into(&mut rule.host);
        }
        let mut index = AclIndex::default();
        index.insert(rule);
        let action = Action {
            principal: &Principal::anonymous(),
            groups: &[],
            host: self.host.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
            operation: self.operation.rule(),
            resource: self.resource_type.rule(),
            name: &self.resource_name,
        };
        AuthorizerSettings::default().decide(&index, &action) != Decision::NotAllowed
    }
}

impl Explanation {
    fn new(verdict: Verdict, reason: Reason, identity: Identity) -> Self {
        let (host_acls, group_acls, allowed_operations) = (Vec::new(), Vec::new(), Rights::default());
        Self { verdict, confirmed: false, reason, identity, host_acls, group_acls, allowed_operations }
    }

    /// Takes a broker's answer as the verdict, and drops a reason that does not fit it.
    fn confirm(&mut self, is_allowed: bool) {
        match (self.verdict, &self.reason, is_allowed) {
            (Verdict::Denied, _, true) => self.reason = Reason::BrokerSettings,
            (Verdict::Allowed, _, false) => self.reason = Reason::Contradiction,
            (Verdict::Unknown, Reason::Acl(_), false) => self.reason = Reason::Host,
            _ => {}
        }
        self.verdict = if is_allowed { Verdict::Allowed } else { Verdict::Denied };
        self.confirmed = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asks whether `User:a` in the group `g` may describe the topic `t`. Each ACL is `permission principal operation host`.
    fn ask(lines: &[&str], host: Option<&str>) -> Explanation {
        let identity = Identity { principal: Some("User:a".to_owned()), groups: vec!["g".to_owned()] };
        let question = Question {
            other: Some(identity.clone()),
            host: host.map(|host| host.parse().unwrap()),
            operation: Operation::Describe,
            resource_type: ResourceType::Topic,
            resource_name: "t".to_owned(),
        };
        let parse = |line: &&str| {
            let [permission, principal, operation, host] = line.split(' ').collect::<Vec<_>>()[..] else { panic!() };
            let (permission, operation) = (permission.parse().unwrap(), operation.parse().unwrap());
            Acl { permission, operation, host: host.to_owned(), ..question.allowing_acl(principal) }
        };
        from_acls(&lines.iter().map(parse).collect::<Vec<_>>(), &question, &identity)
    }

    fn summary(explanation: &Explanation) -> String {
        let reason = match &explanation.reason {
            Reason::Acl(acl) => acl.principal.clone(),
            Reason::MissingAcl(acl) => format!("missing {}", acl.principal),
            other => format!("{other:?}"),
        };
        format!("{:?} {reason} {} {}", explanation.verdict, explanation.host_acls.len(), explanation.group_acls.len())
    }

    #[test]
    fn the_acls_decide_only_what_does_not_depend_on_an_unknown_address() {
        let (allow, deny_network) = ("allow User:a read *", "deny User:* all 10.0.0.0/8");
        for (acls, host, expected) in [
            (&["allow Group:g read *", "deny User:a read *"][..], None, "Allowed Group:g 0 0"),
            (&[allow, "deny Group:g all *"], None, "Denied Group:g 0 0"),
            (&[allow, "deny Group:other all *", "deny User:b all *"], None, "Allowed User:a 0 1"),
            (&["allow User:a create *", "allow Group:other all *"], None, "Denied missing User:a 0 1"),
            (&["allow User:a read localhost"], None, "Denied missing User:a 0 0"),
            (&["allow User:a read ::1", deny_network], None, "Unknown Host 2 0"),
            (&["allow User:a read ::1"], Some("::1"), "Allowed User:a 0 0"),
            (&[allow, deny_network], None, "Unknown User:a 1 0"),
            (&[allow, deny_network], Some("10.1.1.1"), "Denied User:* 0 0"),
            (&[allow, deny_network], Some("11.1.1.1"), "Allowed User:a 0 0"),
        ] {
            assert_eq!(summary(&ask(acls, host)), expected, "{acls:?} {host:?}");
        }
    }

    #[test]
    fn the_answer_of_a_broker_replaces_a_reason_that_does_not_fit() {
        let (allow, deny_host) = ("allow User:a read *", "deny User:a all ::1");
        for (acls, is_allowed, expected) in [
            (&["deny User:a all *"][..], true, "Allowed BrokerSettings 0 0"),
            (&[allow], false, "Denied Contradiction 0 0"),
            (&[allow, deny_host], false, "Denied Host 1 0"),
            (&[allow, deny_host], true, "Allowed User:a 1 0"),
        ] {
            let mut explanation = ask(acls, None);
            explanation.confirm(is_allowed);
            assert_eq!(summary(&explanation), expected, "{acls:?}");
        }
    }
}
