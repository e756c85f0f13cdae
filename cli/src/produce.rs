// SPDX-License-Identifier: Apache-2.0
//! `odradek produce`: writes lines from the standard input to a topic.
mod encoding;
mod json;

use std::io::Read as _;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, bail};
use bytes::{Bytes, BytesMut};
use clap::{Args, ValueEnum};
use odradek_admin::queue;
use odradek_admin::settings::{topic_settings, value_of};
use odradek_admin::topic::{self, NewTopic};
use odradek_assembly::signals::StopSignals;
use odradek_client::{Acks, Client, NewRecord, TopicWriter, WrittenRange};
use odradek_model::TopicName;
use odradek_records::Compression;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::connection::ClusterOptions;
use crate::next_steps::{WARNING_TIMEOUT, suggest_name};
use crate::output::{self, Output, count};
use encoding::{Encoders, SchemaOptions};
use odradek_admin::position::now_ms;

/// Bytes per read of the standard input.
const READ_BYTES: usize = 64 << 10;
/// Chunks of lines that wait for the producer. With the chunks that it collects, some 2 MiB are in memory.
const WAITING_CHUNKS: usize = 16;
/// The producer collects available lines up to this size before it writes them.
const WRITE_BYTES: usize = 1 << 20;
/// Maximum length of a line: the brokers' limit of a request (`socket.request.max.bytes`).
const MAX_LINE_BYTES: usize = 100 << 20;

const EXAMPLES: &str = "\
Examples:
  echo hello | odradek produce greetings --create

  Type records; each line is written at once, Ctrl-D ends:
    odradek produce greetings

  One record, whose value may have several lines:
    odradek produce orders --key alice --value \"$(cat order.json)\"

  Keys in front of the values, separated by a colon:
    printf 'alice:42\\nbob:7\\n' | odradek produce scores --key-separator :

  Delete the key alice in a compacted topic:
    echo alice: | odradek produce scores --key-separator : --empty-as-null

  Write a job that the workers of a queue get in ten minutes:
    echo ada@example.com | odradek produce emails --delay 10m

  Copy records with their keys, headers and timestamps:
    odradek consume orders -e --raw -o json | odradek produce orders-copy --create --input json";

/// Write lines from the standard input to a topic.
///
/// Each line is the value of a record. With acks=all, the default, each record is written exactly once, even if a
/// broker fails meanwhile. The command exits when all records are acknowledged, and prints their number.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Name of the topic.
    #[arg(value_parser = TopicName::new)]
    topic: TopicName,
    /// Create the topic with the brokers' defaults if it does not exist.
    #[arg(long)]
    create: bool,
    /// Format of the lines: values, or records as `consume --output json` prints them.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    #[arg(conflicts_with_all = ["key", "value", "key_separator", "empty_as_null"])]
    input: Output,
    /// Key of all records.
    #[arg(short, long, conflicts_with = "key_separator")]
    key: Option<String>,
    /// Write one record with this value, instead of the lines of the standard input.
    #[arg(long, value_name = "TEXT", conflicts_with = "key_separator", allow_hyphen_values = true)]
    value: Option<String>,
    /// Text between key and value in each line.
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    key_separator: Option<String>,
    /// Write empty values as null, which deletes the key in a compacted topic.
    #[arg(long)]
    empty_as_null: bool,
    /// A header of all records; may be repeated.
    #[arg(short = 'H', long = "header", value_name = "NAME=VALUE", value_parser = parse_assignment)]
    headers: Vec<(String, String)>,
    /// Set the timestamps this far into the future. A queue with share.delay.by.timestamp=true delivers the jobs only then.
    /// Other consumers get them at once.
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::parse_ms)]
    delay: Option<i64>,
    /// Write to this partition. By default the key determines it, as in Kafka's Java client.
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Replicas that must acknowledge a record: all in-sync replicas, the leader (1) or none (0).
    #[arg(long, value_enum, default_value_t = AcksOption::All)]
    acks: AcksOption,
    /// Compression of the batches.
    #[arg(short = 'z', long, value_enum, default_value_t = CompressionOption::None)]
    compression: CompressionOption,
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Format of the result.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
    #[command(flatten)]
    schemas: SchemaOptions,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum AcksOption {
    #[value(alias = "-1")]
    All,
    #[value(name = "1")]
    Leader,
    #[value(name = "0")]
    None,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum CompressionOption {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl AcksOption {
    pub(crate) fn acks(self) -> Acks {
        match self {
            Self::All => Acks::All,
            Self::Leader => Acks::Leader,
            Self::None => Acks::None,
        }
    }
}

impl CompressionOption {
    pub(crate) fn codec(self) -> Compression {
        match self {
            Self::None => Compression::None,
            Self::Gzip => Compression::Gzip,
            Self::Snappy => Compression::Snappy,
            Self::Lz4 => Compression::Lz4,
            Self::Zstd => Compression::Zstd,
        }
    }
}

pub(crate) fn parse_assignment(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Divides lines into keys and values.
struct LineFormat {
    input: Output,
    key: Option<Bytes>,
    key_separator: Option<String>,
    empty_as_null: bool,
    headers: Vec<(Bytes, Option<Bytes>)>,
    delay_ms: Option<i64>,
    encoders: Encoders,
}

impl LineFormat {
    /// The record of a line. An error completes "line 7".
    fn record(&self, line: Bytes, now: i64) -> Result<NewRecord, String> {
        let timestamp = now.saturating_add(self.delay_ms.unwrap_or(0));
        if self.input == Output::Json {
            let mut record = json::record(&line, timestamp, &self.encoders)?;
            if self.delay_ms.is_some() {
                record.timestamp = timestamp;
            }
            record.headers.extend_from_slice(&self.headers);
            return self.encoders.encode(record);
        }
        let (key, value) = match &self.key_separator {
            None => (self.key.clone(), line),
            Some(separator) => {
                let at = line.windows(separator.len()).position(|part| part == separator.as_bytes());
                let at = at.ok_or_else(|| format!("has no key separator {separator:?}"))?;
                (Some(line.slice(..at)), line.slice(at + separator.len()..))
            }
        };
        let value = (!value.is_empty() || !self.empty_as_null).then_some(value);
        self.encoders.encode(NewRecord { key, value, headers: self.headers.clone(), timestamp })
    }
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let mut client = arguments.cluster.connect().await?;
    let acks = arguments.acks.acks();
    let encoders = arguments.schemas.load(&arguments.cluster, &arguments.topic).await?;
    if arguments.create {
        let new = NewTopic { name: arguments.topic.to_string(), ..NewTopic::default() };
        topic::create_if_missing(&mut client, &new).await?;
    }
    let started = TopicWriter::new(&client, arguments.topic.clone(), arguments.partition, acks).await;
    let mut producer = suggest_name(&mut client, started.map_err(Into::into)).await?;
    producer.set_compression(arguments.compression.codec());
    let format = LineFormat {
        input: arguments.input,
        key: arguments.key.map(Bytes::from),
        key_separator: arguments.key_separator,
        empty_as_null: arguments.empty_as_null,
        headers: arguments.headers.into_iter().map(|(name, value)| (name.into(), Some(value.into()))).collect(),
        delay_ms: arguments.delay,
        encoders,
    };
    let write = async {
        let Some(value) = arguments.value else { return write_lines(&mut producer, &format).await };
        let record = format.record(value.into(), now_ms()).map_err(|reason| anyhow!("the record {reason}"))?;
        Ok(producer.write(vec![record]).await?)
    };
    let mut stop = StopSignals::listen()?;
    let outcome = tokio::select! {
        outcome = write => outcome,
        _ = stop.requested() => Err(anyhow!("interrupted")),
    };
    let written = producer.written();
    let records = written.values().map(|written| written.records).sum::<u64>();
    let (topic, number) = (&arguments.topic, count(usize::try_from(records).unwrap_or(usize::MAX), "record"));
    outcome.with_context(|| format!("wrote only {number} to {topic}"))?;
    match arguments.output {
        Output::Text => output::print(&format!("wrote {number} to {topic}\n"))?,
        Output::Json => {
            let row = |(partition, written): (&i32, &WrittenRange)| {
                json!({
                    "partition": partition,
                    "records": written.records,
                    "firstOffset": written.first_offset,
                    "lastOffset": written.last_offset,
                })
            };
            let partitions: Vec<_> = written.iter().map(row).collect();
            output::print_json(&json!({"topic": topic.as_str(), "records": records, "partitions": partitions}))?;
        }
    }
    let warnings = async {
        arguments.schemas.note_unused_subjects(&arguments.cluster, topic, &format.encoders).await;
        if arguments.delay.is_some_and(|ms| ms > 0) {
            note_ignored_delay(&mut client, topic).await;
        }
    };
    tokio::select! {
        _ = timeout(WARNING_TIMEOUT, Box::pin(warnings)) => {}
        _ = stop.requested() => {}
    }
    Ok(ExitCode::SUCCESS)
}

/// Warns about the settings that make `--delay` ineffective, as far as the account may read them.
async fn note_ignored_delay(client: &mut Client, topic: &TopicName) {
    let settings = topic_settings(client, topic).await.unwrap_or_default();
    if value_of(&settings, "message.timestamp.type") == Some("LogAppendTime") {
        output::note(&format!(
            "odradek: --delay has no effect, because topic {topic} has message.timestamp.type=LogAppendTime"
        ));
    }
    for name in queue::ignoring_delays(client, topic).await.unwrap_or_default() {
        output::note(&format!(
            "odradek: queue {name} ignores --delay and delivers the jobs at once; \
             `odradek group alter {name} --set share.delay.by.timestamp=true` changes that"
        ));
    }
}

/// Writes all lines until the end of the input. Lines that are available together are written together, and a single
/// one at once.
async fn write_lines(producer: &mut TopicWriter, format: &LineFormat) -> anyhow::Result<()> {
    let (sender, mut chunks) = mpsc::channel(WAITING_CHUNKS);
    // Reads of a terminal cannot be cancelled, so the thread is left behind when the command ends.
    std::thread::spawn(move || read_lines(&sender));
    let mut line_number = 0_u64;
    while let Some(chunk) = chunks.recv().await {
        let (mut records, mut size) = (Vec::new(), 0);
        let (timestamp, mut chunk, mut wrong_line) = (now_ms(), Some(chunk), None);
        while let Some(lines) = chunk.take() {
            let mut lines: Bytes = lines?;
            size += lines.len();
            while !lines.is_empty() && wrong_line.is_none() {
                let end = lines.iter().position(|byte| *byte == b'\n').unwrap_or(lines.len());
                let line = lines.split_to(end);
                lines = lines.slice(lines.len().min(1)..);
                match format.record(line, timestamp) {
                    Ok(record) => records.push(record),
                    Err(reason) => wrong_line = Some(reason),
                }
                line_number += 1;
            }
            if size < WRITE_BYTES && wrong_line.is_none() {
                chunk = chunks.try_recv().ok();
            }
        }
        producer.write(records).await?;
        if let Some(reason) = wrong_line {
            bail!("line {line_number} {reason}");
        }
    }
    Ok(())
}

/// Reads the standard input and sends it as chunks of complete lines.
fn read_lines(sender: &mpsc::Sender<anyhow::Result<Bytes>>) {
    let mut input = std::io::stdin().lock();
    let mut buffer = BytesMut::new();
    loop {
        let start = buffer.len();
        buffer.resize(start + READ_BYTES, 0);
        let length = match input.read(&mut buffer[start..]) {
            Ok(length) => length,
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {
                buffer.truncate(start);
                continue;
            }
            Err(error) => {
                let _ = sender.blocking_send(Err(anyhow!(error).context("cannot read the standard input")));
                return;
            }
        };
        buffer.truncate(start + length);
        let lines = match buffer[start..].iter().rposition(|byte| *byte == b'\n') {
            Some(end) => buffer.split_to(start + end + 1),
            // The last line may have no end.
            None if length == 0 => buffer.split(),
            None if buffer.len() > MAX_LINE_BYTES => {
                let _ = sender.blocking_send(Err(anyhow!("a line is longer than {MAX_LINE_BYTES} bytes")));
                return;
            }
            None => continue,
        };
        if !lines.is_empty() && sender.blocking_send(Ok(lines.freeze())).is_err() {
            return;
        }
        if length == 0 {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_a_key_and_a_value() {
        let record = |separator: Option<&str>, empty_as_null, line: &'static [u8]| {
            let key_separator = separator.map(str::to_owned);
            let format = LineFormat {
                input: Output::Text,
                key: None,
                key_separator,
                empty_as_null,
                headers: Vec::new(),
                delay_ms: None,
                encoders: Encoders::default(),
            };
            let record = format.record(Bytes::from_static(line), 1).ok()?;
            Some((record.key.map(|key| key.to_vec()), record.value.map(|value| value.to_vec())))
        };
        let some = |bytes: &[u8]| Some(bytes.to_vec());
        assert_eq!(record(None, false, b"a:b"), Some((None, some(b"a:b"))));
        assert_eq!(record(Some(":"), false, b"a:b:c"), Some((some(b"a"), some(b"b:c"))));
        assert_eq!(record(Some("::"), false, b"a:b::\xff"), Some((some(b"a:b"), some(b"\xff"))));
        assert_eq!(record(Some(":"), false, b":"), Some((some(b""), some(b""))));
        assert_eq!(record(Some(":"), true, b"a:"), Some((some(b"a"), None)));
        assert_eq!(record(Some(":"), false, b"ab"), None);
    }
}
