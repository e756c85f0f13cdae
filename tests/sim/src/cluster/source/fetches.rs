// SPDX-License-Identifier: Apache-2.0
//! Answers Fetch requests, with sessions (KIP-227) and with the detection of diverging logs (`Partition.readRecords` in Kafka).

use std::collections::BTreeMap;

use bytes::Bytes;
use odradek_model::{Offset, TopicId, TopicIdPartition};
use odradek_records::{BatchHeader, HEADER_BYTES};
use odradek_wire::messages::{
    FetchEpochEndOffset, FetchPartition, FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData,
};
use odradek_wire::{ErrorCode, Message, Records, RequestHeader, frame};

use super::Source;
use crate::Happening;

#[derive(Clone, Debug, Default)]
pub(super) struct Session {
    next_epoch: i32,
    /// Each partition's request, and the high watermark and the log start that were sent last.
    partitions: BTreeMap<TopicIdPartition, (FetchPartition, Option<(Offset, Offset)>)>,
}

pub(super) struct WaitingFetch {
    header: RequestHeader,
    broker: usize,
    /// 0 without a session.
    session_id: i32,
    session: Session,
    deadline: u64,
}

pub(super) enum Reply {
    Frame(Bytes),
    /// A fetch that has found no records yet.
    Waiting(Box<WaitingFetch>),
}

pub(super) fn encode<M: Message>(header: &RequestHeader, body: &M) -> Reply {
    let segments = frame::encode_response(header.correlation_id, header.key, header.version, body);
    Reply::Frame(frame::join(segments.expect("a valid response")))
}

impl Source {
    pub(super) fn begin_fetch(&mut self, broker: usize, request: &FetchRequest, header: RequestHeader) -> Reply {
        assert_eq!(request.isolation_level, 0, "a mirror reads uncommitted records");
        let (is_evicted, new_id) =
            (self.now < self.faults_end && self.random.per_mille(5), self.random.number() as i32);
        let stored = self.brokers[broker].sessions.remove(&request.session_id).filter(|_| !is_evicted);
        let reject = |error: ErrorCode| FetchResponse { error_code: error.code(), ..FetchResponse::default() };
        let (session_id, mut session) = match (request.session_epoch, stored) {
            (0, _) if self.profile.has_sessions => (new_id & i32::MAX | 1, Session::default()),
            (..=0, _) => (0, Session::default()),
            (_, None) => return encode(&header, &reject(ErrorCode::FetchSessionIdNotFound)),
            (epoch, Some(session)) if epoch == session.next_epoch => (request.session_id, session),
            (_, Some(_)) => return encode(&header, &reject(ErrorCode::InvalidFetchSessionEpoch)),
        };
        self.tally.add(Happening::SourceSessionUsed, (request.session_epoch > 0).into());
        session.next_epoch += 1;
        for topic in &request.topics {
            for fetch in &topic.partitions {
                let key = TopicIdPartition { topic: TopicId(topic.topic_id), partition: fetch.partition };
                let sent = session.partitions.get(&key).and_then(|(_, sent)| *sent);
                session.partitions.insert(key, (fetch.clone(), sent));
            }
        }
        for topic in &request.forgotten_topics_data {
            session
                .partitions
                .retain(|key, _| key.topic.0 != topic.topic_id || !topic.partitions.contains(&key.partition));
        }
        let deadline = self.now + if request.min_bytes > 0 { request.max_wait_ms as u64 } else { 0 };
        self.continue_fetch(Box::new(WaitingFetch { header, broker, session_id, session, deadline }))
    }

    pub(super) fn continue_fetch(&mut self, mut fetch: Box<WaitingFetch>) -> Reply {
        let partitions = fetch.session.partitions.iter();
        let results: Vec<_> =
            partitions.map(|(key, (request, _))| self.read_during_commit(fetch.broker, *key, request)).collect();
        if self.now < fetch.deadline && !results.iter().any(has_news) {
            return Reply::Waiting(fetch);
        }
        let mut responses = Vec::new();
        for ((key, (request, sent)), mut data) in fetch.session.partitions.iter_mut().zip(results) {
            let ends = Some((data.high_watermark, data.log_start_offset));
            if std::mem::replace(sent, ends) == ends && !has_news(&data) {
                continue;
            }
            if record_bytes(&data) >= HEADER_BYTES && self.is_hostile() {
                self.falsify(*key, &mut data);
            }
            self.trace_response(fetch.broker, *key, request, &data);
            responses.push(FetchableTopicResponse { topic_id: key.topic.0, partitions: vec![data], topic: "".into() });
        }
        let WaitingFetch { header, broker, session_id, session, .. } = *fetch;
        if session_id != 0 {
            self.brokers[broker].sessions.insert(session_id, session);
        }
        let throttle_time_ms = if self.now < self.faults_end && self.random.per_mille(5) { 300 } else { 0 };
        encode(&header, &FetchResponse { throttle_time_ms, session_id, responses, ..FetchResponse::default() })
    }

    /// Kafka notes its high watermark before it reads. If the followers fetch in between, the response has batches above that value.
    fn read_during_commit(&mut self, broker: usize, key: TopicIdPartition, request: &FetchPartition) -> PartitionData {
        let noted = self.read(broker, key, request);
        if noted.error_code != 0 || self.is_cut_off(broker) || !self.random.per_mille(self.profile.commits_during_reads)
        {
            return noted;
        }
        self.logs.get_mut(&key).expect("it was just read").commit(&mut self.history, self.now);
        let later = self.read(broker, key, request);
        self.tally.add(Happening::BatchAboveHighWatermark, (record_bytes(&later) > record_bytes(&noted)).into());
        PartitionData { records: later.records, ..noted }
    }

    /// An error comes without the high watermark and the log start.
    fn read(&self, broker: usize, key: TopicIdPartition, request: &FetchPartition) -> PartitionData {
        let empty = PartitionData {
            partition_index: key.partition,
            high_watermark: -1,
            records: Some(Bytes::new().into()),
            ..PartitionData::default()
        };
        let view = self.view(broker);
        let log = match view.find_log(key, request.current_leader_epoch) {
            Ok(log) => log,
            Err(error) => return PartitionData { error_code: error.code(), ..empty },
        };
        let (offset, last_epoch) = (request.fetch_offset, request.last_fetched_epoch);
        let data = PartitionData {
            high_watermark: log.visible_end(self.now),
            last_stable_offset: log.last_stable_offset(self.now),
            log_start_offset: log.start,
            ..empty.clone()
        };
        let out_of_range = PartitionData { error_code: ErrorCode::OffsetOutOfRange.code(), ..empty };
        match (last_epoch >= 0).then(|| log.end_of_epoch(last_epoch)) {
            _ if offset < log.start => out_of_range,
            Some(None) => out_of_range,
            Some(Some((epoch, end_offset))) if epoch < last_epoch || end_offset < offset => {
                PartitionData { diverging_epoch: FetchEpochEndOffset { epoch, end_offset }, ..data }
            }
            _ if offset > log.end => out_of_range,
            _ => {
                let max_bytes = self.response_bytes.min(request.partition_max_bytes as usize);
                PartitionData { records: Some(Bytes::from(log.read(offset, max_bytes, self.now)).into()), ..data }
            }
        }
    }

    /// Makes the first batch invalid. No lie that a mirror cannot detect is among these.
    fn falsify(&mut self, key: TopicIdPartition, data: &mut PartitionData) {
        let mut bytes = data.records.take().and_then(Records::into_bytes).unwrap_or_default().to_vec();
        let header = BatchHeader::parse(&bytes).expect("a valid batch");
        match self.random.between(0, 3) {
            0 => bytes[header.size_bytes() - 1] ^= 1,
            // The format of Kafka 0.10.
            1 => bytes[16] = 1,
            2 => bytes[..8].copy_from_slice(&(header.base_offset + (1 << 50)).to_be_bytes()),
            _ => bytes[8..12].copy_from_slice(&(-1_i32).to_be_bytes()),
        }
        data.records = Some(Bytes::from(bytes).into());
        self.trace(|| "falsifies the next response".to_owned());
        self.disturbances.entry(key).or_default().was_invalid = true;
    }

    fn trace_response(&mut self, broker: usize, key: TopicIdPartition, request: &FetchPartition, data: &PartitionData) {
        self.tally.add(Happening::SourceReportedDivergence, (data.diverging_epoch.epoch >= 0).into());
        let topic = self.logs.get(&key).map_or("", |log| log.topic);
        self.trace(|| {
            let (offset, epoch) = (request.fetch_offset, request.last_fetched_epoch);
            let ends = (data.log_start_offset, data.high_watermark);
            let (error, bytes, diverging) = (data.error_code, record_bytes(data), data.diverging_epoch.end_offset);
            let outcome = format!("error {error}, {bytes} bytes, ends {ends:?}, diverging at {diverging}");
            format!("fetch of {topic}-{} at {broker} from {offset} after epoch {epoch}: {outcome}", key.partition)
        });
    }
}

fn record_bytes(data: &PartitionData) -> usize {
    data.records.as_ref().map_or(0, Records::len)
}

/// Whether the result ends the waiting, and belongs into the response of a session even if the partition has not changed.
fn has_news(data: &PartitionData) -> bool {
    data.error_code != 0 || data.diverging_epoch.epoch >= 0 || record_bytes(data) > 0
}
