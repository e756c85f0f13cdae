// SPDX-License-Identifier: Apache-2.0
//! `odradek audit`: lists and follows the events of the audit log in its topic.
use std::ops::ControlFlow;
use std::process::ExitCode;

use clap::Args;
use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser, RangedU64ValueParser};
use odradek_admin::audit::{self, AuditEvent, AuditFilter, EVENT_TYPES, MAX_EVENTS};
use odradek_admin::records::TopicMask;
use odradek_client::Client;

use crate::connection::ClusterOptions;
use crate::output::{self, Output, or_dash};

const EXAMPLES: &str = "\
Examples:
  odradek audit --topic orders
  odradek audit --user alice@example.com --since 2h
  odradek audit --type denied --output json";

const HEADER: [&str; 7] = ["TIME", "PRINCIPAL", "ACTION", "RESOURCE", "RESULT", "FROM", "DETAILS"];

/// Show who has changed, read or written what, the newest event first. The cluster needs the audit topic, and your
/// account needs Read on it.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Only events of this topic, including changes of a group's offsets in it.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    topic: Option<String>,
    /// Only events of this consumer group.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Only events that this user has caused.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    user: Option<String>,
    /// Only events of this type.
    #[arg(long = "type", value_name = "TYPE", value_parser = PossibleValuesParser::new(EVENT_TYPES))]
    event_type: Option<String>,
    /// Only events since a time such as 2026-08-01T12:00:00Z, or of the last 15m, 2h or 7d.
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// The most events to show, up to 10000.
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 100, conflicts_with = "follow")]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1..=MAX_EVENTS as u64))]
    limit: usize,
    /// Print new events as they arrive, after all events of --since.
    #[arg(short, long)]
    follow: bool,
    /// Output format. JSON has one line for each event, with all of its fields.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
    #[command(flatten)]
    cluster: ClusterOptions,
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let Arguments { topic, group, user, event_type, since, limit, follow, output, cluster } = arguments;
    let [topic, group, user, event_type, since] =
        [topic, group, user, event_type, since].map(Option::unwrap_or_default);
    let filter = AuditFilter { topic, group, user, event_type, since };
    filter.check()?;
    let mut client = cluster.connect().await?;
    if let Some(reason) = audit::why_unavailable(&mut client).await? {
        return Err(reason.into());
    }
    if follow {
        Box::pin(print_new_events(client, &filter, output)).await?;
        return Ok(ExitCode::SUCCESS);
    }
    let found = Box::pin(audit::search(client, &filter, TopicMask::default(), limit, None)).await?;
    match output {
        Output::Json => found.events.iter().try_for_each(output::print_json)?,
        Output::Text => output::print(&output::table(HEADER, found.events.iter().map(cells)))?,
    }
    if !found.is_complete {
        output::note("Older events match too. Narrow the search, or raise --limit.");
    }
    Ok(ExitCode::SUCCESS)
}

async fn print_new_events(client: Client, filter: &AuditFilter, output: Output) -> anyhow::Result<()> {
    let mut printed = Ok(());
    let print = |event: AuditEvent| {
        printed = match output {
            Output::Json => output::print_json(&event),
            Output::Text => output::print(&(output::escaped(cells(&event).join("  ").trim_end()) + "\n")),
        };
        if printed.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    tokio::select! {
        followed = audit::follow(client, filter, print) => followed?,
        () = output::closed() => {}
    }
    printed
}

/// The texts are not escaped yet.
fn cells(event: &AuditEvent) -> [String; 7] {
    let cell = |text: &str| or_dash(Some(text.trim()).filter(|text| !text.is_empty()));
    let (kind, name) = event.resource();
    [
        or_dash(event.time_ms().map(output::time)),
        cell(event.text("principal")),
        cell(event.action()),
        cell(&format!("{kind} {name}")),
        cell(&event.outcome()),
        cell(&event.source()),
        event.details(),
    ]
}
