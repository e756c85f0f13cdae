// SPDX-License-Identifier: Apache-2.0
//! Rewrites the last objects of a chain, so that the chain ends at a cut and aborts the transactions that are open there.
//!
//! Suppose that a cut ends at 250, that a transaction is open from 180 on, and that the chain has the objects 0-100, 100-200 and
//! 200-300. The transaction was committed at 270, so no footer lists it as aborted. The restore keeps 0-100, and replaces the others
//! by 100-200 and 200-250 with new ids, which both list it. The batches stay as they are.

use bytes::Bytes;
use odradek_log::{AbortedTransaction, ProducerSnapshot};
use odradek_model::{LogStart, ObjectName, Offset, Planted, ProducerId, TopicIdPartition};
use odradek_records::{Batch, Batches};

use crate::substitute::SUBSTITUTE_EPOCH;
use crate::uploader::Uploader;
use crate::{Footer, FooterState, FormatError, ObjectBuilder, ObjectList, PlantedBug};

/// The default of `remote.log.block.bytes`. A fixed size lets a repeated restore write the same bytes under the same key.
const BLOCK_BYTES: usize = 256 << 10;

/// The verified content of an object or of a substitute.
#[derive(Clone, Debug)]
pub struct SourceObject {
    /// All its batches.
    pub batches: Bytes,
    /// Its footer.
    pub footer: Footer,
}

impl SourceObject {
    /// The batches that end within `base + 1..=end`.
    fn batches_between(&self, base: Offset, end: Offset) -> impl Iterator<Item = Batch<'_>> {
        let batches = Batches::new(&self.batches).map_while(Result::ok);
        batches.filter(move |batch| (base + 1..=end).contains(&batch.header.next_offset()))
    }

    /// Advances the producers from `base` to `end`, which both lie within the object.
    pub fn advance(&self, producers: &mut ProducerSnapshot, base: Offset, end: Offset) {
        for batch in self.batches_between(base, end) {
            producers.apply(batch.bytes, self.footer.entry.created_ms);
        }
    }
}

/// Builds the new objects of one chain, oldest first.
#[derive(Debug)]
pub struct ChainEnd {
    key: TopicIdPartition,
    /// The name whose range and ids the next object continues.
    previous: ObjectName,
    list: ObjectList,
    end: Offset,
    producers: ProducerSnapshot,
    open: Vec<(ProducerId, Offset)>,
    /// The source's aborts are kept if their markers lie below this offset.
    aborts_end: Offset,
}

impl ChainEnd {
    /// `first` is the first object to replace, and `earlier` the list that it continues. `producers` is the state at `end`.
    pub fn new(
        key: TopicIdPartition,
        first: ObjectName,
        earlier: ObjectList,
        end: Offset,
        producers: ProducerSnapshot,
    ) -> Self {
        let previous = ObjectName { end: first.base, id: earlier.last().map_or(0, |last| last.name.id), ..first };
        let commits = Planted::<PlantedBug>::default().has(PlantedBug::CutCommitsOpenTransactions);
        let open = producers.open_transactions().filter(|_| !commits).collect();
        Self { key, previous, list: earlier, end, producers, open, aborts_end: end }
    }

    /// Keeps the outcomes of the transactions that are open at the end, instead of aborting them. A mirror's cut needs this:
    /// it ends at the last stable offset, and the restored mirror fetches the real markers.
    #[must_use]
    pub fn keeping_outcomes(self) -> Self {
        Self { open: Vec::new(), aborts_end: Offset::MAX, ..self }
    }

    /// The offset at which the next object begins; `None` once the chain has reached the cut.
    pub fn next_base(&self) -> Option<Offset> {
        Some(self.previous.end).filter(|base| *base < self.end)
    }

    /// Builds the next object from a source that contains [`Self::next_base`].
    ///
    /// # Errors
    /// Fails if a reader would reject the result.
    pub fn push(&mut self, source: &SourceObject) -> Result<(Bytes, Footer), FormatError> {
        let Footer { entry, state, is_backup, .. } = &source.footer;
        let (base, end) = (self.previous.end, entry.name.end.min(self.end));
        let mut builder = ObjectBuilder::new(BLOCK_BYTES, source.batches.len()).for_backup(*is_backup);
        let mut end_epoch = -1;
        for batch in source.batches_between(base, end) {
            builder.push(batch.bytes)?;
            end_epoch = if batch.header.next_offset() == end { batch.header.partition_leader_epoch } else { -1 };
        }
        // The source ends each open transaction above the cut, and the restored log aborts it right at the cut.
        let ended =
            state.aborted.iter().copied().filter(|one| one.last_offset < self.aborts_end && one.first_offset < end);
        let open = self.open.iter().filter(|(_, first)| *first < end).map(|&(producer_id, first_offset)| {
            AbortedTransaction { producer_id, first_offset, last_offset: self.end, last_stable_offset: first_offset }
        });
        let state = FooterState {
            topic_name: state.topic_name.clone(),
            log_start: state.log_start.min(LogStart(base)),
            end_epoch,
            producers: if end == self.end { self.producers.encode().into() } else { state.producers.clone() },
            epochs: state.epochs.iter().copied().filter(|epoch| epoch.start_offset < end).collect(),
            aborted: ended.chain(open).collect(),
        };
        // The records are the uploader's, but each cut gives the object other content, and therefore another id.
        let variant = (self.end as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32 | 1;
        let id = Uploader::of(entry.name.id).id_with(entry.name.id ^ variant).max(1);
        // A substitute has no leader epoch of its own.
        let uploaded_in = if entry.name.leader_epoch == SUBSTITUTE_EPOCH { end_epoch } else { entry.name.leader_epoch };
        let leader_epoch = uploaded_in.max(self.previous.leader_epoch);
        let name = ObjectName { base, end, leader_epoch, id, previous: self.previous.id, ..self.previous };
        let (object, footer) = builder.finish(self.key, name, &self.list, state, entry.created_ms)?;
        (self.previous, self.list) = (name, footer.list.clone());
        Ok((object, footer))
    }
}
