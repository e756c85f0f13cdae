// SPDX-License-Identifier: Apache-2.0
//! The task that deletes the directories of replicas that moved away without a recent comparison with their leader.
//!
//! [`MovedReplica`] decides when a directory may be deleted, and this file sends the necessary requests to the leaders.
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use odradek_log::LeaderEpochs;
use odradek_metadata::Image;
use odradek_model::BrokerId;
use odradek_platform::threads::on_blocking_thread;
use odradek_wire::private::ReadReplicaRequest;
use tokio::time::Instant;

use crate::folder::{MovedReplica, MovedStep};
use crate::repair_source::{LocalLog, SecureError, SecureRequest};
use crate::replicas::Replicas;
use crate::replication::Replication;

/// How often the task checks for new directories.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after the first round of questions. It doubles after each round.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
/// The longest pause. The election or the repair of a leader can make a directory dispensable at any later time.
const MAX_PAUSE: Duration = Duration::from_mins(10);
/// The round after which the remaining directories are logged, about half a minute after the last one was found. Until then a leader may just
/// be starting.
const ROUND_OF_WARNING: u32 = 6;

/// Runs until it is dropped.
pub(crate) async fn run(replicas: Arc<Replicas>, replication: Arc<Replication>) {
    let mut pending = Vec::new();
    let (mut round, mut pause, mut due) = (0, FIRST_PAUSE, Instant::now());
    loop {
        for (name, proven_in) in replicas.folder.take_moved() {
            let folder = Arc::clone(&replicas.folder);
            match on_blocking_thread(move || folder.read_moved_replica(&name, proven_in)).await {
                Ok(moved) => pending.extend(moved),
                Err(error) => {
                    tracing::warn!(%error, "cannot read the directory of a moved replica; the next start retries");
                }
            }
            (round, pause, due) = (0, FIRST_PAUSE, Instant::now());
        }
        if pending.is_empty() || Instant::now() < due {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        }
        let (mut silent, mut has_store_failed) = (BTreeSet::new(), false);
        for moved in std::mem::take(&mut pending) {
            // Securing comes first, since the proof from the bucket may need the records that it uploads.
            let image = replicas.image();
            let is_in_bucket = Box::pin(is_secured(&moved, &image, &replicas, &mut has_store_failed)).await;
            replicas.folder.note_secured(&moved.name, is_in_bucket);
            let is_covered = is_in_bucket
                && (is_dispensable(&moved, &image, &replicas, &replication, &mut silent).await
                    || is_uploaded(&moved, &replicas, &mut has_store_failed).await);
            if !(is_covered && delete(&moved, &replicas).await) {
                pending.push(moved);
            }
        }
        // A request that always fails must not keep the later directories from being checked.
        let rotation = usize::from(has_store_failed).min(pending.len());
        pending.rotate_left(rotation);
        for moved in pending.iter().filter(|_| round == ROUND_OF_WARNING) {
            tracing::warn!(
                directory = moved.name,
                "keeping the directory of a replica that has moved away, because the partition's leader or the bucket has not \
                 shown that it has these records"
            );
        }
        due = Instant::now() + pause;
        (round, pause) = (round + 1, (2 * pause).min(MAX_PAUSE));
    }
}

/// Whether the bucket contains all uploaded records of the directory. The log is opened only if some have to be uploaded again.
async fn is_secured(moved: &MovedReplica, image: &Image, replicas: &Replicas, has_store_failed: &mut bool) -> bool {
    let Some(request) = moved.secure_request(image) else { return true };
    if *has_store_failed {
        return false;
    }
    let mut result = replicas.uploaded.secure(request.clone()).await;
    if matches!(result, Err(SecureError::LastCopy(_))) {
        let (folder, opened, now_ms) = (Arc::clone(&replicas.folder), moved.clone(), replicas.clock.now_ms());
        let log = match on_blocking_thread(move || folder.open_moved_log(&opened, now_ms).map(|log| log.map(Box::new)))
            .await
        {
            Ok(Some(log)) => log,
            Ok(None) => return true,
            Err(error) => {
                tracing::warn!(directory = moved.name, %error, "cannot open the log of a moved replica; retrying later");
                return false;
            }
        };
        let (epochs, end) = (LeaderEpochs::new(log.epochs().to_vec()), log.log_end_offset());
        let (offsets, local) = (log.local_start().0..end, LocalLog { reader: log.reader(), epochs, end });
        result = replicas.uploaded.secure(SecureRequest { offsets, log: Some(local), ..request }).await;
        on_blocking_thread(move || drop(log)).await;
    }
    *has_store_failed = matches!(result, Err(SecureError::Unavailable(_)));
    result.is_ok()
}

/// `silent` collects the leaders that did not respond in this round, so that each of them costs only one timeout.
async fn is_dispensable(
    moved: &MovedReplica,
    image: &Image,
    replicas: &Replicas,
    replication: &Replication,
    silent: &mut BTreeSet<BrokerId>,
) -> bool {
    let key = moved.key;
    let step = moved.next_step(image);
    let response = match step {
        MovedStep::Delete => return true,
        // The replica has moved back.
        MovedStep::Ask(leader, offset) if leader == replicas.id => match replicas.replica(key) {
            Some(replica) => Some(on_blocking_thread(move || replica.answer_read(offset, false)).await),
            None => None,
        },
        MovedStep::Ask(leader, offset) if !silent.contains(&leader) => {
            let request =
                ReadReplicaRequest { topic_id: key.topic.0, partition: key.partition, offset, verify_only: false };
            let response = replication.read_replica(leader, request).await.ok();
            silent.extend(response.is_none().then_some(leader));
            response
        }
        MovedStep::Ask(..) | MovedStep::Wait => None,
    };
    response.is_some_and(|response| moved.is_covered_by(&response))
}

/// Whether the bucket contains the directory's last batch, which the leader may have deleted from its volume. A store that
/// has failed is not asked again in this round.
async fn is_uploaded(moved: &MovedReplica, replicas: &Replicas, has_store_failed: &mut bool) -> bool {
    let image = replicas.image();
    match moved.next_step(&image) {
        MovedStep::Ask(_, offset) if !*has_store_failed => {
            let read = replicas.uploaded.read(&image, moved.key, offset).await;
            *has_store_failed = read.is_err();
            read.is_ok_and(|batches| moved.is_covered_by_upload(&batches))
        }
        MovedStep::Ask(..) | MovedStep::Delete | MovedStep::Wait => false,
    }
}

/// Returns whether the directory is gone.
async fn delete(moved: &MovedReplica, replicas: &Replicas) -> bool {
    let (folder, doomed) = (Arc::clone(&replicas.folder), moved.clone());
    let deleted = on_blocking_thread(move || folder.delete_moved_replica(&doomed)).await;
    match &deleted {
        Ok(()) => tracing::info!(
            directory = moved.name,
            "deleted the directory of a replica that has moved away or was copied again"
        ),
        Err(error) => tracing::warn!(%error, "cannot delete the directory of a moved replica; retrying later"),
    }
    deleted.is_ok()
}
