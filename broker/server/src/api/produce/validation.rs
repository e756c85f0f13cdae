// SPDX-License-Identifier: Apache-2.0
//! Validates the records of a Produce request, before any of them is appended. A few kilobytes can decompress to hundreds
//! of megabytes, so a thread that serves sockets validates only a first part.
use std::sync::Arc;

use odradek_model::{SHARE_STATE_TOPIC, StoredCompression, TopicId};
use odradek_records::{BatchHeader, ProduceError, ProduceRules, ValidatedBatch, validate_produced};
use odradek_replicas::{AppendFailure, Replica, TopicReplicas};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{PartitionProduceData, PartitionProduceResponse, ProduceRequest, TopicProduceData};

use super::{append_failed, failed};
use crate::broker::{Broker, replica_of};

/// Bytes of records, without compression, that a thread that serves sockets validates for one request. That takes some 10
/// ms, and nearly all producers send less: a batch has 1 MiB at most by default.
const FIRST_PART: u64 = 16 << 20;
/// If the topic has another codec, the records are also compressed, which takes about 16 times as long.
const COMPRESSION_FACTOR: u64 = 16;
/// Maximum for a whole request, as a multiple of the largest batch.
const BATCHES_OF_MAXIMUM_SIZE: u64 = 4;

/// The topics of a request with their records.
pub(super) struct Validation {
    pub(super) broker: Arc<Broker>,
    pub(super) topics: Vec<TopicProduceData>,
    pub(super) version: i16,
    pub(super) now_ms: i64,
    pub(super) may_write_internal: bool,
    /// The transactional id of the producer.
    pub(super) transactional_id: Option<Arc<str>>,
    /// Whether the cluster has transactions.
    pub(super) has_transactions: bool,
    /// Why the whole request is refused.
    pub(super) request_error: Option<ErrorCode>,
    /// The results so far, one for each partition in the order of the request.
    pub(super) batches: Vec<Result<ProducedBatch, PartitionProduceResponse>>,
    /// Size of the validated records without compression.
    pub(super) scanned_bytes: u64,
}

/// A valid batch.
pub(super) struct ProducedBatch {
    pub(super) replica: Arc<Replica>,
    pub(super) batch: ValidatedBatch,
    /// Size of the records in the request.
    pub(super) bytes: usize,
}

/// The request needs more work than allowed.
struct Exhausted;

impl Validation {
    /// Validates what takes some milliseconds. Returns whether that was everything.
    pub(super) fn validate_first_part(&mut self) -> bool {
        self.validate(|rules| {
            let is_compressed_again = rules.compression != StoredCompression::Producer;
            if is_compressed_again { FIRST_PART / COMPRESSION_FACTOR } else { FIRST_PART }
        })
        .is_ok()
    }

    /// Validates the rest, up to the maximum of a request: what exceeds it is refused like a batch that is too large, which
    /// clients split.
    pub(super) fn validate_rest(&mut self) {
        let received = self.topics.iter().flat_map(|topic| &topic.partition_data);
        let received: usize = received.filter_map(|data| Some(data.records.as_ref()?.len())).sum();
        let max = |rules: &ProduceRules| BATCHES_OF_MAXIMUM_SIZE * rules.decompressed_bytes_max as u64;
        while let Err(Exhausted) = self.validate(|rules| max(rules).max(received as u64)) {
            let index = self.partition(self.batches.len()).map_or(-1, |data| data.index);
            let message = "the request has too many records for one request without compression";
            self.batches.push(Err(failed(index, ErrorCode::MessageTooLarge, Some(message.to_owned()))));
        }
    }

    fn partition(&self, at: usize) -> Option<&PartitionProduceData> {
        self.topics.iter().flat_map(|topic| &topic.partition_data).nth(at)
    }

    /// Validates partitions while all together have less than `limit` bytes.
    fn validate(&mut self, limit: impl Fn(&ProduceRules) -> u64) -> Result<(), Exhausted> {
        let mut done = self.batches.len();
        for topic in &self.topics {
            if done >= topic.partition_data.len() {
                done -= topic.partition_data.len();
                continue;
            }
            let (replicas, unknown) = if self.version >= 13 {
                (self.broker.replicas.topic_by_id(TopicId(topic.topic_id)), ErrorCode::UnknownTopicId)
            } else {
                (self.broker.replicas.topic(&topic.name), ErrorCode::UnknownTopicOrPartition)
            };
            for data in &topic.partition_data[std::mem::take(&mut done)..] {
                let refusal = match (self.request_error, &replicas) {
                    (Some(code), _) => Some(code),
                    (None, None) => Some(unknown),
                    (None, Some(topic)) if topic.name.is_internal() && !self.may_write_internal => {
                        Some(ErrorCode::InvalidTopicException)
                    }
                    // Any client can claim the client id for internal topics, and one bad record stops a journal.
                    (None, Some(topic)) if topic.name.as_str() == SHARE_STATE_TOPIC => {
                        Some(ErrorCode::InvalidTopicException)
                    }
                    (None, Some(_)) => None,
                };
                let batch = if let Some(code) = refusal {
                    Err(failed(data.index, code, None))
                } else {
                    let scanned = &mut self.scanned_bytes;
                    let request = (self.version, self.has_transactions);
                    validate_batch(replicas.as_deref(), data, request, self.now_ms, &limit, scanned)?
                };
                self.batches.push(batch);
            }
        }
        Ok(())
    }
}

fn validate_batch(
    topic: Option<&TopicReplicas>,
    data: &PartitionProduceData,
    (version, transactions): (i16, bool),
    now_ms: i64,
    limit: impl Fn(&ProduceRules) -> u64,
    scanned_bytes: &mut u64,
) -> Result<Result<ProducedBatch, PartitionProduceResponse>, Exhausted> {
    let replica = match replica_of(topic, data.index) {
        Ok(replica) => replica,
        Err(code) => return Ok(Err(failed(data.index, code, None))),
    };
    let mut rules = ProduceRules { transactions, ..replica.produce_rules(version) };
    let records = data.records.clone().unwrap_or_default();
    let left = limit(&rules).saturating_sub(*scanned_bytes);
    if records.len() as u64 > left {
        return Err(Exhausted);
    }
    let is_limited = left < rules.decompressed_bytes_max as u64;
    rules.decompressed_bytes_max = rules.decompressed_bytes_max.min(usize::try_from(left).unwrap_or(usize::MAX));
    let validated = match validate_produced(&records, &rules, now_ms, scanned_bytes) {
        Err(ProduceError::DecompressedTooLarge { .. }) if is_limited => return Err(Exhausted),
        validated => validated,
    };
    replica.metrics.produce_requests.inc();
    Ok(match validated {
        Ok(batch) => Ok(ProducedBatch { replica: Arc::clone(replica), batch, bytes: records.len() }),
        Err(error) => {
            replica.metrics.failed_produce_requests.inc();
            Err(append_failed(data.index, version, &AppendFailure::Refused(error)))
        }
    })
}

/// Whether the request has records of a transaction. Malformed ones are refused later.
pub(super) fn has_transactional_records(request: &ProduceRequest) -> bool {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let mut headers = partitions.filter_map(|data| BatchHeader::parse(data.records.as_ref()?).ok());
    headers.any(|header| header.is_transactional())
}

/// Whether the request has several batches for a partition.
pub(super) fn names_a_partition_twice(request: &ProduceRequest) -> bool {
    let count = request.topic_data.iter().map(|topic| topic.partition_data.len()).sum::<usize>();
    if count <= 1 {
        return false;
    }
    let topics = request.topic_data.iter();
    let mut partitions: Vec<_> = topics
        .flat_map(|topic| topic.partition_data.iter().map(move |data| (topic.topic_id, &*topic.name, data.index)))
        .collect();
    partitions.sort_unstable();
    partitions.windows(2).any(|pair| pair[0] == pair[1])
}
