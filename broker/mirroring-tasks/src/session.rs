// SPDX-License-Identifier: Apache-2.0
//! One connection to a broker of the source, with its fetch session (KIP-227), in which idle partitions cost nothing.
//!
//! A session never outlives its connection. After any failure the worker drops both, and all partitions are compared again.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use odradek_mirroring::{FetchPlan, Fetched, Problem, SourceResponse};
use odradek_model::{LeaderEpoch, Offset, TopicId, TopicIdPartition};
use odradek_platform::threads::on_blocking_thread;
use odradek_wire::messages::{FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic, PartitionData};
use odradek_wire::{ErrorCode, Records};

use crate::source::{Connection, problem_of_code};

/// With a round trip of 100 ms to another region, a single partition gets 40 MB/s.
const MAX_PARTITION_BYTES: i32 = 4 << 20;
const MAX_FETCH_BYTES: i32 = 16 << 20;
/// The batches that fill gaps can make the result much larger than the response. The partitions beyond this size are fetched again.
const MAX_EXAMINED_BYTES: usize = 32 << 20;

/// A partition in a Fetch request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Wanted {
    /// The partition's id in this cluster.
    pub(crate) key: TopicIdPartition,
    pub(crate) plan: FetchPlan,
    /// The source's leader epoch. With it, a broker that no longer leads rejects the fetch instead of serving it as a follower.
    pub(crate) source_epoch: LeaderEpoch,
}

/// Changes of the session's partitions, by their ids at the source. `None` removes one.
pub(crate) type Changes = BTreeMap<TopicIdPartition, Option<Wanted>>;

/// What the source has said about one partition.
#[derive(Debug)]
pub(crate) enum Outcome {
    Response(SourceResponse),
    OutOfRange,
    /// The source's log has the requested epoch only up to this offset.
    Diverged(Offset),
    Error(Problem),
}

type Outcomes = Vec<(Wanted, Outcome)>;

/// The result of one Fetch.
#[derive(Debug, Default)]
pub(crate) struct FetchOutcomes {
    /// The partitions that the request has changed, or that the response lists. Nothing has happened to the others.
    pub(crate) partitions: Outcomes,
    /// The size of the returned records.
    pub(crate) bytes: usize,
    pub(crate) throttle_time_ms: i32,
    /// Whether the source has rejected the session, so that the response says nothing about any partition.
    pub(crate) is_rejected: bool,
}

struct Entry {
    wanted: Wanted,
    /// The high watermark and the log start that the source has reported last. It does not repeat them within a session.
    ends: Option<(Offset, Offset)>,
}

pub(crate) struct Session {
    pub(crate) connection: Connection,
    id: i32,
    /// The epoch of the next request. 0 asks for a new session, and names all partitions.
    epoch: i32,
    entries: BTreeMap<TopicIdPartition, Entry>,
    /// Counts the requests, so that each partition gets its turn at the front if the source grants no session.
    turn: usize,
}

impl Session {
    pub(crate) fn new(connection: Connection) -> Self {
        Self { connection, id: 0, epoch: 0, entries: BTreeMap::new(), turn: 0 }
    }

    /// Whether a fetch with these changes would ask for any partition.
    pub(crate) fn has_partitions(&self, changes: &Changes) -> bool {
        changes.values().any(Option::is_some) || self.entries.keys().any(|key| !changes.contains_key(key))
    }

    /// Fetches, and validates the returned records.
    pub(crate) async fn fetch(&mut self, changes: Changes, max_wait_ms: i32) -> Result<FetchOutcomes, Problem> {
        let (request, named) = self.request(changes, max_wait_ms);
        let response = self.connection.call(&request).await?;
        let session_errors = [ErrorCode::FetchSessionIdNotFound, ErrorCode::InvalidFetchSessionEpoch];
        if self.epoch != 0 && session_errors.iter().any(|error| error.code() == response.error_code) {
            (self.id, self.epoch) = (0, 0);
            return Ok(FetchOutcomes { is_rejected: true, ..FetchOutcomes::default() });
        } else if response.error_code != 0 {
            return Err(problem_of_code(response.error_code, "Read on the topics"));
        }
        // Kafka responds without partitions and without a session to a client that has exceeded its quota.
        let throttle_time_ms = response.throttle_time_ms;
        let is_rejected = throttle_time_ms > 0 && response.responses.is_empty();
        self.epoch = if response.session_id == 0 { 0 } else { self.epoch.checked_add(1).unwrap_or(1) };
        self.id = response.session_id;
        if is_rejected {
            self.epoch = 0;
            return Ok(FetchOutcomes { throttle_time_ms, is_rejected, ..FetchOutcomes::default() });
        }
        let (mut partitions, records) = self.sort(response, named);
        let bytes = records.iter().map(|(_, records)| records.len()).sum();
        if !records.is_empty() {
            partitions = on_blocking_thread(move || examine(partitions, records)).await;
        }
        Ok(FetchOutcomes { partitions, bytes, throttle_time_ms, is_rejected })
    }

    /// The request, and the partitions that it names.
    fn request(&mut self, changes: Changes, max_wait_ms: i32) -> (FetchRequest, BTreeSet<TopicIdPartition>) {
        let (mut named, mut forgotten) = (BTreeSet::new(), BTreeMap::<TopicId, Vec<i32>>::new());
        for (key, wanted) in changes {
            if let Some(wanted) = wanted {
                self.entries.entry(key).or_insert(Entry { wanted, ends: None }).wanted = wanted;
                named.insert(key);
            } else if self.entries.remove(&key).is_some() && self.epoch != 0 {
                forgotten.entry(key.topic).or_default().push(key.partition);
            }
        }
        if self.epoch == 0 {
            named = self.entries.keys().copied().collect();
            self.entries.values_mut().for_each(|entry| entry.ends = None);
        }
        let mut order: Vec<_> = named.iter().copied().collect();
        self.turn += 1;
        order.rotate_left(self.turn.checked_rem(named.len()).unwrap_or(0));
        let topic = |keys: &[TopicIdPartition]| FetchTopic {
            topic_id: keys[0].topic.0,
            partitions: keys.iter().map(|key| fetch_partition(key.partition, &self.entries[key].wanted)).collect(),
            ..FetchTopic::default()
        };
        let forget =
            |(id, partitions): (TopicId, _)| ForgottenTopic { topic_id: id.0, partitions, ..ForgottenTopic::default() };
        let request = FetchRequest {
            max_wait_ms,
            min_bytes: 1,
            max_bytes: MAX_FETCH_BYTES,
            session_id: self.id,
            session_epoch: self.epoch,
            topics: order.chunk_by(|one, next| one.topic == next.topic).map(topic).collect(),
            forgotten_topics_data: forgotten.into_iter().map(forget).collect(),
            ..FetchRequest::default()
        };
        (request, named)
    }

    /// The outcomes, in which no records are examined yet, and the records with the positions of their outcomes.
    fn sort(
        &mut self,
        response: FetchResponse,
        mut named: BTreeSet<TopicIdPartition>,
    ) -> (Outcomes, Vec<(usize, Bytes)>) {
        let (mut outcomes, mut records, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
        for topic in response.responses {
            for partition in topic.partitions {
                let key = TopicIdPartition { topic: TopicId(topic.topic_id), partition: partition.partition_index };
                let Some(entry) = self.entries.get_mut(&key).filter(|_| seen.insert(key)) else { continue };
                named.remove(&key);
                let outcome = outcome_of(&partition);
                entry.ends = matches!(outcome, Outcome::Response(_))
                    .then_some((partition.high_watermark, partition.log_start_offset));
                if let (Some(_), Some(Records::Bytes(bytes))) = (entry.ends, partition.records)
                    && !bytes.is_empty()
                {
                    records.push((outcomes.len(), bytes));
                }
                outcomes.push((entry.wanted, outcome));
            }
        }
        for entry in named.iter().map(|key| &self.entries[key]) {
            let outcome = match entry.ends {
                Some((high_watermark, log_start)) => {
                    Outcome::Response(SourceResponse { high_watermark, log_start, fetched: Fetched::Nothing })
                }
                None => Outcome::Error(problem_of_code(ErrorCode::UnknownTopicOrPartition.code(), "")),
            };
            outcomes.push((entry.wanted, outcome));
        }
        (outcomes, records)
    }
}

fn fetch_partition(partition: i32, wanted: &Wanted) -> FetchPartition {
    FetchPartition {
        partition,
        current_leader_epoch: wanted.source_epoch,
        fetch_offset: wanted.plan.offset,
        last_fetched_epoch: wanted.plan.last_fetched_epoch,
        partition_max_bytes: MAX_PARTITION_BYTES,
        ..FetchPartition::default()
    }
}

fn outcome_of(partition: &PartitionData) -> Outcome {
    let &PartitionData { error_code, high_watermark, log_start_offset: log_start, .. } = partition;
    if error_code == ErrorCode::OffsetOutOfRange.code() {
        Outcome::OutOfRange
    } else if error_code != 0 {
        Outcome::Error(problem_of_code(error_code, "Read on the topic"))
    } else if partition.diverging_epoch.end_offset >= 0 {
        Outcome::Diverged(partition.diverging_epoch.end_offset)
    } else if high_watermark < 0 {
        Outcome::Error(problem_of_code(ErrorCode::OffsetNotAvailable.code(), ""))
    } else {
        Outcome::Response(SourceResponse { high_watermark, log_start, fetched: Fetched::Nothing })
    }
}

fn examine(mut outcomes: Outcomes, records: Vec<(usize, Bytes)>) -> Outcomes {
    let mut examined = 0;
    for (position, records) in records {
        let (wanted, Outcome::Response(response)) = &mut outcomes[position] else { continue };
        response.fetched = wanted.plan.examine(&records, response.high_watermark);
        if let Fetched::Batches { batches, .. } = &response.fetched {
            examined += batches.bytes().len();
        }
        if examined > MAX_EXAMINED_BYTES {
            break;
        }
    }
    outcomes
}
