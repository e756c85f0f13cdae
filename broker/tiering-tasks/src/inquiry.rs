// SPDX-License-Identifier: Apache-2.0
//! Searches the other replicas and the bucket for records that a leader lacks, and surveys the replicas during a switch.
//! A follower also asks here which records its leader still has.
use std::ops::Range;
use std::time::Duration;

use odradek_metadata::BucketConflict;
use odradek_model::{ADOPT_STALL_ID, BrokerId, BucketState, ObjectName, Offset, TopicIdPartition};
use odradek_replication_tasks::replication::ReplicaClient;
use odradek_tiering::keys::{ParsedKey, object_key, parse_key, partition_prefix};
use odradek_tiering::upload::{Inquiry, MissingReason, ReplicaAnswer, Survey, Verdict};
use odradek_wire::ErrorCode;
use odradek_wire::private::ReadReplicaRequest;

use crate::bucket::{Bucket, RemoteError};
use crate::chain;
use crate::context::Context;

/// How long another replica may take to verify 1 MiB. A replica that takes longer is asked again after a back-off.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Carries out an inquiry.
pub(crate) async fn run(context: &Context, key: TopicIdPartition, state: &BucketState, inquiry: Inquiry) -> Verdict {
    let Some(mut answers) = other_replicas(context, key) else { return Verdict::Wait };
    let offset = inquiry.missing.offset;
    for answer in &mut answers {
        answer.offsets = ask(&*context.peers, answer.broker, key, offset).await;
    }
    let verdict = inquiry.judge(&answers);
    // The bucket comes last. The uncommitted objects of a leader that is merely restarting must not cause a
    // bucket conflict.
    let (Verdict::GiveUp, MissingReason::BelowLocalStart(end)) = (verdict, inquiry.missing.reason) else {
        return verdict;
    };
    match search_bucket(&context.bucket, key, state, offset..end).await {
        Ok(Some(found)) => {
            let image = context.replicas.image();
            // The id survives a change of the leader, but not a conflict, so an approval causes only one adoption.
            let id = BucketConflict::proposed_id(found.object_id, &image);
            let approved_id = context.settings.current_number(&image, context.replicas.id, ADOPT_STALL_ID);
            inquiry.judge_uncommitted_objects(found.covers_all, id, approved_id)
        }
        Ok(None) => Verdict::GiveUp,
        Err(error) => {
            tracing::info!(%error, "cannot search the bucket for records that a leader lacks; retrying later");
            Verdict::Wait
        }
    }
}

/// Asks the other assigned replicas from which offset on they have all records. `None` if the partition has changed.
pub(crate) async fn survey(context: &Context, key: TopicIdPartition, survey: &Survey) -> Option<Vec<ReplicaAnswer>> {
    let (mut answers, image) = (other_replicas(context, key)?, context.replicas.image());
    let partition = image.partition(key).filter(|partition| partition.partition_epoch == survey.partition_epoch)?;
    answers.retain(|answer| survey.includes(partition, answer.broker));
    // Each partition would wait for the timeout of a broker that is gone.
    for answer in answers.iter_mut().filter(|answer| image.broker(answer.broker).is_some_and(|broker| !broker.fenced)) {
        let response = context.peers.read_replica(answer.broker, offsets_request(key), ANSWER_TIMEOUT).await.ok();
        let Some(response) = response else { continue };
        if response.tiered_generation >= survey.generation.into() {
            answer.is_damaged = response.intact_start > response.log_start;
            answer.offsets = Some(response.log_start..response.log_end);
        } else if survey.has_waited
            && response.error_code == ErrorCode::ReplicaNotAvailable.code()
            && partition.lost_logs.contains(&answer.broker)
        {
            // A damaged log that cannot be opened may contain any record.
            (answer.is_damaged, answer.offsets) = (true, Some(0..Offset::MAX));
        }
    }
    Some(answers)
}

/// The offset from which the leader's volume has all records up to `end`. `None` if no leader confirms any such offset.
pub(crate) async fn ask_leader_for_start(
    context: &Context,
    key: TopicIdPartition,
    generation: u32,
    end: Offset,
) -> Option<Offset> {
    let leader = context.replicas.image().partition(key)?.leader.filter(|leader| *leader != context.replicas.id)?;
    let response = context.peers.read_replica(leader, offsets_request(key), ANSWER_TIMEOUT).await.ok()?;
    (response.tiered_generation == i64::from(generation) && response.log_end >= end).then_some(response.intact_start)
}

/// Asks only for the offsets of a log. No log contains the offset -1, so the replica reads nothing.
fn offsets_request(key: TopicIdPartition) -> ReadReplicaRequest {
    ReadReplicaRequest { topic_id: key.topic.0, partition: key.partition, offset: -1, verify_only: false }
}

/// The other assigned replicas, none of which has answered yet.
fn other_replicas(context: &Context, key: TopicIdPartition) -> Option<Vec<ReplicaAnswer>> {
    let image = context.replicas.image();
    let partition = image.partition(key)?;
    let unanswered = |broker: BrokerId| ReplicaAnswer {
        broker,
        is_electable: partition.isr.contains(&broker) && image.broker(broker).is_some_and(|broker| broker.is_active()),
        is_damaged: false,
        offsets: None,
    };
    Some(partition.replicas.iter().copied().filter(|broker| *broker != context.replicas.id).map(unanswered).collect())
}

/// The offsets of another replica's log, if that log is intact.
async fn ask(
    client: &dyn ReplicaClient,
    broker: BrokerId,
    key: TopicIdPartition,
    offset: Offset,
) -> Option<Range<Offset>> {
    let request = ReadReplicaRequest { topic_id: key.topic.0, partition: key.partition, offset, verify_only: true };
    let response = client.read_replica(broker, request, ANSWER_TIMEOUT).await.ok()?;
    (response.error_code == ErrorCode::None.code()).then_some(response.log_start..response.log_end)
}

/// Uncommitted objects with records that a leader lacks.
struct Found {
    /// The random id of the first one.
    object_id: u64,
    /// Whether the objects leave none of the missing offsets out.
    covers_all: bool,
}

/// Searches for uncommitted objects that overlap these offsets. Gaps alone do not count: an earlier leader may have
/// uploaded one and failed before its commit. An object that was given up counts as a gap.
async fn search_bucket(
    bucket: &Bucket,
    key: TopicIdPartition,
    state: &BucketState,
    offsets: Range<Offset>,
) -> Result<Option<Found>, RemoteError> {
    // Keys sort by generation and base offset, so all objects that continue or replace the chain come after its head.
    if let Some(objects) = state.objects
        && let Some(found) = search_after(bucket, key, objects.head.name, &offsets).await?
    {
        return Ok(Some(found));
    }
    // A long object of another leader may begin before the head. It does not show that a commit was lost.
    let lowest = ObjectName { generation: state.generation, ..ObjectName::default() };
    let found = search_after(bucket, key, lowest, &offsets).await?;
    Ok(found.map(|found| Found { covers_all: found.covers_all && state.objects.is_none(), ..found }))
}

async fn search_after(
    bucket: &Bucket,
    key: TopicIdPartition,
    start: ObjectName,
    offsets: &Range<Offset>,
) -> Result<Option<Found>, RemoteError> {
    let (prefix, mut after) = (partition_prefix(key), object_key(key, &start));
    let (mut reached, mut first_id) = (offsets.start, None);
    loop {
        let page = bucket.list(&prefix, Some(&after)).await?;
        if page.is_empty() {
            return Ok(first_id.map(|object_id| Found { object_id, covers_all: false }));
        }
        for listed in page {
            if let ParsedKey::Object(_, name) = parse_key(&listed.key)
                && name.base < offsets.end
                && name.end > offsets.start
            {
                if name.base <= reached {
                    reached = reached.max(name.end);
                }
                if first_id.is_none()
                    && let Some(footer) = chain::read_footer_unless_given_up(bucket, key, name, listed.size).await?
                    && footer.entry.record_bytes > 0
                {
                    first_id = Some(name.id);
                }
                if let Some(object_id) = first_id.filter(|_| reached >= offsets.end) {
                    return Ok(Some(Found { object_id, covers_all: true }));
                }
            }
            after = listed.key;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use odradek_metadata::BrokerSettings;
    use odradek_model::{BucketPhase, ClusterId, LogStart, TieredPhase, Timestamp, TopicId};
    use odradek_objects::{MemoryStore, StoreErrorKind};
    use odradek_platform::clock::Clock;
    use odradek_records::{BatchBuilder, BatchOptions};
    use odradek_tiering::{FooterState, ObjectBuilder, ObjectList};

    use super::*;

    const KEY: TopicIdPartition = TopicIdPartition { topic: TopicId::ZERO, partition: 0 };

    #[derive(Debug)]
    struct FixedClock;

    impl Clock for FixedClock {
        fn now_ms(&self) -> Timestamp {
            0
        }
    }

    /// Searches for offsets 0 to 19 of generation 2. Each object has a generation, offsets, and either a record or none.
    async fn search(store: MemoryStore, objects: &[(u32, Range<Offset>, bool)]) -> Result<Option<bool>, RemoteError> {
        let cluster = ClusterId::new("cluster").unwrap();
        let bucket = Bucket::new(Arc::new(store), &cluster, &BrokerSettings::default(), Arc::new(FixedClock));
        for (generation, Range { start: base, end }, has_records) in objects.iter().cloned() {
            let mut builder = ObjectBuilder::new(1_024, 0);
            if has_records {
                let options = BatchOptions { base_offset: base, partition_leader_epoch: 0, ..BatchOptions::default() };
                let mut batch = BatchBuilder::new(options);
                batch.append(0, None, None, &[]);
                builder.push(&batch.build()).unwrap();
            }
            let name = ObjectName { generation, base, end, id: 1, ..ObjectName::default() };
            let state = FooterState {
                topic_name: "orders".to_owned(),
                log_start: LogStart(0),
                end_epoch: -1,
                producers: Bytes::new(),
                epochs: Vec::new(),
                aborted: Vec::new(),
            };
            let (object, _) = builder.finish(KEY, name, &ObjectList::new(2), state, 0).unwrap();
            bucket.put(&object_key(KEY, &name), object).await?;
        }
        let state = BucketState {
            phase: BucketPhase::Tiered(TieredPhase::Active),
            generation: 2,
            version: 0,
            log_start: LogStart(0),
            objects: None,
        };
        Ok(search_bucket(&bucket, KEY, &state, 0..20).await?.map(|found| found.covers_all))
    }

    #[tokio::test]
    async fn objects_are_found_even_if_they_cover_only_some_missing_records() {
        for (objects, expected) in [
            ([(2, 0..10, true), (2, 10..30, true)], Some(true)),
            ([(2, 0..20, false), (2, 0..30, true)], Some(true)),
            ([(2, 0..20, false), (2, 20..30, true)], None),
            ([(2, 0..10, true), (2, 11..30, true)], Some(false)),
            ([(1, 0..10, true), (2, 10..30, true)], Some(false)),
        ] {
            assert_eq!(search(MemoryStore::new(0), &objects).await.unwrap(), expected, "{objects:?}");
        }
    }

    #[tokio::test]
    async fn a_damaged_object_fails_the_search_until_it_is_given_up() {
        let name = ObjectName { generation: 2, end: 20, id: 1, ..ObjectName::default() };
        for (text, expected) in [("another text", None), ("lost", Some(None))] {
            let store = MemoryStore::new(0);
            store.insert(&format!("cluster/{}", object_key(KEY, &name)), text.into());
            assert_eq!(search(store, &[]).await.ok(), expected, "{text}");
        }
    }

    #[tokio::test]
    async fn a_failing_store_is_not_taken_for_an_empty_one() {
        let store = MemoryStore::new(0);
        store.set_outage(Some(StoreErrorKind::InvalidConfig));
        assert!(search(store, &[]).await.is_err());
    }
}
