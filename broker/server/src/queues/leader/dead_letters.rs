// SPDX-License-Identifier: Apache-2.0
//! Writes dead letters (KIP-1191): reads the failed records from this broker's log, and appends a dead letter for each
//! on the broker that leads the dead letter partition.
//!
//! Each dead letter is written at least once.
mod batch;

use std::sync::Arc;

use bytes::Bytes;
use odradek_model::{Offset, ShareGroupConfig, StoredCompression, TopicIdPartition};
use odradek_partition::Acks;
use odradek_records::{MAX_DECOMPRESSED_BYTES, ProduceRules, validate_produced};
use odradek_replication_tasks::AppendFailure;
use odradek_share::Letter;
use odradek_share_state::ShareKey;
use odradek_wire::messages::ProduceRequest;
use odradek_wire::{ErrorCode, Message};
use tokio::time::timeout;

use self::batch::Origin;
use crate::error_table::{append_code, produce_code, produce_outcome_code};
use crate::queues::client::{self, TIMEOUT};
use crate::queues::letter_target::LetterTarget;
use crate::queues::{MAX_LETTER_BYTES, Queues};

/// Writes one batch with the first of these ascending letters. Returns the offset below which all are done.
pub(super) async fn write(queues: &Arc<Queues>, key: &ShareKey, letters: &[Letter]) -> Result<Offset, String> {
    write_batch(queues, key, letters).await.inspect_err(|_| _ = queues.metrics.share.dead_letter_failures.inc())
}

async fn write_batch(queues: &Arc<Queues>, key: &ShareKey, letters: &[Letter]) -> Result<Offset, String> {
    let replica = queues.replicas.replica(key.partition).ok_or("the partition has moved")?;
    let config = ShareGroupConfig::new(queues.replicas.image().group_settings(&key.group), &queues.settings.configured);
    // A job of the dead letter topic itself is where it belongs. Its letter would come back to the group for ever.
    let Some(name) = config.dead_letter_topic.filter(|name| name != replica.topic.as_str()) else {
        return Ok(letters.last().map_or(0, |letter| letter.last + 1));
    };
    let target = LetterTarget::find(&queues.replicas.image(), &queues.settings, &name, key.partition.partition)?;
    let origin = Origin {
        replica,
        group: Arc::clone(&key.group),
        copies: config.copy_record,
        needs_keys: target.is_compacted,
        now_ms: queues.replicas.clock.now_ms(),
    };
    let (letters, owned) = (letters.to_vec(), Arc::clone(queues));
    let built = timeout(TIMEOUT, queues.reads.run(move || origin.build(&letters, &owned.batches))).await;
    let built = built.or(Err("the jobs were not read in time"))??;
    if let Some(batch) = built.batch {
        let memory = queues.letter_bytes.try_acquire_many(batch.len() as u32);
        let _memory = memory.or(Err("too many dead letters wait for their partitions"))?;
        let appended = client::append_dead_letters(queues, target.partition, batch).await;
        appended.map_err(|code| format!("cannot append to {}: {code}", target.topic.name))?;
        queues.metrics.share.dead_letters.inc_by(built.count as u64);
    }
    Ok(built.done_below)
}

/// Appends letters to a partition that this broker leads, with acks=all. The caller needs a deadline.
pub(crate) async fn append_dead_letters(
    queues: &Arc<Queues>,
    partition: TopicIdPartition,
    batch: Bytes,
) -> Result<(), ErrorCode> {
    let replica = queues.replicas.replica(partition).ok_or(ErrorCode::NotLeaderOrFollower)?;
    // The cluster has accepted the jobs, so limits that are meant for producers must not keep their letters out.
    let rules = ProduceRules {
        compression: StoredCompression::Producer,
        max_message_bytes: MAX_LETTER_BYTES as u32,
        segment_bytes: MAX_LETTER_BYTES as u32,
        decompressed_bytes_max: MAX_DECOMPRESSED_BYTES,
        timestamp_before_max_ms: i64::MAX,
        timestamp_after_max_ms: i64::MAX,
        ..replica.produce_rules(&replica.settings(), ProduceRequest::MAX_VERSION)
    };
    let now_ms = queues.replicas.clock.now_ms();
    let batch = queues.reads.run(move || validate_produced(&batch, &rules, now_ms, &mut 0)).await;
    let pending = replica.append(batch.map_err(|error| produce_code(&error))?, Acks::All, now_ms);
    let mut pending = pending.map_err(|error| append_code(&error))?;
    pending.result().await.map(drop).map_err(|failure| match failure {
        AppendFailure::Refused(error) => produce_code(&error),
        AppendFailure::Partition(error) => append_code(&error),
        AppendFailure::NotCommitted(outcome) => produce_outcome_code(outcome),
    })
}
