// SPDX-License-Identifier: Apache-2.0
//! `odradek quota`: lists, sets and removes the quotas of users, client ids and IP addresses.
use std::process::ExitCode;

use clap::{Args, Subcommand};
use odradek_admin::quota::{self, Quota, QuotaChange, QuotaEntity, format_limit};

use crate::connection::ClusterOptions;
use crate::output::{self, Output, escaped, or_dash};
use crate::settings::Changes;

const EXAMPLES: &str = "\
Examples:
  odradek quota alter --user billing --set producer_byte_rate=10MiB
  odradek quota list

  On Kubernetes, the operator reverts changes to the quota of a User. Edit its spec.quotas instead.";

const ALTER_EXAMPLES: &str = "\
Examples:
  Limit what one user writes and reads:
    odradek quota alter --user billing --set producer_byte_rate=10MiB --set consumer_byte_rate=20MiB

  Limit each user that has no quota of its own:
    odradek quota alter --default-user --set controller_mutation_rate=100

  Remove a limit:
    odradek quota alter --user billing --unset consumer_byte_rate

Limits, each for one broker:
  producer_byte_rate, consumer_byte_rate  bytes per second that clients write, and read
  request_percentage                      time for handling requests, in percent of one thread
  controller_mutation_rate                partitions per second that are created and deleted
  connection_creation_rate                new connections per second; only for an IP address";

/// List, set and remove the quotas of users, client ids and IP addresses.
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
    /// List all quotas.
    #[command(alias = "ls", after_help = "Example:\n  odradek quota list --output json")]
    List,
    /// Set or remove limits of a user, a client id, a user with a client id, or an IP address.
    #[command(after_help = ALTER_EXAMPLES)]
    Alter {
        #[command(flatten)]
        entity: Entity,
        #[command(flatten)]
        changes: Changes,
    },
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct Entity {
    /// A user, without the prefix User:.
    #[arg(long, value_name = "NAME", value_parser = parse_user)]
    user: Option<String>,
    /// Each user that has no quota of its own.
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// A client id (client.id).
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Each client id that has no quota of its own.
    #[arg(long, conflicts_with = "client_id")]
    default_client_id: bool,
    /// An IP address.
    #[arg(long, value_name = "ADDRESS")]
    ip: Option<String>,
    /// Each IP address that has no quota of its own.
    #[arg(long, conflicts_with = "ip")]
    default_ip: bool,
}

/// The brokers would accept the principal of an ACL, but its quota would apply to no client.
fn parse_user(text: &str) -> Result<String, String> {
    match text.strip_prefix("User:") {
        Some(name) => Err(format!("a quota names its user without the prefix: {name}")),
        None => Ok(text.to_owned()),
    }
}

impl Entity {
    fn parts(self) -> Vec<QuotaEntity> {
        let parts = [
            ("user", self.user, self.default_user),
            ("client-id", self.client_id, self.default_client_id),
            ("ip", self.ip, self.default_ip),
        ];
        let named = parts.into_iter().filter(|(_, name, is_default)| name.is_some() || *is_default);
        named.map(|(kind, name, _)| QuotaEntity { kind: kind.to_owned(), name }).collect()
    }
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let (mut client, output) = (arguments.cluster.connect().await?, arguments.output);
    match arguments.command {
        Command::List => output::print_result(output, &quota::list(&mut client).await?, |all| table(all))?,
        Command::Alter { entity, changes } => {
            let change = QuotaChange { entity: entity.parts(), set: changes.values()?, unset: changes.unset.clone() };
            let altered = quota::alter(&mut client, &change, changes.dry_run).await?;
            output::print_result(output, &altered, |altered| {
                let name = |part: &QuotaEntity| match &part.name {
                    Some(name) => format!("{} {}", part.kind, escaped(name)),
                    None => format!("the default {}", part.kind),
                };
                let names: Vec<_> = altered.entity.iter().map(name).collect();
                format!("{} the quota of {}\n", changes.verb(), names.join(" with "))
            })?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn table(quotas: &[Quota]) -> String {
    let rows = quotas.iter().flat_map(|quota| {
        let name = |kind: &str| {
            let part = quota.entity.iter().find(|part| part.kind == kind);
            or_dash(part.map(|part| part.name.as_deref().unwrap_or("(default)")))
        };
        let limits = quota.limits.iter();
        limits.map(move |(key, limit)| {
            [name("user"), name("client-id"), name("ip"), key.clone(), format_limit(key, *limit)]
        })
    });
    output::table(["USER", "CLIENT ID", "IP", "QUOTA", "LIMIT"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_of_a_quota_has_a_row() {
        let part =
            |kind: &str, name: Option<&str>| QuotaEntity { kind: kind.to_owned(), name: name.map(str::to_owned) };
        let limits = [("consumer_byte_rate".to_owned(), 1e6), ("request_percentage".to_owned(), 12.5)].into();
        let quota = Quota { entity: vec![part("user", Some("billing")), part("client-id", None)], limits };
        let expected = "\
USER     CLIENT ID  IP  QUOTA               LIMIT
billing  (default)  -   consumer_byte_rate  977 KiB/s
billing  (default)  -   request_percentage  12.5%
";
        assert_eq!(table(&[quota]), expected);
    }
}
