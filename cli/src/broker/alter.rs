// SPDX-License-Identifier: Apache-2.0
//! `odradek broker alter`: changes the dynamic settings of one broker or of all brokers.
use clap::Args;
use odradek_admin::broker::{self, BrokerChange};
use odradek_admin::retention;
use odradek_client::Client;
use serde_json::json;

use super::target::{Brokers, check_registered, parse_brokers};
use crate::output::{self, Output};
use crate::settings::Changes;

const EXAMPLES: &str = "\
Examples:
  Limit the copying of moved replicas on all brokers, and lift the limit:
    odradek broker alter all --set follower.replication.throttled.rate=50MiB
    odradek broker alter all --unset follower.replication.throttled.rate

  Check a change of one broker:
    odradek broker alter 1 --set log.retention.ms=14d --dry-run

A broker's own value takes precedence over the value for all brokers, and both take precedence over
the broker's file. On Kubernetes, prefer spec.config of the Cluster.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Arguments {
    /// Id of the broker, or `all` for all present and future brokers.
    #[arg(value_parser = parse_brokers)]
    id: Brokers,
    #[command(flatten)]
    changes: Changes,
    /// Do not ask for a confirmation if the change makes topics retain fewer records.
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(client: &mut Client, output: Output, arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { id, changes, yes } = arguments;
    let (id, name) = match id {
        Brokers::All => (None, "all brokers".to_owned()),
        Brokers::One(id) => (Some(id), format!("broker {id}")),
    };
    let change = BrokerChange { broker: id, set: changes.values()?, unset: changes.unset.clone() };
    if let Some(id) = id {
        check_registered(client, id).await?;
    }
    broker::alter(client, &change, true).await?;
    let warnings = retention::broker_warnings(client, &change).await?;
    if !changes.dry_run {
        output::confirm(&format!("{} Change {name}?", warnings.join(" ")), yes || warnings.is_empty())?;
        broker::alter(client, &change, false).await?;
    }
    let result = json!({"broker": id, "changed": !changes.dry_run, "warnings": warnings});
    output::print_result(output, &result, |_| format!("{} {name}\n{}", changes.verb(), output::notes(&warnings)))
}
