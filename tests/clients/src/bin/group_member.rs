// SPDX-License-Identifier: Apache-2.0
//! A member of a group on librdkafka, which reads, commits, and prints the events of Kafka's `VerifiableConsumer`.
//!
//! Each line of its input is a new subscription: topics or regexes, separated by blanks. At the end of the input the member
//! leaves. With a `transactional.id` it copies each record to the same partition of `copy-of-TOPIC`, and commits its offsets in
//! the same transaction.

use anyhow::{Context, Result, bail};
use odradek_client_tests::native;
use odradek_client_tests::transactional::TransactionalProducer;
use parking_lot::{Mutex, MutexGuard};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, Rebalance};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Message};
use rdkafka::{ClientConfig, ClientContext, Offset, TopicPartitionList};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::time::{Duration, Instant, UNIX_EPOCH};

const COMMIT_INTERVAL: Duration = Duration::from_millis(200);
/// The next owner of a killed member's partitions waits for its transaction, by default for a minute.
const PRODUCER: [(&str, &str); 2] = [("transaction.timeout.ms", "10000"), ("linger.ms", "50")];
/// After this error, librdkafka never starts to read the partitions (docs/protocol/transactions.md, "What consumers read").
const OFFSET_FETCH_ERROR: &str = "Failed to fetch committed offsets";

/// The offsets that were read since the last commit, by topic and partition.
type Uncommitted = BTreeMap<(String, i32), Range<i64>>;

struct Member {
    uncommitted: Mutex<Uncommitted>,
    producer: Option<TransactionalProducer>,
    /// Once it is set, the consumer's positions are ahead of the copy, and must not be committed.
    transaction_error: OnceLock<anyhow::Error>,
    /// Once it is set, the member needs a new consumer.
    offset_fetch_error: OnceLock<String>,
}

#[expect(clippy::print_stdout, reason = "the product of this program")]
fn print_event(mut event: Value) {
    event["timestamp"] = json!(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64);
    println!("{event}");
}

fn partitions(list: &TopicPartitionList) -> Vec<Value> {
    let elements = list.elements().into_iter();
    elements
        .map(|one| json!({"topic": one.topic(), "partition": one.partition(), "offset": one.offset().to_raw()}))
        .collect()
}

impl ClientContext for Member {
    fn error(&self, _error: KafkaError, reason: &str) {
        if reason.starts_with(OFFSET_FETCH_ERROR) {
            self.offset_fetch_error.get_or_init(|| reason.to_owned());
        }
    }
}

impl ConsumerContext for Member {
    fn pre_rebalance(&self, consumer: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        match rebalance {
            Rebalance::Assign(list) => {
                print_event(json!({"name": "partitions_assigned", "partitions": partitions(list)}));
            }
            Rebalance::Revoke(list) => {
                self.commit(consumer);
                let is_lost = consumer.assignment_lost();
                print_event(json!({"name": "partitions_revoked", "partitions": partitions(list), "lost": is_lost}));
            }
            Rebalance::Error(error) => print_event(json!({"name": "error", "error": error.to_string()})),
        }
    }
}

impl Member {
    fn uncommitted(&self) -> MutexGuard<'_, Uncommitted> {
        self.uncommitted.lock()
    }

    fn process(&self, message: &BorrowedMessage<'_>) -> Result<()> {
        let (topic, partition, offset) = (message.topic(), message.partition(), message.offset());
        let mut uncommitted = self.uncommitted();
        if let Some(producer) = &self.producer {
            if uncommitted.is_empty() {
                producer.begin()?;
            }
            let value = String::from_utf8_lossy(message.payload().unwrap_or_default());
            producer.send(&format!("copy-of-{topic}"), partition, &value)?;
        }
        let read = uncommitted.entry((topic.to_owned(), partition)).or_insert(offset..offset);
        assert_eq!(read.end, offset, "the next offset of {topic}-{partition}");
        read.end += 1;
        Ok(())
    }

    fn commit(&self, consumer: &BaseConsumer<Self>) {
        let uncommitted = std::mem::take(&mut *self.uncommitted());
        if uncommitted.is_empty() || self.transaction_error.get().is_some() {
            return;
        }
        let (mut offsets, mut ranges) = (TopicPartitionList::new(), Vec::new());
        for ((topic, partition), read) in uncommitted {
            offsets.add_partition_offset(&topic, partition, Offset::Offset(read.end)).expect("the offset is positive");
            ranges.push(
                json!({"topic": topic, "partition": partition, "minOffset": read.start, "maxOffset": read.end - 1}),
            );
        }
        print_event(json!({"name": "records_consumed", "partitions": ranges}));
        let error = match &self.producer {
            None => consumer.commit(&offsets, CommitMode::Sync).err().map(|error| error.to_string()),
            Some(producer) => {
                let group = consumer.group_metadata().expect("the consumer has a group");
                let committed = producer.send_offsets(&offsets, &group).and_then(|()| producer.commit());
                committed.err().map(|error| self.transaction_error.get_or_init(|| error).to_string())
            }
        };
        let offsets = partitions(&offsets);
        print_event(
            json!({"name": "offsets_committed", "offsets": offsets, "success": error.is_none(), "error": error}),
        );
    }
}

/// Runs new clients until the input ends, a transaction fails, or the consumer gives up asking for its offsets. The next clients
/// continue at the committed offsets.
fn run(settings: &ClientConfig, subscription: &mut String, input: &Receiver<String>) -> Result<ControlFlow<()>> {
    let bootstrap = settings.get("bootstrap.servers").context("no bootstrap.servers")?;
    let producer =
        settings.get("transactional.id").map(|id| TransactionalProducer::start_with(bootstrap, id, &PRODUCER));
    let member = Member {
        uncommitted: Mutex::default(),
        producer: producer.transpose()?,
        transaction_error: OnceLock::new(),
        offset_fetch_error: OnceLock::new(),
    };
    let consumer: BaseConsumer<Member> = settings.clone().remove("transactional.id").create_with_context(member)?;
    let member = consumer.context();
    let subscribe = |line: &str| consumer.subscribe(&line.split(' ').collect::<Vec<_>>());
    subscribe(subscription)?;
    let mut last_commit = Instant::now();
    while member.transaction_error.get().is_none() {
        match input.try_recv() {
            Ok(line) => {
                subscribe(&line)?;
                *subscription = line;
            }
            Err(TryRecvError::Disconnected) => return Ok(ControlFlow::Break(())),
            Err(TryRecvError::Empty) => {}
        }
        // The client retries after all errors but the fatal ones.
        if let Some(Ok(message)) = consumer.poll(COMMIT_INTERVAL / 2)
            && let Err(error) = member.process(&message)
        {
            print_event(json!({"name": "error", "error": member.transaction_error.get_or_init(|| error).to_string()}));
        }
        if let Some((code, reason)) = consumer.client().fatal_error() {
            bail!("{code:?}: {reason}");
        }
        if let Some(error) = member.offset_fetch_error.get() {
            print_event(json!({"name": "consumer_restarted", "error": error}));
            break;
        }
        if last_commit.elapsed() >= COMMIT_INTERVAL {
            member.commit(&consumer);
            last_commit = Instant::now();
        }
    }
    Ok(ControlFlow::Continue(()))
}

fn main() -> Result<()> {
    const USAGE: &str = "usage: odradek-group-member BOOTSTRAP GROUP SUBSCRIPTION [SETTING=VALUE...]";
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [bootstrap, group, subscription, more @ ..] = arguments.as_slice() else { bail!(USAGE) };
    let mut settings = native::configuration(bootstrap);
    settings.set("group.id", group).set("auto.offset.reset", "earliest").set("enable.auto.commit", "false");
    for setting in more {
        let (name, value) = setting.split_once('=').context(USAGE)?;
        settings.set(name, value);
    }
    let (lines, input) = sync_channel(1);
    std::thread::spawn(move || std::io::stdin().lines().map_while(Result::ok).try_for_each(|line| lines.send(line)));
    let mut subscription = subscription.clone();
    while run(&settings, &mut subscription, &input)?.is_continue() {}
    Ok(())
}
