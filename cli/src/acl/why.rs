// SPDX-License-Identifier: Apache-2.0
//! `odradek acl why`: says whether an operation is allowed, and which ACL decides or is missing.
use std::net::IpAddr;
use std::process::ExitCode;

use clap::{ArgGroup, Args};
use odradek_admin::access::why::{self, Explanation, Identity, Question, Reason, Verdict};
use odradek_admin::acl::{Acl, Operation, PatternType, Permission, ResourceType, WILDCARD};
use odradek_client::Client;
use odradek_model::Principal;
use odradek_security::acl::GROUP_KIND;

use super::{RESOURCES, Resource};
use crate::output::{self, Output, UsageError};

pub(super) const EXAMPLES: &str = "\
Examples:
  May I delete this topic, and why?
    odradek acl why --operation delete --topic orders

  May an account read it as a member of a team?
    odradek acl why --principal User:billing --team payments --operation read --topic orders

The exit code is 0 if the operation is allowed, and 1 if it is denied or the answer is unknown.
The deciding ACL, and a question about another account, need Describe on the cluster.";

#[derive(Debug, Args)]
#[group(id = "why")]
#[command(group = ArgGroup::new("resources").required(true).args(RESOURCES))]
pub(super) struct Arguments {
    /// Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs, or any other Kafka operation.
    #[arg(long, value_name = "OPERATION")]
    operation: Operation,
    #[command(flatten)]
    resource: Resource,
    /// Ask for this account instead of your own. Group:NAME is the same as --team NAME.
    #[arg(long, value_name = "User:NAME")]
    principal: Option<Principal>,
    /// Ask for a member of this group in tokens, spelt as in its ACLs for Group:NAME; may be repeated.
    #[arg(long = "team", value_name = "NAME")]
    teams: Vec<String>,
    /// The IP address that the brokers see of the client, for ACLs that name a host.
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
}

pub(super) async fn run(client: &mut Client, output: Output, arguments: Arguments) -> anyhow::Result<ExitCode> {
    let mut other = Identity { principal: None, groups: arguments.teams };
    match arguments.principal {
        Some(group) if group.kind == GROUP_KIND => other.groups.push(group.name),
        Some(user) if user.kind == Principal::USER => other.principal = Some(user.to_string()),
        Some(_) => return Err(UsageError("--principal must be User:NAME or Group:NAME".to_owned()).into()),
        None => {}
    }
    let (resource_type, name) = arguments.resource.type_and_name();
    let question = Question {
        other: (other != Identity::default()).then_some(other),
        host: arguments.host,
        operation: arguments.operation,
        resource_type,
        resource_name: name.to_owned(),
    };
    let explanation = why::explain(client, &question).await?;
    output::print_result(output, &explanation, |explanation| text(&question, explanation))?;
    Ok(if explanation.verdict == Verdict::Allowed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Such as `User:alice, in Group:bi and Group:payments`.
pub(crate) fn with_groups(principal: &str, groups: &[String]) -> String {
    let groups: Vec<String> = groups.iter().map(|group| format!("{GROUP_KIND}:{group}")).collect();
    match groups.as_slice() {
        [] => principal.to_owned(),
        [only] => format!("{principal}, in {only}"),
        [others @ .., last] => format!("{principal}, in {} and {last}", others.join(", ")),
    }
}

fn text(question: &Question, explanation: &Explanation) -> String {
    let Explanation { verdict, confirmed, reason, identity, host_acls, group_acls, allowed_operations } = explanation;
    let mut lines = vec![format!("{verdict:?}: {}.", cause(explanation))];
    if let Reason::MissingAcl(acl) = reason {
        lines.extend(["This command adds the missing ACL:".to_owned(), format!("  {}", acl.create_command())]);
    }
    for (heading, acls) in [
        ("These ACLs apply only to some addresses; --host asks for one:", host_acls),
        ("The answer differs for members of these teams; --team asks for them:", group_acls),
    ] {
        lines.extend((!acls.is_empty()).then(|| heading.to_owned()));
        lines.extend(acls.iter().map(|acl| format!("  {}", sentence(acl))));
    }
    if let (None, Some(principal)) = (&question.other, &identity.principal) {
        lines.push(format!("You are {}.", with_groups(principal, &identity.groups)));
    }
    let is_hidden = matches!(reason, Reason::HiddenAcls | Reason::UnknownPrincipal);
    if is_hidden && allowed_operations != &odradek_admin::rights::Rights::default() {
        let operations = question.resource_type.operations().into_iter();
        let names: Vec<&str> = operations.filter(|one| allowed_operations.allows(*one)).map(Operation::name).collect();
        let names = if names.is_empty() { "nothing".to_owned() } else { names.join(", ") };
        lines.push(format!("The broker allows you {names} on this resource."));
    }
    let creates_topic = (question.resource_type, question.operation) == (ResourceType::Topic, Operation::Create);
    if is_hidden && creates_topic && *verdict != Verdict::Allowed {
        lines.push("Create on the cluster would also allow it, and may be hidden from you.".to_owned());
    }
    if !confirmed && !is_hidden && *verdict != Verdict::Allowed {
        lines.push("This follows from the ACLs alone. The brokers' settings super.users and".to_owned());
        lines.push("allow.everyone.if.no.acl.found can allow more.".to_owned());
    }
    lines.iter().map(|line| output::escaped(line) + "\n").collect()
}

fn cause(explanation: &Explanation) -> String {
    let source = if explanation.confirmed { "the broker says so" } else { "the broker does not report this operation" };
    match &explanation.reason {
        Reason::Acl(acl) if explanation.verdict == Verdict::Unknown => {
            format!("{}, but not from every address", sentence(acl))
        }
        Reason::Acl(acl) => sentence(acl),
        Reason::MissingAcl(acl) => format!("no ACL allows {} {} on {}", acl.principal, acl.operation, resources(acl)),
        Reason::Host if explanation.confirmed => format!("{source} for your address"),
        Reason::Host => "the answer depends on the client's address".to_owned(),
        Reason::BrokerSettings => format!(
            "{source}, although the ACLs do not allow it. You are probably a super user, or the resource has no ACL \
             and allow.everyone.if.no.acl.found is set"
        ),
        Reason::Contradiction => format!("{source}, although the ACLs allow it. They may have just changed; ask again"),
        Reason::NoAuthorizer => "the brokers have no authorizer, so all clients have full access".to_owned(),
        Reason::HiddenAcls => format!("{source}. To see the ACLs, you need Describe on the cluster"),
        Reason::UnknownPrincipal => format!("{source}. It does not report your name; to see the ACL, add --principal"),
    }
}

/// Such as `Group:payments has All on topics that begin with "pay."`.
fn sentence(acl: &Acl) -> String {
    let verb = if acl.permission == Permission::Allow { "has" } else { "is denied" };
    let host = if acl.host == WILDCARD { String::new() } else { format!(" from {}", acl.host) };
    format!("{} {verb} {} on {}{host}", acl.principal, acl.operation, resources(acl))
}

fn resources(acl: &Acl) -> String {
    let noun = match acl.resource_type {
        ResourceType::Cluster => return "the cluster".to_owned(),
        ResourceType::Topic => "topic",
        ResourceType::Group => "consumer group",
        ResourceType::TransactionalId => "transactional id",
        ResourceType::DelegationToken => "delegation token",
        ResourceType::User => "user",
    };
    match (acl.pattern_type, acl.resource_name.as_str()) {
        (PatternType::Prefixed, prefix) => format!("{noun}s that begin with \"{prefix}\""),
        (PatternType::Literal, WILDCARD) => format!("all {noun}s"),
        (PatternType::Literal, name) => format!("the {noun} \"{name}\""),
    }
}
