// SPDX-License-Identifier: Apache-2.0
//! Describes a chain whose head is lost, and whose last records are only in a substitute.
//!
//! The adopted state names the lost head, as the other cluster's state did, and readers and replicas then find the substitute by
//! themselves. The unknown snapshot usually has the head's entry. A head that is newer than the snapshot gets an entry that is made
//! from the substitute, with the substitute's id, which names the head's uploader. No object is written for it.
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::ops::RangeInclusive;

use odradek_log::LeaderEpochs;
use odradek_model::{LogStart, ObjectEntry, ObjectName, Offset, TieredObjects};
use odradek_tiering::Footer;
use odradek_tiering::keys::{ParsedKey, parse_key, partition_prefix};
use odradek_tiering::uploader::Uploader;

use super::search::{Search, ends_alike};
use crate::bucket_manager::ManagerError;
use crate::bucket_manager::requests::Listing;
use crate::chain::{self, if_readable};
use crate::fallback;

/// The objects before a lost head whose footers are tried. A reader passes 16 damaged ones, and as many may be orphans.
const MAX_EARLIER_OBJECTS: usize = 32;

impl Search<'_> {
    /// The chain that ends with this substitute, unless the trusted snapshot has other records. The head may be among
    /// `damaged_heads`.
    pub(super) async fn describe_lost_head(
        &self,
        substitute: &Footer,
        damaged_heads: &[ObjectName],
        log_start: LogStart,
    ) -> Result<Option<TieredObjects>, ManagerError> {
        let (last, epochs) = (substitute.entry, LeaderEpochs::new(substitute.state.epochs.clone()));
        let is_head = |name: &ObjectName| ends_alike(&last.name, name);
        let committed = self.lost_state().and_then(|lost| lost.objects);
        let committed = committed.filter(|objects| objects.head.name.generation == last.name.generation);
        if let Some(objects @ TieredObjects { head, end_epoch, .. }) = committed {
            if is_head(&head.name) {
                return Ok(Some(objects));
            }
            let is_comparable = self.trusted.is_some() && end_epoch >= 0 && head.name.end <= last.name.end;
            if is_comparable && epochs.epoch_at(head.name.end - 1).is_some_and(|epoch| epoch != end_epoch) {
                return Ok(None);
            }
        }
        let damaged = damaged_heads.iter().copied().find(is_head);
        let base = damaged.map_or(last.name.base, |name| name.base);
        let earlier = self.find_earlier_object(&last.name, log_start.0 + 1..=base, &epochs).await?;
        let before = earlier.as_ref().map_or_default(|footer| footer.entry);
        let name = damaged.unwrap_or(ObjectName {
            leader_epoch: epochs.latest().unwrap_or(0).max(before.name.leader_epoch),
            previous: if before.name.end == base { before.name.id } else { 0 },
            ..last.name
        });
        // The sums omit the lost objects before the head, so retention by size keeps more than it has to, and never less.
        let head = ObjectEntry {
            name,
            // Without bytes, the entry would stand for a gap.
            record_bytes: last.record_bytes.max(1),
            bytes_before: before.bytes_before.saturating_add(before.record_bytes),
            stored_before: before.stored_before.saturating_add(before.size),
            merges: before.merges,
            ..last
        };
        let summary = match &earlier {
            Some(footer) => self.summarize(footer, log_start).await?,
            None => TieredObjects::default(),
        };
        let mut objects = TieredObjects { head, end_epoch: substitute.state.end_epoch, ..summary };
        self.add_timestamps_of_substitutes(&mut objects, before.name.end.max(log_start.0), log_start).await?;
        if base <= log_start.0 {
            objects.oldest = objects.head;
        }
        let bounds =
            [objects.head.max_timestamp, last.created_ms, committed.map_or(-1, |objects| objects.max_timestamp)];
        objects.max_timestamp = bounds.into_iter().fold(objects.max_timestamp, i64::max);
        Ok(Some(objects))
    }

    /// The footer of the newest readable object that ends within `ends`, and whose last record has its epoch in `epochs`. That
    /// object has the same records as the log from which the epochs come (KIP-101). A restored cluster repeats epochs, so among
    /// objects with the same end, the search prefers an object from the substitute's uploader.
    async fn find_earlier_object(
        &self,
        substitute: &ObjectName,
        ends: RangeInclusive<Offset>,
        epochs: &LeaderEpochs,
    ) -> Result<Option<Footer>, ManagerError> {
        let (bucket, key, prefix) = (&*self.parts.bucket, self.key, partition_prefix(self.key));
        let (mut listing, mut newest) = (Listing::new(self.parts, &prefix), VecDeque::new());
        while let Some(page) = listing.next_page().await? {
            for listed in page {
                if let ParsedKey::Object(_, name) = parse_key(&listed.key)
                    && name.generation == substitute.generation
                    && ends.contains(&name.end)
                {
                    newest.push_front((name, listed.size));
                    newest.truncate(MAX_EARLIER_OBJECTS);
                }
            }
        }
        let mut newest = Vec::from(newest);
        newest.sort_by_key(|(name, _)| (Reverse(name.end), Uploader::of(name.id) != Uploader::of(substitute.id)));
        for (name, size) in newest {
            let footer = if_readable(bucket.with_retries(|| chain::read_footer(bucket, key, name, size)).await)?;
            if let Some(footer) = footer
                && Some(footer.state.end_epoch) == epochs.epoch_at(name.end - 1)
                && !self.is_superseded(name, size).await?
            {
                return Ok(Some(footer));
            }
        }
        Ok(None)
    }

    /// Raises the head's largest timestamp to cover the substitutes from `offset` on, or retention could delete them too early.
    async fn add_timestamps_of_substitutes(
        &self,
        objects: &mut TieredObjects,
        mut offset: Offset,
        log_start: LogStart,
    ) -> Result<(), ManagerError> {
        let (bucket, state) = (&*self.parts.bucket, self.state_with(*objects, log_start));
        while offset < state.tiered_end()
            && let Some(footer) =
                bucket.with_retries(|| Box::pin(fallback::find_substitute(bucket, self.key, &state, offset))).await?
        {
            objects.head.max_timestamp = objects.head.max_timestamp.max(footer.entry.max_timestamp);
            offset = footer.entry.name.end;
        }
        Ok(())
    }
}
