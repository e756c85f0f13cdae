// SPDX-License-Identifier: Apache-2.0
//! Converts SCRAM users, ACLs and quotas into Users, and the ACLs of groups into Teams.
//!
//! The operator removes every ACL of a principal that the principal's User does not list. A principal therefore gets
//! either a resource with all of its ACLs, or no resource and only commands in [`Conversion::access_commands`].

use std::collections::{BTreeMap, BTreeSet};

use odradek_admin::acl::{Acl, Operation, PatternType, Permission, ResourceType, WILDCARD};
use odradek_admin::quota::{Quota, QuotaEntity};
use odradek_admin::user;
use odradek_crds::Kind;
use odradek_model::Principal;
use serde_json::{Map, Value, json};

use super::{CLUSTER, Options, Source, script};
use crate::{Conversion, Severity, names, resource, validate};

const SHA_256: &str = "SCRAM-SHA-256";
const SHA_512: &str = "SCRAM-SHA-512";
/// The next step for all that has a command.
const IN_SCRIPT: &str = "run the script of --output access";

/// Beginnings of names that `username` of a User refuses.
const RESERVED_PREFIXES: [&str; 3] = ["system:", "Group:", "User:"];

/// All that the source has for one principal of type `User`.
#[derive(Debug, Default)]
struct Account<'a> {
    /// The SCRAM mechanisms for which it has a credential.
    mechanisms: &'a [String],
    acls: Vec<&'a Acl>,
    /// Quotas for all its clients together, by Kafka's names.
    limits: BTreeMap<&'a str, f64>,
}

/// The commands for what has no User, in the order in which they run. A script that fails allows no more than the
/// source, and only its end asks for passwords.
#[derive(Debug, Default)]
struct Commands {
    denials: Vec<String>,
    quotas: Vec<String>,
    permissions: Vec<String>,
    passwords: Vec<String>,
}

pub(super) fn convert(source: &Source, options: &Options, conversion: &mut Conversion) {
    let (Some(users), Some(acls)) = (&source.users, &source.acls) else {
        let message = "no User is written, since the account may not describe users and ACLs; allow it Describe on the \
                       cluster, and convert again";
        return conversion.report(Severity::Security, CLUSTER, "", message);
    };
    let mut accounts = BTreeMap::<&str, Account<'_>>::new();
    let mut teams = BTreeMap::<&str, Vec<&Acl>>::new();
    let mut commands = Commands::default();
    for user in users {
        accounts.entry(&user.name).or_default().mechanisms = &user.mechanisms;
    }
    for acl in acls {
        match (check_acl(acl), acl.principal.split_once(':')) {
            (Err(reason), _) => report_acl(acl, &format!("is omitted: {reason}"), conversion),
            (Ok(()), Some(("User", name))) => accounts.entry(name).or_default().acls.push(acl),
            (Ok(()), Some(("Group", name))) => teams.entry(name).or_default().push(acl),
            (Ok(()), _) => {
                let message = "is omitted: Odradek has only principals of type User and Group; give the rule to each \
                               user that it concerns";
                report_acl(acl, message, conversion);
            }
        }
    }
    if source.quotas.is_none() {
        let message = "the account may not describe quotas; allow it DescribeConfigs on the cluster, and convert again";
        conversion.report(Severity::Lost, CLUSTER, "", message);
    }
    for quota in source.quotas.iter().flatten() {
        assign_quota(quota, &mut accounts, &mut commands, conversion);
    }
    // Users with a password come first, so that `shop` gets the name of the resource, and not `CN=shop`.
    let (with_password, others): (Vec<_>, Vec<_>) =
        accounts.iter().partition(|(_, account)| !account.mechanisms.is_empty());
    let mut taken = BTreeSet::new();
    for (name, account) in with_password.into_iter().chain(others) {
        match user_resource(name, account, options, &mut taken) {
            Ok(user) => {
                conversion.add(&format!("user {name}"), user, Severity::Security);
                report_login(name, account, options, conversion);
            }
            Err(reason) => add_commands(name, account, &reason, &mut commands, conversion),
        }
    }
    for (group, acls) in &teams {
        add_team(group, acls, options, &mut commands, conversion);
    }
    for name in options.password_files.keys().filter(|name| !users.iter().any(|user| user.name == **name)) {
        let message = "has a file in --passwords, but no password in Kafka; check the name of the file";
        conversion.report(Severity::Note, &format!("user {name}"), "", message);
    }
    let Commands { denials, quotas, permissions, passwords } = commands;
    conversion.access_commands = [denials, quotas, permissions, passwords].concat();
}

/// Adds the Team with the ACLs of a group, or else a command for each of them.
fn add_team(group: &str, acls: &[&Acl], options: &Options, commands: &mut Commands, conversion: &mut Conversion) {
    let spec = json!({"group": group, "authorization": {"type": "simple", "acls": rules(acls)}});
    let (team, object) = (options.resource(Kind::Team, &names::resource_name(group), spec), format!("Group:{group}"));
    let refusals = validate::refusals(&team);
    if group == WILDCARD {
        let message = "is omitted: Odradek has no principal for all groups; give the rule to User:* or to each group";
        return acls.iter().for_each(|acl| report_acl(acl, message, conversion));
    } else if refusals.is_empty() {
        conversion.add(&object, team, Severity::Security);
    } else {
        let message = format!("its Team would be refused: {}; {IN_SCRIPT}", refusals.join("; "));
        add_acl_commands(acls, &message, commands, conversion);
    }
    let message = "its ACLs, including denials, begin to apply once a listener has oauth.groupsClaim, and then to each \
                   token that lists this group; Kafka's own authorizer ignores them, so check that they are still intended";
    conversion.report(Severity::Security, &object, "", message);
}

/// Fails with the reason if the new cluster cannot have the ACL for any principal.
fn check_acl(acl: &Acl) -> Result<(), String> {
    if matches!(acl.resource_type, ResourceType::DelegationToken | ResourceType::User) {
        return Err("Odradek has no delegation tokens; give their clients a User".to_owned());
    }
    if acl.operation == Operation::TwoPhaseCommit {
        return Err("Odradek has no two-phase commits; keep applications that need them on Kafka".to_owned());
    }
    acl.check().map_err(|error| format!("{error}; if the user needs it, add a valid rule"))
}

fn report_acl(acl: &Acl, message: &str, conversion: &mut Conversion) {
    let Acl { principal, resource_type, resource_name, operation, permission, host, .. } = acl;
    let prefix = if acl.pattern_type == PatternType::Prefixed { "prefix " } else { "" };
    let host = if host == WILDCARD { String::new() } else { format!(" from {host}") };
    let rule = format!("{permission} {operation} on {resource_type} {prefix}{resource_name}{host}");
    conversion.report(Severity::Security, &format!("ACL of {principal}"), &rule, message);
}

/// Adds the limits to the account of their user, or to the commands if they are for other clients.
fn assign_quota<'a>(
    quota: &'a Quota,
    accounts: &mut BTreeMap<&'a str, Account<'a>>,
    commands: &mut Commands,
    conversion: &mut Conversion,
) {
    for (limit, value) in &quota.limits {
        match &quota.entity[..] {
            entity @ [QuotaEntity { kind, name: Some(_) }] if kind == "user" && limit == "request_percentage" => {
                let message = "is omitted, since a User has no such quota; set it for the default user instead";
                conversion.report(Severity::Lost, &quota_object(entity), limit, message);
            }
            [QuotaEntity { kind, name: Some(name) }] if kind == "user" && quota_field(limit).is_some() => {
                accounts.entry(name).or_default().limits.insert(limit, *value);
            }
            entity => {
                let message = format!("resources have quotas only for all clients of one user; {IN_SCRIPT}");
                conversion.report(Severity::Lost, &quota_object(entity), limit, message);
                commands.quotas.push(script::set_quota(entity, limit, *value));
            }
        }
    }
}

fn quota_object(entity: &[QuotaEntity]) -> String {
    let part = |QuotaEntity { kind, name }: &QuotaEntity| match name {
        Some(name) => format!("{kind} {name}"),
        None => format!("each {kind}"),
    };
    format!("quota of {}", entity.iter().map(part).collect::<Vec<_>>().join(" with "))
}

/// The field of `spec.quotas` for a limit.
fn quota_field(limit: &str) -> Option<&'static str> {
    match limit {
        "producer_byte_rate" => Some("producerByteRate"),
        "consumer_byte_rate" => Some("consumerByteRate"),
        "controller_mutation_rate" => Some("controllerMutationRate"),
        _ => None,
    }
}

/// The name of the User, and the type of its authentication.
fn identity<'a>(name: &'a str, account: &Account<'_>) -> (&'a str, &'static str) {
    match (account.mechanisms, name.strip_prefix("CN=")) {
        ([], Some(common_name)) => (common_name, "tls"),
        ([], None) => (name, "oauth"),
        ([only], _) if only == SHA_256 => (name, "scram-sha-256"),
        _ => (name, "scram-sha-512"),
    }
}

/// Whether a User of type oauth can stand for the name. One with `=` is the distinguished name of a certificate.
fn may_be_in_token(name: &str) -> bool {
    name != Principal::ANONYMOUS_NAME
        && !name.contains('=')
        && !RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// The name ends with a hash, since a User `shop-password` would have a Secret of that name.
fn password_secret(name: &str) -> String {
    names::resource_name(&format!("{name}_password"))
}

/// The User of an account, or why it can have none. Adds its name to `taken`.
fn user_resource(
    name: &str,
    account: &Account<'_>,
    options: &Options,
    taken: &mut BTreeSet<String>,
) -> Result<Value, String> {
    let (resource_name, authentication) = identity(name, account);
    if name == WILDCARD {
        return Err("no User can stand for all users".to_owned());
    }
    if authentication == "oauth" && name.starts_with("system:serviceaccount:") {
        return Err("is a ServiceAccount, which needs a User of type service-account in its own namespace".to_owned());
    }
    let username = (!names::is_name(resource_name)).then_some(name);
    if username.is_some() && !(authentication == "oauth" && may_be_in_token(name)) {
        return Err("the name of a User has only a-z, 0-9, - and ., with a certificate after CN=".to_owned());
    }
    let resource_name = names::resource_name(resource_name);
    let keeps_password = !account.mechanisms.is_empty() && options.password_files.contains_key(name);
    let password =
        keeps_password.then(|| json!({"secretKeyRef": {"name": password_secret(name), "key": script::PASSWORD_KEY}}));
    let quota = |(limit, value): (&&str, &f64)| {
        // Byte rates are whole numbers in Kafka too.
        let value = if value.fract() == 0.0 { json!(*value as i64) } else { json!(value) };
        Some((quota_field(limit)?.to_owned(), value))
    };
    let spec = json!({
        "authentication": {"type": authentication, "username": username, "password": password},
        "authorization": (!account.acls.is_empty()).then(|| json!({"type": "simple", "acls": rules(&account.acls)})),
        "quotas": resource::compact(account.limits.iter().filter_map(quota).collect::<Map<_, _>>().into()),
    });
    let user = options.resource(Kind::User, &resource_name, spec);
    let refusals = validate::refusals(&user);
    if !refusals.is_empty() {
        return Err(format!("its User would be refused: {}", refusals.join("; ")));
    }
    if !taken.insert(resource_name.clone()) {
        return Err(format!("the User {resource_name} belongs to another principal"));
    }
    Ok(user)
}

/// One rule for all ACLs that differ only in their operation.
fn rules(acls: &[&Acl]) -> Vec<Value> {
    let mut grouped = BTreeMap::<_, Vec<&str>>::new();
    for acl in acls {
        // The only valid name of the cluster is the same as a prefix.
        let is_prefix = acl.pattern_type == PatternType::Prefixed && acl.resource_type != ResourceType::Cluster;
        let key = (acl.resource_type, &acl.resource_name, is_prefix, acl.permission, &acl.host);
        let operations = grouped.entry(key).or_default();
        if !operations.contains(&acl.operation.name()) {
            operations.push(acl.operation.name());
        }
    }
    let rules = grouped.into_iter().map(|((resource_type, name, is_prefix, permission, host), operations)| {
        let mut kind = resource_type.name().to_owned();
        kind[..1].make_ascii_lowercase();
        let name = (resource_type != ResourceType::Cluster).then_some(name);
        json!({
            "type": (permission == Permission::Deny).then_some("deny"),
            "resource": {"type": kind, "name": name, "patternType": is_prefix.then_some("prefix")},
            "operations": operations,
            "host": (host != WILDCARD).then_some(host),
        })
    });
    rules.collect()
}

/// Reports how the clients of an account with a User log in afterwards.
fn report_login(name: &str, account: &Account<'_>, options: &Options, conversion: &mut Conversion) {
    let (resource_name, authentication) = identity(name, account);
    let object = format!("user {name}");
    let message = match (authentication, options.password_files.get(name)) {
        ("tls", _) => Some(format!(
            "needs a new certificate, which the operator writes into the Secret {resource_name}; to keep the old one, \
             put its CA into spec.clientsCa of the Cluster"
        )),
        ("oauth", _) if !names::is_name(name) => Some(format!(
            "has no SCRAM password, so its User {} has the type oauth, and each token with this user name gets its \
             rules; if its clients do not log in with tokens, remove username, and change the type to scram-sha-512",
            names::resource_name(name)
        )),
        ("oauth", _) => Some(
            "has no SCRAM password, so its User has the type oauth, and each token with this user name gets its \
             rules; if its clients do not log in with tokens, change the type to scram-sha-512, and give them the new \
             password"
                .to_owned(),
        ),
        (_, None) => Some(format!(
            "needs a new password, since Kafka does not reveal the old one; the operator writes it into the Secret \
             {name}; to keep the old one, put it into the file {name} in the folder of --passwords"
        )),
        (_, Some(file)) => {
            let namespace = options.target.namespace.as_deref();
            conversion.commands.push(script::create_secret(&password_secret(name), namespace, file));
            None
        }
    };
    if let Some(message) = message {
        let severity = if authentication == "oauth" { Severity::Security } else { Severity::Lost };
        conversion.report(severity, &object, "", message);
    }
    if authentication == "scram-sha-256" {
        let message = "is its only mechanism; give the Cluster a listener with the authentication scram-sha-256";
        conversion.report(Severity::Note, &object, SHA_256, message);
    } else if account.mechanisms.len() > 1 {
        let message = format!("is omitted, since a User has one mechanism; let its clients use {SHA_512}");
        conversion.report(Severity::Lost, &object, SHA_256, message);
    }
}

fn add_acl_commands(acls: &[&Acl], message: &str, commands: &mut Commands, conversion: &mut Conversion) {
    for acl in acls {
        report_acl(acl, message, conversion);
        let list = if acl.permission == Permission::Deny { &mut commands.denials } else { &mut commands.permissions };
        list.push(acl.create_command().to_string());
    }
}

/// Adds a finding and a command for each part of an account that can have no User.
fn add_commands(name: &str, account: &Account<'_>, reason: &str, commands: &mut Commands, conversion: &mut Conversion) {
    let message = format!("{reason}; {IN_SCRIPT}");
    if !account.mechanisms.is_empty() {
        let message = format!("{message}, which asks for the old or a new password");
        conversion.report(Severity::Security, &format!("user {name}"), "", message);
        commands.passwords.push(user::create_command(name).to_string());
    }
    add_acl_commands(&account.acls, &message, commands, conversion);
    let entity = [QuotaEntity { kind: "user".to_owned(), name: Some(name.to_owned()) }];
    for (limit, value) in &account.limits {
        conversion.report(Severity::Lost, &quota_object(&entity), limit, &message);
        commands.quotas.push(script::set_quota(&entity, limit, *value));
    }
}
