// SPDX-License-Identifier: Apache-2.0
//! Writes dead letters (KIP-1191): reads the failed records from the log or from tiered storage, and appends a dead letter
//! for each on the broker that leads the dead letter partition.
//!
//! Each dead letter is written at least once.
mod attempt;
mod batch;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_model::{ShareGroupConfig, StoredCompression, TopicIdPartition};
use odradek_partition::Acks;
use odradek_platform::threads::on_blocking_thread;
use odradek_records::{MAX_DECOMPRESSED_BYTES, ProduceRules, validate_produced};
use odradek_replication_tasks::AppendFailure;
use odradek_share::{Letter, LetterProgress};
use odradek_share_state::{Payer, ShareKey};
use odradek_wire::messages::ProduceRequest;
use odradek_wire::{ErrorCode, Message};
use tokio::time::{Instant, timeout};

use self::attempt::LetterAttempt;
use self::batch::{Obstacle, Origin};
use crate::error_table::{append_code, produce_code, produce_outcome_code};
use crate::queues::letter_target::LetterTarget;
use crate::queues::{MAX_LETTER_BYTES, Queues, client, letter_author};

/// The longest wait for a turn, in which about 15 other groups can each write a letter of the largest size. The next
/// attempt takes over the place in the order.
const TURN_TIMEOUT: Duration = Duration::from_mins(1);
/// How soon a waiting attempt ends after a reset. Repeated resets would otherwise pile up attempts for the same letters.
const UNLOAD_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Writes one batch with the first of these ascending letters. Returns how far it has got, or `None` if all
/// the letters have to wait. `current_payer` returns `None` once the share partition is unloaded.
pub(super) async fn write(
    queues: &Arc<Queues>,
    key: &ShareKey,
    letters: Vec<Letter>,
    current_payer: impl Fn() -> Option<Payer>,
) -> Result<Option<LetterProgress>, String> {
    let written = write_batch(queues, key, letters, current_payer).await;
    written.inspect_err(|_| _ = queues.metrics.share.dead_letter_failures.inc())
}

async fn write_batch(
    queues: &Arc<Queues>,
    key: &ShareKey,
    letters: Vec<Letter>,
    current_payer: impl Fn() -> Option<Payer>,
) -> Result<Option<LetterProgress>, String> {
    let Some(payer) = current_payer() else { return Ok(None) };
    let replica = queues.replicas.replica(key.partition).ok_or("the partition has moved")?;
    let image = queues.replicas.image();
    let config = ShareGroupConfig::new(image.group_settings(&key.group), &queues.settings.configured);
    // A job of the dead letter topic itself is where it belongs. Its letter would come back to the group for ever.
    let Some(name) = config.dead_letter_topic.filter(|name| name != replica.topic.as_str()) else {
        return Ok(letters.last().map(|letter| LetterProgress { postponed_below: 0, done_below: letter.last + 1 }));
    };
    letter_author::check(&image, &queues.settings, &key.group, replica.topic.as_str(), &name)?;
    let target = LetterTarget::find(&image, &queues.settings, &name, key.partition.partition)?;
    let origin = Origin {
        replica,
        reader: queues.reader.clone().for_account(payer.account.clone()),
        group: Arc::clone(&key.group),
        copies: config.copy_record,
        is_replicated: image.partition(key.partition).is_some_and(|one| one.replicas.len() > 1),
        needs_keys: target.is_compacted,
        now_ms: queues.replicas.clock.now_ms(),
    };
    // An attempt can wait for a minute, and must not keep old metadata in memory.
    drop(image);
    let attempt = Arc::new(LetterAttempt { queues: Arc::clone(queues), origin, letters, target, payer });
    let mut building = pin!(Arc::clone(&attempt).run());
    let deadline = Instant::now() + TURN_TIMEOUT;
    let (mut built, _memory) = loop {
        match timeout(UNLOAD_CHECK_INTERVAL, &mut building).await {
            Ok(Ok(built)) => break built,
            Ok(Err(Obstacle::Failed(error))) => return Err(error),
            Ok(Err(Obstacle::Postponed | Obstacle::TooLarge)) => return Ok(None),
            Err(_) if current_payer().is_none() => return Ok(None),
            Err(_) if Instant::now() >= deadline => return Err("the jobs were not read in time".to_owned()),
            Err(_) => {}
        }
    };
    if let Some(batch) = built.batch.take() {
        let target = &attempt.target;
        if let Err(code) = client::append_dead_letters(queues, target.partition, batch).await {
            queues.letter_limits.record_failure(target, built.work_bytes(), queues.replicas.clock.monotonic());
            return Err(format!("cannot append to {name}-{}: {code}", target.partition.partition));
        }
        queues.metrics.share.dead_letters.inc_by(built.count as u64);
    }
    Ok(Some(built.progress))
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
        max_decompressed_message_bytes: u32::MAX,
        segment_bytes: MAX_LETTER_BYTES as u32,
        decompressed_bytes_max: MAX_DECOMPRESSED_BYTES,
        timestamp_before_max_ms: i64::MAX,
        timestamp_after_max_ms: i64::MAX,
        ..replica.produce_rules(&replica.settings(), ProduceRequest::MAX_VERSION)
    };
    let now_ms = queues.replicas.clock.now_ms();
    let turn = queues.letter_limits.validations.acquire(&partition.topic).await;
    let this = Arc::clone(queues);
    let validate = move || {
        let _turn = turn;
        (validate_produced(&batch, &rules, now_ms, &mut 0), this.appended_letters.fingerprint(&batch))
    };
    let (batch, fingerprint) = on_blocking_thread(validate).await;
    if queues.appended_letters.contains(partition, fingerprint) {
        return Ok(());
    }
    let batch = batch.map_err(|error| produce_code(&error))?;
    let bytes = batch.size_bytes();
    let mut pending = replica.append(batch, Acks::All, now_ms).map_err(|error| append_code(&error))?;
    replica.count_write(bytes);
    pending.result().await.map(drop).map_err(|failure| match failure {
        AppendFailure::Refused(error) => produce_code(&error),
        AppendFailure::Partition(error) => append_code(&error),
        AppendFailure::NotCommitted(outcome) => produce_outcome_code(outcome),
    })?;
    queues.appended_letters.insert(partition, fingerprint, queues.replicas.clock.monotonic());
    Ok(())
}
