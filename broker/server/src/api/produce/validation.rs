// SPDX-License-Identifier: Apache-2.0
//! Validates the records of a Produce request before any of them is appended.
//!
//! A few kilobytes can decompress to hundreds of megabytes, so a thread that serves sockets validates only the first
//! part of a large request.
use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use odradek_model::{AUDIT_TOPIC, MirrorPhase, SHARE_STATE_TOPIC, StoredCompression, TopicId, TopicSettings};
use odradek_records::{
    BatchHeader, ProduceError, ProduceRules, RecordPart, SchemaRules, ValidatedBatch, validate_with_schemas,
};
use odradek_replication_tasks::{AppendFailure, Replica, TopicReplicas};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    FIRST_MODERN_PRODUCE_VERSION, PartitionProduceData, PartitionProduceResponse, ProduceRequest, TopicProduceData,
};

use super::{append_failed, failed};
use crate::broker::Broker;
use crate::error_table::replica_of;

/// Bytes of records, without compression, that a thread that serves sockets validates for one request. That takes some 10
/// ms, and nearly all producers send less: a batch has 1 MiB at most by default.
const FIRST_PART: u64 = 16 << 20;
/// If the topic has another codec, or a message set is converted, the records are also compressed, which takes about 16 times as
/// long.
pub(super) const COMPRESSION_FACTOR: u64 = 16;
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
    /// Why the whole request is refused.
    pub(super) request_error: Option<ErrorCode>,
    /// The results so far, one for each partition in the order of the request.
    pub(super) batches: Vec<Result<ProducedBatch, PartitionProduceResponse>>,
    /// Size of the validated records without compression.
    pub(super) scanned_bytes: u64,
    /// The result of the read of `_schemas` that this request has waited for. It waits at most once.
    pub(super) schemas_read: Option<Result<(), String>>,
}

/// A valid batch.
pub(super) struct ProducedBatch {
    pub(super) replica: Arc<Replica>,
    pub(super) batch: ValidatedBatch,
    /// Size of the records in the request.
    pub(super) bytes: usize,
}

/// Why the validation has stopped before a partition.
pub(super) enum Interruption {
    /// The request needs more work than allowed.
    Exhausted,
    /// A schema may have been registered since `_schemas` was read.
    UnknownSchema,
}

impl Validation {
    /// Validates what takes some milliseconds.
    pub(super) fn validate_first_part(&mut self) -> Result<(), Interruption> {
        self.validate(|rules| {
            let is_compressed_again = rules.compression != StoredCompression::Producer
                || rules.produce_version < FIRST_MODERN_PRODUCE_VERSION;
            if is_compressed_again { FIRST_PART / COMPRESSION_FACTOR } else { FIRST_PART }
        })
    }

    /// Validates the rest, up to the maximum of a request: what exceeds it is refused like a batch that is too large, which
    /// clients split.
    pub(super) fn validate_rest(&mut self) -> Result<(), Interruption> {
        let received = self.topics.iter().flat_map(|topic| &topic.partition_data);
        let received: usize = received.filter_map(|data| Some(data.records.as_ref()?.len())).sum();
        let max = |rules: &ProduceRules| BATCHES_OF_MAXIMUM_SIZE * rules.decompressed_bytes_max as u64;
        loop {
            match self.validate(|rules| max(rules).max(received as u64)) {
                Err(Interruption::Exhausted) => {}
                result => return result,
            }
            let index = self.partition(self.batches.len()).map_or(-1, |data| data.index);
            let message = "the request has too many records for one request without compression";
            self.batches.push(Err(failed(index, ErrorCode::MessageTooLarge, Some(message.to_owned()))));
        }
    }

    fn partition(&self, at: usize) -> Option<&PartitionProduceData> {
        self.topics.iter().flat_map(|topic| &topic.partition_data).nth(at)
    }

    /// Validates partitions while all together have less than `limit` bytes.
    fn validate(&mut self, limit: impl Fn(&ProduceRules) -> u64) -> Result<(), Interruption> {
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
                    // Any client can claim the client id for internal topics, and one bad record stops a journal. No client
                    // may forge a line of the audit log.
                    (None, Some(topic)) if matches!(topic.name.as_str(), SHARE_STATE_TOPIC | AUDIT_TOPIC) => {
                        Some(ErrorCode::InvalidTopicException)
                    }
                    (None, Some(_)) => None,
                };
                let batch = if let Some(code) = refusal {
                    Err(failed(data.index, code, None))
                } else {
                    let mut scanned = self.scanned_bytes;
                    let batch = self.validate_batch(replicas.as_deref(), data, &limit, &mut scanned);
                    // A new schema must not make a batch count twice.
                    if !matches!(batch, Err(Interruption::UnknownSchema)) {
                        self.scanned_bytes = scanned;
                    }
                    batch?
                };
                self.batches.push(batch);
            }
        }
        Ok(())
    }

    /// Why a schema id may be registered although the index lacks it.
    fn reason_for_missing_schemas(&self) -> Option<&str> {
        if let Some(Err(reason)) = &self.schemas_read {
            return Some(reason);
        }
        self.broker.schemas.is_mirrored().then_some("_schemas is a mirror, and may not have copied the schema yet")
    }

    fn validate_batch(
        &self,
        topic: Option<&TopicReplicas>,
        data: &PartitionProduceData,
        limit: impl Fn(&ProduceRules) -> u64,
        scanned_bytes: &mut u64,
    ) -> Result<Result<ProducedBatch, PartitionProduceResponse>, Interruption> {
        let &Self { ref broker, version, now_ms, .. } = self;
        let replica = match replica_of(topic, data.index) {
            Ok(replica) => replica,
            Err(code) => return Ok(Err(failed(data.index, code, None))),
        };
        let settings = replica.settings();
        // A follower sends the client to the leader, whose metadata may be newer.
        if settings.mirror_phase.is_read_only() && replica.is_leader() {
            replica.metrics.produce_requests.inc();
            replica.metrics.failed_produce_requests.inc();
            return Ok(Err(reject_read_only(broker, replica, settings.mirror_phase)));
        }
        let mut rules = replica.produce_rules(&settings, version);
        let no_records = Bytes::new();
        let records = data.records.as_ref().unwrap_or(&no_records);
        let left = limit(&rules).saturating_sub(*scanned_bytes);
        if records.len() as u64 > left {
            return Err(Interruption::Exhausted);
        }
        let is_limited = left < rules.decompressed_bytes_max as u64;
        rules.decompressed_bytes_max = rules.decompressed_bytes_max.min(usize::try_from(left).unwrap_or(usize::MAX));
        let has_unknown_id = Cell::new(false);
        let is_registered = |part, id| {
            let is_known = broker.schemas.index().contains(replica.topic.as_str(), part, id);
            has_unknown_id.set(has_unknown_id.get() || !is_known);
            is_known
        };
        let schemas = parts_with_schemas(&settings).map(|parts| SchemaRules { parts, is_registered: &is_registered });
        let validated = match validate_with_schemas(records, &rules, schemas.as_ref(), now_ms, scanned_bytes) {
            Err(ProduceError::DecompressedTooLarge { .. }) if is_limited => return Err(Interruption::Exhausted),
            Err(_) if has_unknown_id.get() && self.schemas_read.is_none() => return Err(Interruption::UnknownSchema),
            validated => validated,
        };
        replica.metrics.produce_requests.inc();
        Ok(match validated {
            Ok(batch) => Ok(ProducedBatch { replica: Arc::clone(replica), batch, bytes: records.len() }),
            Err(error) => {
                replica.metrics.failed_produce_requests.inc();
                if has_unknown_id.get()
                    && let Some(reason) = self.reason_for_missing_schemas()
                {
                    // All clients retry after this code, and know that nothing was appended.
                    let message = format!("cannot validate a schema id: {reason}");
                    return Ok(Err(failed(data.index, ErrorCode::NotEnoughReplicas, Some(message))));
                }
                if schemas.is_some() && matches!(error, ProduceError::InvalidRecords { timestamps: false, .. }) {
                    broker.metrics.schema_refusals.inc();
                }
                Err(append_failed(data.index, version, &AppendFailure::Refused(error)))
            }
        })
    }
}

/// Rejects a batch for a mirrored topic. The client retries if the topic may soon become writable.
fn reject_read_only(broker: &Broker, replica: &Replica, phase: MirrorPhase) -> PartitionProduceResponse {
    let (topic, image) = (&replica.topic, broker.image());
    let mirrored = image.topic_by_id(replica.topic_id).and_then(|topic| topic.mirror.as_ref());
    let (code, message) = match (phase, mirrored.map(|mirrored| &mirrored.mirror_name)) {
        (MirrorPhase::Copying, Some(mirror)) => (
            ErrorCode::PolicyViolation,
            format!(
                "topic {topic} is read-only, because the mirror {mirror} copies it from another cluster; write to that \
                 cluster, or make the topic writable with `odradek mirror promote {mirror} {topic}`"
            ),
        ),
        (MirrorPhase::Promoting, _) => {
            (ErrorCode::NotEnoughReplicas, format!("topic {topic} is read-only until its promotion is complete"))
        }
        _ => (
            ErrorCode::NotEnoughReplicas,
            format!(
                "topic {topic} is read-only while a mirror compares it with its source; see `odradek mirror describe`"
            ),
        ),
    };
    failed(replica.index, code, Some(message))
}

fn parts_with_schemas(settings: &TopicSettings) -> Option<&'static [RecordPart]> {
    match (settings.validates_key_schema, settings.validates_value_schema) {
        (false, false) => None,
        (true, false) => Some(&[RecordPart::Key]),
        (false, true) => Some(&[RecordPart::Value]),
        (true, true) => Some(&RecordPart::ALL),
    }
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
        .flat_map(|topic| topic.partition_data.iter().map(move |data| (data.index, topic.topic_id, &*topic.name)))
        .collect();
    partitions.sort_unstable();
    partitions.windows(2).any(|pair| pair[0] == pair[1])
}
