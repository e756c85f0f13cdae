// SPDX-License-Identifier: Apache-2.0
//! Answers a coordinator's request about the partitions that this broker leads. One thread answers all coordinators, so
//! their lookups read from the disk one at a time.
use std::sync::Arc;
use std::time::{Duration, Instant};

use odradek_model::{TopicId, TopicIdPartition};
use odradek_partition::{Isolation, OffsetSpec};
use odradek_platform::threads::finished;
use odradek_records::{COUNTED_OFFSETS, UnreadCounter};
use odradek_replication_tasks::{Replica, Replicas};
use odradek_wire::private::{ConsumerLagRequest, ConsumerLagResponse, LedPartition, ReadableRange, UnreadOffset};

use super::ConsumerLag;
use crate::tiered_reader::TieredReader;

/// No lookup starts later than this after the request has arrived: under 2 % of the interval between the requests of a
/// coordinator. It is enough for 20,000 lookups in the page cache, or some dozens on a slow disk.
const LOOKUP_TIME: Duration = Duration::from_millis(250);

/// The response to a request.
pub(crate) async fn answer(lag: &ConsumerLag, request: Arc<ConsumerLagRequest>) -> ConsumerLagResponse {
    let (replicas, reader, deadline) = (Arc::clone(&lag.replicas), lag.reader.clone(), Instant::now() + LOOKUP_TIME);
    finished(lag.thread.run(move || look_up(&replicas, &reader, &request, deadline))).await
}

fn look_up(
    replicas: &Replicas,
    reader: &TieredReader,
    request: &ConsumerLagRequest,
    deadline: Instant,
) -> ConsumerLagResponse {
    let led: Vec<_> = request.partitions.iter().map(|partition| readable_range(replicas, partition)).collect();
    let count = |unread: &UnreadOffset| {
        let (replica, range) = led.get(usize::try_from(unread.position).ok()?)?.as_ref()?;
        // The second half of the time is only for timestamps, which alerts depend on.
        let counted_offsets = if Instant::now() + LOOKUP_TIME / 2 < deadline { COUNTED_OFFSETS } else { 0 };
        let offsets = unread.offset.max(range.log_start_offset)..range.high_watermark;
        let found = reader.count_unread(replica, &UnreadCounter::new(offsets, counted_offsets))?;
        let timestamp = match found.first {
            Some((_, timestamp @ 0..)) => timestamp,
            None if found.is_exact => ConsumerLagResponse::NO_RECORD,
            _ => ConsumerLagResponse::NO_TIMESTAMP,
        };
        Some((timestamp, found.skipped))
    };
    // The first one in any case, so that each request makes progress on a busy broker.
    let in_time = request.offsets.iter().enumerate().take_while(|(at, _)| *at == 0 || Instant::now() < deadline);
    let (timestamps, skipped) =
        in_time.map(|(_, unread)| count(unread).unwrap_or((ConsumerLagResponse::UNREADABLE, 0))).unzip();
    let partitions = led.into_iter().map(|led| led.map_or_default(|(_, range)| range)).collect();
    ConsumerLagResponse { partitions, timestamps, skipped }
}

/// The offsets that ListOffsets would return; `None` if it would fail.
fn readable_range(replicas: &Replicas, partition: &LedPartition) -> Option<(Arc<Replica>, ReadableRange)> {
    let key = TopicIdPartition { topic: TopicId(partition.topic_id), partition: partition.partition };
    let replica = replicas.replica(key)?;
    let view = replica.view(None).ok()?;
    let high_watermark = view.list_offset(OffsetSpec::Latest, Isolation::ReadUncommitted).ok()?.offset;
    Some((replica, ReadableRange { log_start_offset: view.log_start_offset(), high_watermark }))
}
