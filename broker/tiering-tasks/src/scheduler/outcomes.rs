// SPDX-License-Identifier: Apache-2.0
//! Applies the results of finished jobs. A result from an earlier leader epoch only releases its job's resources.
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use odradek_model::{BucketState, LeaderEpoch, ObjectEntry, ObjectName, Offset, TopicIdPartition};
use odradek_tiering::Footer;
use odradek_tiering::keys::object_key;
use odradek_tiering::upload::{MissingRecords, ReplicaAnswer, Survey, UploadLane, UploadPlace, UploadPlan, Verdict};
use tokio_util::sync::CancellationToken;

use super::{Confirmation, Leadership, Scheduler};
use crate::bucket::RemoteError;
use crate::footer_cache::footer_bytes;
use crate::sent_object::SentObject;
use crate::uploads::{self, BuildError, PutResult};

pub(super) enum Outcome {
    /// The request with proposals has ended, with or without success.
    Proposed,
    Replica(TopicIdPartition, Box<JobResult>),
}

impl Outcome {
    pub(super) fn of(key: TopicIdPartition, result: JobResult) -> Self {
        Self::Replica(key, Box::new(result))
    }
}

/// The result of a job for one replica.
pub(super) enum JobResult {
    Restored(Result<(), String>),
    Deleted {
        is_deleted: bool,
        early_bytes: u64,
    },
    ListRead {
        epoch: LeaderEpoch,
        state: Arc<BucketState>,
        offset: Offset,
        /// The entries begin at this offset. The objects between `offset` and it were given up.
        entries: Option<(Offset, Vec<ObjectEntry>)>,
    },
    /// No readable list leads to the offset.
    ListLost {
        epoch: LeaderEpoch,
        offset: Offset,
        group: ObjectEntry,
    },
    Inquired {
        epoch: LeaderEpoch,
        missing: MissingRecords,
        verdict: Verdict,
    },
    Surveyed {
        epoch: LeaderEpoch,
        survey: Survey,
        answers: Option<Vec<ReplicaAnswer>>,
    },
    BackfillAttempted,
    ObjectChecked {
        readable: Range<Offset>,
    },
    /// `None` if the job could not read its first object.
    Confirmed(Option<Confirmation>),
    Built {
        epoch: LeaderEpoch,
        plan: UploadPlan,
        place: UploadPlace,
        object: Result<(Bytes, Arc<Footer>), BuildError>,
        /// Whether the build has taken as long as a read that the store does not answer.
        has_hung: bool,
    },
    PutEnded {
        entry: ObjectEntry,
        object: Bytes,
        place: UploadPlace,
        /// `None` if the object is no longer needed.
        result: Option<PutResult>,
    },
}

impl Scheduler {
    pub(super) fn handle(&mut self, outcome: Outcome) {
        let Outcome::Replica(key, result) = outcome else {
            self.is_proposing = false;
            return;
        };
        let now = self.now();
        self.to_visit.insert(key);
        match *result {
            JobResult::Restored(result) => {
                if let Some(tracked) = self.tracked.get_mut(&key) {
                    tracked.restore_error = result.err();
                }
                // The replica may have ignored the head. If it needs none any more, its visit ends the back-off.
                self.queues.restores.finish(key, false, now);
            }
            JobResult::Deleted { is_deleted, early_bytes } => {
                if is_deleted {
                    self.context.report.lock().early_deleted_bytes += early_bytes;
                }
                self.queues.deletions.finish(key, is_deleted, now);
            }
            JobResult::ListRead { epoch, state, offset, entries } => {
                let found = self.leadership(key, epoch).zip(entries);
                let is_added = found.is_some_and(|(known, (from, entries))| {
                    known.leader.retention.mark_given_up(state.generation, offset..from);
                    known.leader.retention.add_entries(&state, from, entries)
                });
                self.queues.list_reads.finish(key, is_added, now);
            }
            JobResult::ListLost { epoch, offset, group } => {
                if let Some(known) = self.leadership(key, epoch) {
                    known.leader.retention.mark_unlisted(offset, group);
                }
                self.queues.list_reads.finish(key, false, now);
            }
            JobResult::Inquired { epoch, missing, verdict } => {
                let gives_up = self.leadership(key, epoch).is_some_and(|known| known.leader.conclude(missing, verdict));
                if gives_up {
                    self.report_gap(key, missing);
                }
                self.queues.inquiries.finish(key, gives_up, now);
            }
            JobResult::Surveyed { epoch, survey, answers } => {
                let found = self.leadership(key, epoch).zip(answers);
                let goes_on = found.is_some_and(|(known, answers)| known.leader.conclude_survey(&survey, &answers));
                self.queues.surveys.finish(key, goes_on, now);
            }
            // If the replica needs no further attempt, its visit ends the back-off.
            JobResult::BackfillAttempted => self.queues.backfills.finish(key, false, now),
            JobResult::ObjectChecked { readable } => {
                let kept = self.tracked.get_mut(&key).and_then(|tracked| tracked.last_copies.as_mut());
                if let Some(kept) = kept.filter(|kept| readable.contains(&kept.start)) {
                    kept.start = readable.end;
                }
                self.queues.object_checks.finish(key, !readable.is_empty(), now);
            }
            JobResult::Confirmed(confirmation) => {
                if let Some(tracked) = self.tracked.get_mut(&key) {
                    tracked.confirmation = confirmation.or(tracked.confirmation);
                    tracked.confirmed_end = tracked.confirmed_end.max(confirmation.map_or(0, |new| new.end));
                }
                self.queues.confirmations.finish(key, confirmation.is_some(), now);
            }
            JobResult::Built { epoch, plan, place, object, has_hung } => {
                let is_leader = self.leadership(key, epoch).is_some();
                self.failed_uploads.set_hanging(key, has_hung && is_leader);
                let built_in = (place.lane, place.bytes);
                self.places.release(place);
                let is_accepted = match object {
                    Ok((bytes, footer)) => self.start_put(key, &plan, bytes, footer, built_in),
                    Err(error) => {
                        self.note_failed_build(key, epoch, error);
                        false
                    }
                };
                self.queues.builds.finish(key, is_accepted, now);
            }
            JobResult::PutEnded { entry, object, place, result } => {
                match result {
                    Some(PutResult::Stored { is_quick }) => {
                        if is_quick {
                            self.places.note_quick_put(&place);
                        }
                        self.note_stored(key, &entry.name);
                    }
                    Some(PutResult::Failed { error, is_timeout }) => {
                        if is_timeout {
                            self.places.note_timeout(&place);
                        }
                        self.note_failed_put(key, SentObject::new(entry, &object), &error);
                    }
                    None => {}
                }
                self.places.release(place);
            }
        }
    }

    fn leadership(&mut self, key: TopicIdPartition, epoch: LeaderEpoch) -> Option<&mut Leadership> {
        self.tracked.get_mut(&key)?.leadership.as_deref_mut().filter(|known| known.leader.epoch() == epoch)
    }

    fn report_gap(&self, key: TopicIdPartition, missing: MissingRecords) {
        self.context.report.lock().gaps_total += 1;
        if let Some(replica) = self.context.replicas.replica(key) {
            tracing::error!(
                topic = %replica.topic, partition = replica.index, reason = %missing,
                "no replica can supply records for the bucket; uploads continue without them"
            );
        }
    }

    fn note_failed_build(&mut self, key: TopicIdPartition, epoch: LeaderEpoch, error: BuildError) {
        let Some(leadership) = self.leadership(key, epoch) else { return };
        match error {
            BuildError::Transient(error) => {
                tracing::debug!(?key, %error, "cannot build an object; retrying");
                self.explain_failed_upload(key, &error);
            }
            BuildError::PreviousLost(error) => {
                tracing::warn!(%error, "cannot read back an uncommitted object; uploading its records again");
                leadership.leader.drop_uploads();
            }
            BuildError::BackupLost { generation } => leadership.leader.replace_backup(generation),
            BuildError::ChainVanished => leadership.has_chain_vanished = true,
            BuildError::Blocked(error) => leadership.build_error = Some(error),
        }
    }

    /// Stores a built object if it still continues the chain. Returns whether it does.
    fn start_put(
        &mut self,
        key: TopicIdPartition,
        plan: &UploadPlan,
        object: Bytes,
        footer: Arc<Footer>,
        (lane, build_bytes): (UploadLane, usize),
    ) -> bool {
        let (now, entry, name) = (self.now(), footer.entry, footer.entry.name);
        // The buffer keeps the capacity with which the build began.
        let reserved_bytes =
            object.len().max(build_bytes.min(self.rules.object_bytes as usize)) + footer_bytes(&footer);
        let Some(leadership) = self.leadership(key, name.leader_epoch) else { return false };
        leadership.build_error = None;
        leadership.has_chain_vanished = false;
        if !leadership.leader.add_object(plan, footer.entry, footer.state.end_epoch, now) {
            return false;
        }
        let unneeded = CancellationToken::new();
        leadership.puts.push((footer, unneeded.clone().drop_guard()));
        let place = self.places.take(lane, reserved_bytes);
        self.throttle.record(object.len(), now);
        let (context, object_key) = (Arc::clone(&self.context), object_key(key, &name));
        self.start(async move {
            let result = tokio::select! {
                biased;
                () = unneeded.cancelled() => None,
                result = uploads::store(&context, &object_key, &object) => Some(result),
            };
            Outcome::of(key, JobResult::PutEnded { entry, object, place, result })
        });
        true
    }

    fn note_stored(&mut self, key: TopicIdPartition, name: &ObjectName) {
        let Some(Leadership { leader, puts, .. }) = self.leadership(key, name.leader_epoch) else { return };
        let Some(index) = puts.iter().position(|(footer, _)| footer.entry.name == *name) else { return };
        let (footer, _) = puts.remove(index);
        leader.mark_stored(name);
        // The two chains of a renewal share the partition's entry, so a build that follows the other chain reads its footer.
        let is_last = leader.uncommitted().rfind(|other| other.generation == name.generation) == Some(name);
        if is_last {
            self.footers.insert(key, footer);
        }
        self.failed_uploads.note_stored(key, name);
    }

    /// Drops the object and those that continue it. The visit that follows cancels their PUTs.
    fn note_failed_put(&mut self, key: TopicIdPartition, object: SentObject, error: &RemoteError) {
        let (now, name) = (self.now(), object.entry.name);
        let Some(Leadership { leader, .. }) = self.leadership(key, name.leader_epoch) else { return };
        if !leader.uncommitted().any(|uncommitted| *uncommitted == name) {
            return;
        }
        leader.drop_uploads_from(&name);
        if self.failed_uploads.insert(key, object, now) {
            tracing::warn!(%error, "upload failed; the records stay on the volume until a retry succeeds");
        }
        self.explain_failed_upload(key, error);
    }
}
