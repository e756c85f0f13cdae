// SPDX-License-Identifier: Apache-2.0
//! `odradek acl`: lists, creates and deletes access control lists, and shows what they allow.
pub(crate) mod why;

use std::process::ExitCode;

use anyhow::bail;
use clap::{ArgGroup, Args, Subcommand};
use odradek_admin::access::{self, Access};
use odradek_admin::acl::{self, Acl, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType, WILDCARD};
use odradek_client::Client;
use odradek_model::Principal;
use serde_json::json;

use crate::connection::ClusterOptions;
use crate::output::{self, Output, count, joined};

const EXAMPLES: &str = "\
Examples:
  odradek acl list
  odradek acl create --principal User:billing --operation read --topic orders
  odradek acl access --topic orders
  odradek acl delete --principal User:billing --operation read --topic orders";

const ACCESS_EXAMPLES: &str = "\
Examples:
  Who may read or write a topic?
    odradek acl access --topic orders

  What may an account do?
    odradek acl access --principal User:billing

The result follows from the ACLs alone. The brokers' settings super.users and
allow.everyone.if.no.acl.found can allow more.";

const CREATE_EXAMPLES: &str = "\
Examples:
  Let an account read a topic in a group:
    odradek acl create --principal User:billing --operation read --topic orders
    odradek acl create --principal User:billing --operation read --group billing

  Let it create and write all topics whose names begin with billing.:
    odradek acl create --principal User:billing --operation create,write --topic billing. --prefixed

  Let no account delete a topic:
    odradek acl create --principal 'User:*' --operation delete --topic '*' --deny";

/// The options of [`Resource`].
const RESOURCES: [&str; 6] =
    ["topic", "group", "whole_cluster", "transactional_id", "delegation_token", "user_principal"];

/// List, create and delete access control lists (ACLs), and show what they allow.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text, global = true)]
    output: Output,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the ACLs as they are stored.
    #[command(after_help = "Example:\n  odradek acl list --principal User:billing")]
    List {
        /// Only the ACLs that name this principal.
        #[arg(long, value_name = "User:NAME")]
        principal: Option<Principal>,
    },
    /// Show what the ACLs allow for a resource or a principal, with prefixes, wildcards, denials and implied operations.
    #[command(after_help = ACCESS_EXAMPLES)]
    #[command(group = ArgGroup::new("question").required(true).args(RESOURCES).arg("principal"))]
    Access {
        /// The account, or Group:NAME.
        #[arg(long, value_name = "User:NAME")]
        principal: Option<Principal>,
        #[command(flatten)]
        resource: Resource,
    },
    /// Say whether an operation is allowed, and which ACL decides or is missing.
    #[command(after_help = why::EXAMPLES)]
    Why(why::Arguments),
    /// Create an ACL for each operation.
    #[command(after_help = CREATE_EXAMPLES)]
    Create(Rules),
    /// Delete the ACLs that `create` makes with the same options, and no others.
    #[command(
        after_help = "Example:\n  odradek acl delete --principal User:billing --operation read --topic orders --yes"
    )]
    Delete {
        #[command(flatten)]
        rules: Rules,
        /// Do not ask for a confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
struct Resource {
    /// A topic; * for all.
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// A group; * for all.
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// The cluster.
    #[arg(long = "cluster")]
    whole_cluster: bool,
    /// A transactional id; * for all.
    #[arg(long, value_name = "NAME")]
    transactional_id: Option<String>,
    /// A delegation token of Apache Kafka; * for all.
    #[arg(long, value_name = "ID")]
    delegation_token: Option<String>,
    /// The delegation tokens of a user of Apache Kafka; * for all.
    #[arg(long, value_name = "User:NAME")]
    user_principal: Option<String>,
}

impl Resource {
    /// The cluster, unless another resource is named.
    fn type_and_name(&self) -> (ResourceType, &str) {
        let options = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
            (ResourceType::DelegationToken, &self.delegation_token),
            (ResourceType::User, &self.user_principal),
        ];
        let named = options.into_iter().find_map(|(resource_type, name)| Some((resource_type, name.as_deref()?)));
        named.unwrap_or((ResourceType::Cluster, CLUSTER_NAME))
    }
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("resources").required(true).args(RESOURCES))]
struct Rules {
    /// The account; User:* for all, or Group:NAME for the accounts whose tokens list that group.
    #[arg(long, value_name = "User:NAME")]
    principal: String,
    /// Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs, any other Kafka operation, or All.
    #[arg(long = "operation", value_name = "OPERATION,...", required = true, value_delimiter = ',')]
    operations: Vec<Operation>,
    #[command(flatten)]
    resource: Resource,
    /// Treat the name as a prefix: match all resources whose names begin with it.
    #[arg(long)]
    prefixed: bool,
    /// Deny the operations. This takes precedence over ACLs that allow them.
    #[arg(long)]
    deny: bool,
    /// Only for clients with this IP address, or in this network, such as 10.1.0.0/16, if the brokers support that.
    #[arg(long, value_name = "ADDRESS", default_value = WILDCARD)]
    host: String,
    /// Only print the ACLs.
    #[arg(long)]
    dry_run: bool,
}

impl Rules {
    fn acls(&self) -> Vec<Acl> {
        let (resource_type, name) = self.resource.type_and_name();
        let acl = |operation: &Operation| Acl {
            principal: self.principal.clone(),
            resource_type,
            resource_name: name.to_owned(),
            pattern_type: if self.prefixed { PatternType::Prefixed } else { PatternType::Literal },
            operation: *operation,
            permission: if self.deny { Permission::Deny } else { Permission::Allow },
            host: self.host.clone(),
        };
        let mut acls: Vec<Acl> = self.operations.iter().map(acl).collect();
        acls.sort();
        acls.dedup();
        acls
    }
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let mut client = arguments.cluster.connect().await?;
    let output = arguments.output;
    match arguments.command {
        Command::List { principal } => {
            let mut acls = acl::list(&mut client).await?;
            acls.retain(|acl| principal.as_ref().is_none_or(|principal| principal.to_string() == acl.principal));
            output::print_result(output, &acls, |acls| table(acls))?;
        }
        Command::Access { principal, resource } => {
            let (acls, (resource_type, name)) = (acl::list(&mut client).await?, resource.type_and_name());
            let entries = match principal {
                Some(principal) => access::of_principal(&acls, &principal.to_string()),
                None => access::to_resource(&acls, resource_type, name),
            };
            output::print_result(output, &entries, |entries| access_table(entries))?;
        }
        Command::Why(question) => return why::run(&mut client, output, question).await,
        Command::Create(rules) => {
            let acls = rules.acls();
            if rules.dry_run {
                acls.iter().try_for_each(Acl::check)?;
            } else {
                acl::create(&mut client, &acls).await?;
            }
            print_change(output, &acls, "created", rules.dry_run)?;
        }
        Command::Delete { rules, yes } => delete(&mut client, output, &rules, yes).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn delete(client: &mut Client, output: Output, rules: &Rules, yes: bool) -> anyhow::Result<()> {
    // Nothing is deleted if one of the ACLs does not exist.
    let (mut acls, existing) = (rules.acls(), acl::list(client).await?);
    if let Some(Acl { principal, operation, .. }) = acls.iter().find(|acl| !existing.contains(acl)) {
        bail!("{principal} has no such ACL for {operation}; `odradek acl list` lists the ACLs");
    }
    if !rules.dry_run {
        output::confirm(&format!("Delete {} of {}?", count(acls.len(), "ACL"), rules.principal), yes)?;
        acls = acl::delete(client, &acls).await?;
    }
    print_change(output, &acls, "deleted", rules.dry_run)
}

fn print_change(output: Output, acls: &[Acl], verb: &str, dry_run: bool) -> anyhow::Result<()> {
    let outcome = if dry_run {
        "nothing was changed (--dry-run)".to_owned()
    } else {
        format!("{verb} {}", count(acls.len(), "ACL"))
    };
    output::print_result(output, &json!({verb: !dry_run, "acls": acls}), |_| format!("{}\n{outcome}\n", table(acls)))
}

fn table(acls: &[Acl]) -> String {
    let rows = acls.iter().map(|acl| {
        [
            acl.principal.clone(),
            acl.permission.to_string(),
            acl.operation.to_string(),
            acl.resource_type.to_string(),
            acl.resource_name.clone(),
            acl.pattern_type.to_string(),
            acl.host.clone(),
        ]
    });
    output::table(["PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "NAME", "PATTERN", "HOST"], rows)
}

fn access_table(entries: &[Access]) -> String {
    let rows = entries.iter().map(|access| {
        [
            access.principal.clone(),
            access.resource_type.to_string(),
            access.resource_name.clone(),
            access.pattern_type.to_string(),
            access.host.clone(),
            joined(&access.allowed),
            joined(&access.denied),
        ]
    });
    output::table(["PRINCIPAL", "RESOURCE", "NAME", "PATTERN", "HOST", "ALLOWED", "DENIED"], rows)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        arguments: Arguments,
    }

    #[test]
    fn the_commands_of_an_acl_name_exactly_that_acl() {
        for (number, resource_type) in ResourceType::ALL.iter().copied().enumerate() {
            let name = if resource_type == ResourceType::Cluster { CLUSTER_NAME } else { "--deny, 'x'" };
            for operation in Operation::ALL.iter().copied() {
                let acl = Acl {
                    principal: "User:CN=a b,O=c".to_owned(),
                    resource_type,
                    resource_name: name.to_owned(),
                    pattern_type: PatternType::ALL[number % 2],
                    operation,
                    permission: Permission::ALL[number / 3],
                    host: ["*", "::1", "10.0.0.0/8"][number % 3].to_owned(),
                };
                let parse = |command: odradek_admin::Command| {
                    Line::try_parse_from(&command.words()[1..]).unwrap().arguments.command
                };
                let (Command::Create(created), Command::Delete { rules: deleted, yes: false }) =
                    (parse(acl.create_command()), parse(acl.delete_command()))
                else {
                    panic!("{acl:?}");
                };
                assert_eq!((created.acls(), deleted.acls()), (vec![acl.clone()], vec![acl]));
            }
        }
    }
}
