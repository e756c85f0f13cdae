// SPDX-License-Identifier: Apache-2.0
//! `odradek queue peek`: shows the jobs or the dead letters of a queue without taking them.
use clap::Args;
use odradek_admin::position::now_ms;
use odradek_admin::queue::{self, PeekRequest, Peeked};
use odradek_admin::records::{Filter, Record, TopicMask};
use odradek_admin::redrive::Backlog;
use odradek_client::Client;
use odradek_model::TopicName;
use odradek_registry_client::{Loader, TopicDecoder};

use crate::connection::ClusterOptions;
use crate::connection::registry::RegistryAddress;
use crate::output::{self, Output, duration, or_dash};

/// Bytes of a key or a value in the table: about one line of a terminal.
const PREVIEW_BYTES: usize = 120;

const EXAMPLES: &str = "\
Examples:
  odradek queue peek mailers

  Dead letters that match a filter, with their whole content and all headers:
    odradek queue peek mailers --dead --filter 'value:example.com' --output json";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Arguments {
    /// Name of the queue.
    queue: String,
    /// Show the dead letters that no redrive has sent yet.
    #[arg(long)]
    dead: bool,
    /// Show only the records that match all terms, as in `odradek consume`.
    #[arg(long, value_name = "TERMS", allow_hyphen_values = true)]
    filter: Option<Filter>,
    /// Show at most this number of records, up to 1000.
    #[arg(short = 'n', long, value_name = "N", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1000))]
    max_messages: u16,
    #[command(flatten)]
    registry: RegistryAddress,
}

pub(super) async fn run(
    client: &mut Client,
    cluster: &ClusterOptions,
    output: Output,
    arguments: Arguments,
) -> anyhow::Result<()> {
    let Arguments { queue: name, dead, filter, max_messages, registry } = arguments;
    let registry = registry.find(cluster).await?;
    let mask_of = |topic: &TopicName| {
        let decoder = registry.clone().map(|registry| TopicDecoder::shared(registry, Loader::default(), topic));
        TopicMask::default().with_decoder(decoder)
    };
    let request = PeekRequest {
        filter: filter.unwrap_or_default(),
        limit: max_messages.into(),
        preview_bytes: if output == Output::Json { usize::MAX } else { PREVIEW_BYTES },
        search_time: None,
    };
    let peeked = if dead {
        let backlog = Backlog::find(client, &name).await?;
        queue::peek_dead_letters(client, &backlog, &request, &mask_of(&backlog.topic)).await?
    } else {
        queue::peek_jobs(client, &name, &request, mask_of).await?
    };
    output::print_result(output, &peeked, |peeked| {
        let mut notes = peeked.missing.clone();
        notes.extend(peeked.records.iter().find_map(|job| {
            let reason = job.record.value_error.as_ref().or(job.record.key_error.as_ref())?;
            Some(format!("Record {} is not decoded: {reason}.", job.record.id()))
        }));
        notes.extend(peeked.has_more.then(|| "There may be more; raise --max-messages to see them.".to_owned()));
        let table = if dead { letter_table(peeked) } else { job_table(peeked) };
        table + &output::notes(&notes)
    })
}

fn job_table(peeked: &Peeked) -> String {
    let rows = peeked.records.iter().map(|job| {
        let [id, time, key, value] = cells(&job.record);
        [job.record.topic.clone(), id, time, key, value]
    });
    output::table(["TOPIC", "RECORD", "TIME", "KEY", "VALUE"], rows)
}

fn letter_table(peeked: &Peeked) -> String {
    let rows = peeked.records.iter().map(|letter| {
        let [id, time, key, value] = cells(&letter.record);
        [id, time, or_dash(letter.delivery_count), or_dash(letter.reason.as_ref()), key, value]
    });
    output::table(["RECORD", "FAILED", "ATTEMPTS", "REASON", "KEY", "VALUE"], rows)
}

fn cells(record: &Record) -> [String; 4] {
    let time = match now_ms().saturating_sub(record.timestamp) / 1000 {
        _ if record.timestamp < 0 => "-".to_owned(),
        seconds @ 0.. => format!("{} ago", duration(seconds)),
        seconds => format!("in {}", duration(-seconds)),
    };
    [
        record.id().to_string(),
        time,
        preview(record.key.as_deref(), record.key_base64, record.key_size),
        preview(record.value.as_deref(), record.value_base64, record.value_size),
    ]
}

fn preview(text: Option<&str>, is_base64: bool, whole_size: Option<usize>) -> String {
    format!("{}{}{}", if is_base64 { "base64:" } else { "" }, or_dash(text), whole_size.map_or("", |_| "…"))
}
