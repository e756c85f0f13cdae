// SPDX-License-Identifier: Apache-2.0
//! The part of a walk that handles an unreadable object, or offsets to which no readable list leads.
//!
//! Readers of a tiered partition try a [fallback] at each such offset, so the walk copies all fallbacks, even those
//! behind a hole. If the object 100-200 is lost and a substitute contains 150-200, only the offsets 100 to 149 count as lost.
use std::ops::Range;

use bytes::Bytes;
use odradek_model::{BucketState, ObjectEntry, ObjectName, Offset, TopicIdPartition};
use odradek_tiering::keys::{ParsedKey, object_key, partition_prefix, substitute_prefix};
use odradek_tiering::substitute::SUBSTITUTE_EPOCH;

use super::{Checked, PartitionChain, Walk};
use crate::bucket::{Bucket, RemoteError};
use crate::chain::{self, GIVEN_UP_TEXT, UnusableList};
use crate::fallback::{self, Found, TRUSTED_TEXT};
use crate::key_range::KeyRange;

/// The target stores this text for a damaged object that substitutes replace, because its key links the objects before and after it.
const REPLACED_TEXT: &str = "replaced";
/// A search for fallbacks looks at this number of objects and of substitutes, which is one page of a listing each.
const MAX_LISTED_KEYS: usize = 1000;
/// The size of one read of blocks that are only checked. A larger block is read alone.
const READ_BYTES: usize = 256 << 10;

/// The offsets for which a walk has found no fallback.
struct Uncovered {
    holes: Vec<Range<Offset>>,
    /// How a person can approve the first object that only lacks a proof.
    advice: Option<String>,
}

impl Walk<'_> {
    /// Handles an offset to which no readable list leads. The result ends above that offset.
    pub(super) async fn visit_unlisted(
        &self,
        partition: &PartitionChain,
        offset: Offset,
        unusable: UnusableList,
    ) -> Result<Checked, RemoteError> {
        let (source, UnusableList { owner, error, .. }) = (self.source, unusable);
        let name = source.with_retries(|| chain::rewind_over_given_up(source, partition.key, owner, offset)).await?;
        if name.end <= offset {
            return Err(error);
        }
        if name.base <= offset {
            return self.visit_unreadable(partition, name, offset, error).await;
        }
        let (key, Uncovered { holes, advice }) =
            (partition.key, self.copy_fallbacks(partition, offset..name.base).await?);
        let advice = advice.map_or_default(|sentence| format!(". {sentence}"));
        let defect = format!("no readable list leads to these offsets, since {error}{advice}");
        for hole in holes {
            // The names of the lost objects are unknown, so a single object stands for each hole in the target. If the last one is
            // the owner's predecessor, retention can pass its offsets. A restore of the target arrives at the same names.
            let id = if name.previous == 0 { name.id } else { name.previous };
            let unknown = ObjectName { base: hole.start, end: hole.end, id, previous: 0, ..name };
            if !self.carry_over_if_given_up(partition, unknown, true).await? {
                self.add_missing(key, unknown);
                self.lose_offsets(partition, unknown, &[hole], &defect).await?;
            }
        }
        Ok(if partition.state.phase.is_backup() {
            Checked::Unlisted(name.base, defect)
        } else {
            Checked::Passed(name.base)
        })
    }

    /// Handles the offsets of an unreadable object from `from` on.
    pub(super) async fn visit_unreadable(
        &self,
        partition: &PartitionChain,
        name: ObjectName,
        from: Offset,
        error: RemoteError,
    ) -> Result<Checked, RemoteError> {
        if matches!(error, RemoteError::Unavailable(_)) {
            return Err(error);
        }
        let holes = self.copy_fallbacks(partition, from.max(partition.state.log_start.0)..name.end).await?.holes;
        let (defect, is_missing) = (error.to_string(), matches!(error, RemoteError::Missing { .. }));
        if self.carry_over_if_given_up(partition, name, !holes.is_empty()).await? {
            return Ok(Checked::Passed(name.end));
        }
        if !holes.is_empty() {
            if is_missing {
                self.add_missing(partition.key, name);
            }
            self.lose_offsets(partition, name, &holes, &defect).await?;
        } else if !is_missing {
            self.store_text(partition.key, name, REPLACED_TEXT).await?;
        }
        Ok(if partition.state.phase.is_backup() {
            Checked::Broken(name.end, defect)
        } else {
            Checked::Passed(name.end)
        })
    }

    /// Handles a tiered object of which the walk has read only the footer. Its substitutes or inputs may be there because a block is
    /// damaged, and the target then needs them too.
    pub(super) async fn copy_fallbacks_if_damaged(
        &self,
        partition: &PartitionChain,
        ObjectEntry { name, size, .. }: ObjectEntry,
    ) -> Result<(), RemoteError> {
        let (source, key) = (self.source, partition.key);
        let verify = || Box::pin(chain::verify_blocks(source, key, (name, size), name.base..name.end, READ_BYTES));
        if chain::if_readable(source.with_retries(verify).await)?.is_none() {
            self.copy_fallbacks(partition, name.base.max(partition.state.log_start.0)..name.end).await?;
        }
        Ok(())
    }

    /// Checks and copies the fallbacks for these offsets, and returns the ranges that have none. A backup has no fallbacks.
    ///
    /// An intact object is copied even if a substitute covers it, because its list may be the only proof for earlier objects.
    async fn copy_fallbacks(
        &self,
        partition: &PartitionChain,
        offsets: Range<Offset>,
    ) -> Result<Uncovered, RemoteError> {
        let (source, key, state) = (self.source, partition.key, &*partition.state);
        let (mut next, mut copied_end, mut last_copied, mut holes) = (offsets.start, offsets.start, None, Vec::new());
        let mut advice = None;
        while next < offsets.end && state.phase.is_tiered() {
            let mut found = source.with_retries(|| Box::pin(fallback::find_object(source, key, state, next))).await?;
            let mut next_base = None;
            if found.is_none() {
                match source.with_retries(|| Box::pin(fallback::search(source, key, state, next))).await? {
                    Found::Fallback(entry) => found = Some(entry),
                    Found::Unproven(sentence) => advice = advice.or(Some(sentence)),
                    Found::Nothing => {}
                }
                let names = list_names(source, partition, next + 1..offsets.end).await?;
                next_base = names.iter().map(|name| name.base).filter(|base| *base > next).min();
            }
            if let Some(entry) = found
                && found != last_copied
                // Beyond this offset, the target has other outcomes of transactions, or other records.
                && partition.cut.is_none_or(|cut| entry.name.end <= cut.stable)
                && chain::if_readable(Box::pin(self.check_and_copy(partition, &entry)).await)?.is_some()
            {
                self.count_object(&entry);
                holes.extend((copied_end < next).then_some(copied_end..next));
                (copied_end, last_copied) = (copied_end.max(entry.name.end), found);
            }
            next = found.map(|entry| entry.name.end).into_iter().chain(next_base).min().unwrap_or(offsets.end);
        }
        holes.extend((copied_end < offsets.end).then_some(copied_end..offsets.end));
        Ok(Uncovered { holes, advice })
    }

    /// Returns whether an administrator of the source has given this tiered object up, and does the same in the target.
    async fn carry_over_if_given_up(
        &self,
        partition: &PartitionChain,
        name: ObjectName,
        has_holes: bool,
    ) -> Result<bool, RemoteError> {
        let (source, key) = (self.source, partition.key);
        if partition.state.phase.is_backup() || !source.with_retries(|| chain::is_given_up(source, key, &name)).await? {
            return Ok(false);
        }
        self.outcome.lock().given_up += u64::from(has_holes);
        self.store_text(key, name, GIVEN_UP_TEXT).await.map(|()| true)
    }

    /// Reports the holes in a tiered object, and gives it up in the target if losses are accepted. The losses of a backup are known
    /// only at its end.
    async fn lose_offsets(
        &self,
        partition: &PartitionChain,
        name: ObjectName,
        holes: &[Range<Offset>],
        defect: &str,
    ) -> Result<(), RemoteError> {
        if partition.state.phase.is_backup() {
            return Ok(());
        }
        for hole in holes {
            self.add_loss(partition, hole.clone(), defect.to_owned());
        }
        if self.target.is_some_and(|target| target.accepts_loss) {
            self.store_text(partition.key, name, GIVEN_UP_TEXT).await?;
        }
        Ok(())
    }

    /// Stores the approval for each hole in the target's lists. A damaged object may have been the proof for earlier ones, and the
    /// target lacks it. But the target has only received objects that were proven or approved in the source.
    pub(super) async fn approve_copies(
        &self,
        partition: &PartitionChain,
        state: &BucketState,
    ) -> Result<(), RemoteError> {
        let Some(target) = self.target else { return Ok(()) };
        let (bucket, key) = (target.bucket, target.key(partition.key));
        let mut offset = state.log_start.0;
        while offset < state.tiered_end() {
            let end = match bucket.with_retries(|| chain::look_up(bucket, key, state, offset)).await? {
                Ok(entries) => entries.last().map_or(Offset::MAX, |last| last.name.end),
                Err(UnusableList { owner, group, .. }) => {
                    self.store_text(partition.key, fallback::approval_name(group.name), TRUSTED_TEXT).await?;
                    owner.end
                }
            };
            offset = end.max(offset + 1);
        }
        Ok(())
    }

    /// Stores a text in the target, in place of an object.
    async fn store_text(&self, key: TopicIdPartition, name: ObjectName, text: &'static str) -> Result<(), RemoteError> {
        let Some(target) = self.target else { return Ok(()) };
        let (bucket, path) = (target.bucket, object_key(target.key(key), &name));
        bucket.with_retries(|| bucket.put(&path, Bytes::from(text))).await
    }
}

/// The listed objects that begin within `offsets`, and the substitutes that overlap them.
pub(super) async fn list_names(
    bucket: &Bucket,
    partition: &PartitionChain,
    offsets: Range<Offset>,
) -> Result<Vec<ObjectName>, RemoteError> {
    let (key, generation, mut names) = (partition.key, partition.state.generation, Vec::new());
    // Objects sort by their bases, and substitutes by their ends.
    let [first, last] =
        [offsets.start, offsets.end].map(|base| ObjectName { generation, base, ..ObjectName::default() });
    let substitute = ObjectName { base: 0, end: offsets.start + 1, leader_epoch: SUBSTITUTE_EPOCH, ..first };
    for (prefix, first, before) in [
        (partition_prefix(key), first, Some(object_key(key, &last))),
        (substitute_prefix(key, generation), substitute, None),
    ] {
        let after = object_key(key, &first);
        let keys = KeyRange { prefix: &prefix, after, before, max_keys: MAX_LISTED_KEYS, has_retries: true };
        let add = |parsed, _| {
            if let ParsedKey::Object(_, name) | ParsedKey::Substitute(_, name) = parsed
                && name.generation == generation
                && name.base < offsets.end
                && name.end > offsets.start
            {
                names.push(name);
            }
        };
        keys.visit(bucket, add).await?;
    }
    Ok(names)
}
