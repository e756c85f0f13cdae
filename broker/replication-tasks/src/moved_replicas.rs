// SPDX-License-Identifier: Apache-2.0
//! The task that deletes the directories of replicas that moved away without a recent comparison with their leader.
//!
//! [`MovedReplica`] decides when a directory may be deleted, and this file sends the necessary requests to the leaders.
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odradek_log::LeaderEpochs;
use odradek_metadata::Image;
use odradek_model::{BrokerId, Offset, TopicId};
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

/// A directory that has not been deleted yet.
struct Kept {
    moved: MovedReplica,
    /// When a request to the store last failed for it.
    failed_at: Option<Instant>,
    /// The generation whose objects were found to contain its records, and the end of these records. Later rounds check only what
    /// was uploaded since, so a directory that is kept for another reason is not downloaded again.
    secured: Option<(u32, Offset)>,
}

/// The topics for which a request to the store has failed in this round, with the errors. Their other directories wait for the
/// next round, so that each topic costs only one timeout.
#[derive(Default)]
struct FailedTopics(BTreeMap<TopicId, String>);

impl FailedTopics {
    fn check(&self, kept: &Kept) -> Result<(), String> {
        self.0.get(&kept.moved.key.topic).cloned().map_or(Ok(()), Err)
    }

    fn insert(&mut self, kept: &mut Kept, error: String) {
        kept.failed_at = Some(Instant::now());
        self.0.insert(kept.moved.key.topic, error);
    }
}

/// Runs until it is dropped.
pub(crate) async fn run(replicas: Arc<Replicas>, replication: Arc<Replication>) {
    let mut pending = Vec::new();
    let (mut round, mut pause, mut due) = (0, FIRST_PAUSE, Instant::now());
    loop {
        for (name, proven_in) in replicas.folder.take_moved() {
            let folder = Arc::clone(&replicas.folder);
            match on_blocking_thread(move || folder.read_moved_replica(&name, proven_in)).await {
                Ok(moved) => pending.extend(moved.map(|moved| Kept { moved, failed_at: None, secured: None })),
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
        let (mut silent, mut failed) = (BTreeSet::new(), FailedTopics::default());
        for mut kept in std::mem::take(&mut pending) {
            // Securing comes first, since the proof from the bucket may need the records that it uploads.
            let (image, was_secured) = (replicas.image(), kept.secured.is_some());
            let mut is_covered = is_secured(&mut kept, &image, &replicas, &mut failed).await
                && (is_dispensable(&kept.moved, &image, &replicas, &replication, &mut silent).await
                    || is_uploaded(&mut kept, &replicas, &mut failed).await);
            if is_covered && was_secured {
                // An object may have been lost since the earlier round.
                kept.secured = None;
                is_covered = is_secured(&mut kept, &image, &replicas, &mut failed).await;
            }
            if !(is_covered && delete(&kept.moved, &replicas).await) {
                pending.push(kept);
            }
        }
        // A request that always fails must not keep the other directories of its topic from being checked.
        pending.sort_by_key(|kept| kept.failed_at);
        for Kept { moved, .. } in pending.iter().filter(|_| round == ROUND_OF_WARNING) {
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

/// Whether the bucket contains all uploaded records of the directory. Also notes the result for the broker's status.
async fn is_secured(kept: &mut Kept, image: &Image, replicas: &Replicas, failed: &mut FailedTopics) -> bool {
    let result = Box::pin(secure(kept, image, replicas, failed)).await;
    let is_secured = result.is_ok();
    replicas.folder.note_secured(&kept.moved.name, result);
    is_secured
}

/// Opens the log only if some of its records have to be uploaded again.
async fn secure(kept: &mut Kept, image: &Image, replicas: &Replicas, failed: &mut FailedTopics) -> Result<(), String> {
    let Some(mut request) = kept.moved.secure_request(image) else { return Ok(()) };
    let (generation, uploaded_end) = (request.state.generation, request.offsets.end.min(request.state.tiered_end()));
    if let Some((_, secured_end)) = kept.secured.filter(|(known, _)| *known == generation) {
        if secured_end >= uploaded_end {
            return Ok(());
        }
        request.offsets.start = request.offsets.start.max(secured_end);
    }
    failed.check(kept)?;
    let mut result = replicas.uploaded.secure(request.clone()).await;
    if let Err(last_copy @ SecureError::LastCopy(_)) = &result {
        let (folder, opened, now_ms) = (Arc::clone(&replicas.folder), kept.moved.clone(), replicas.clock.now_ms());
        let log = match on_blocking_thread(move || folder.open_moved_log(&opened, now_ms).map(|log| log.map(Box::new)))
            .await
        {
            Ok(Some(log)) => log,
            Ok(None) => return Ok(()),
            Err(error) => {
                let directory = &kept.moved.name;
                tracing::warn!(directory, %error, "cannot open the log of a moved replica; retrying later");
                return Err(format!("{last_copy}; the log cannot be opened: {error}"));
            }
        };
        let (epochs, end) = (LeaderEpochs::new(log.epochs().to_vec()), log.log_end_offset());
        let (offsets, local) = (log.local_start().0..end, LocalLog { reader: log.reader(), epochs, end });
        result = replicas.uploaded.secure(SecureRequest { offsets, log: Some(local), ..request }).await;
        on_blocking_thread(move || drop(log)).await;
    }
    match &result {
        Ok(()) => kept.secured = Some((generation, uploaded_end)),
        Err(error @ SecureError::Unavailable(_)) => failed.insert(kept, error.to_string()),
        Err(SecureError::LastCopy(_)) => {}
    }
    result.map_err(|error| error.to_string())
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

/// Whether the bucket contains the directory's last batch, which the leader may have deleted from its volume.
async fn is_uploaded(kept: &mut Kept, replicas: &Replicas, failed: &mut FailedTopics) -> bool {
    let image = replicas.image();
    let (MovedStep::Ask(_, offset), Ok(())) = (kept.moved.next_step(&image), failed.check(kept)) else { return false };
    match replicas.uploaded.read(&image, kept.moved.key, offset).await {
        Ok(batches) => kept.moved.is_covered_by_upload(&batches),
        Err(error) => {
            // The object may be lost, and then the next round has to upload its records again.
            kept.secured = None;
            failed.insert(kept, error);
            false
        }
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
