// SPDX-License-Identifier: Apache-2.0
//! The renewal of a backup: the routine replacement of a chain that the log could still continue.
//!
//! Uploading a large log takes many flushes, and the recovery point must advance meanwhile. So a renewal has two stages:
//!
//! 1. The leader continues and commits the old chain as usual. It builds the new chain *in the background*, whenever the old one
//!    needs no upload, and commits nothing of it.
//! 2. Once the stored part of the new chain lacks less than one object, it *takes over*. Its objects become the leader's uncommitted
//!    ones, and it serves the flushes. The old chain's end then stands still, so the new chain reaches it.

use odradek_model::{BucketState, MonotonicTime, Offset};

use super::uncommitted::Uncommitted;
use super::{ChainPosition, LeaderFacts, LeaderSteps, TieredLeader, UploadKind};

/// A running renewal.
#[derive(Debug)]
pub(super) struct Renewal {
    /// The generation of the old chain.
    generation: u32,
    started: MonotonicTime,
    /// The new chain takes over early once the old one has grown by the size of the log, to this value of [`uploaded_bytes`].
    /// Otherwise a link that is too slow for both chains would never complete the renewal.
    max_uploaded_bytes: u64,
    /// `None` once the new chain has taken over.
    background: Option<BackgroundChain>,
}

/// The new chain in the first stage.
#[derive(Debug, Default)]
pub(super) struct BackgroundChain {
    pub(super) objects: Uncommitted,
    /// Where the next object has to begin, as of the last visit.
    pub(super) position: Option<ChainPosition>,
}

impl TieredLeader {
    pub(super) fn background_chain(&self) -> Option<&BackgroundChain> {
        self.backup.renewal.as_ref()?.background.as_ref()
    }

    pub(super) fn background_chain_mut(&mut self) -> Option<&mut BackgroundChain> {
        self.backup.renewal.as_mut()?.background.as_mut()
    }

    /// Whether the new chain of a renewal has taken over, so that the old chain is no longer continued.
    pub(super) fn has_renewal_taken_over(&self) -> bool {
        self.backup.renewal.as_ref().is_some_and(|renewal| renewal.background.is_none())
    }

    /// Ends or begins a renewal, and moves it to its second stage. `can_continue` says whether the log can continue the old chain.
    pub(super) fn advance_renewal(
        &mut self,
        facts: &LeaderFacts<'_>,
        can_continue: bool,
        bytes_from: &dyn Fn(Offset) -> u64,
        steps: &mut LeaderSteps,
    ) {
        let state = facts.state;
        let is_over = |renewal: &mut Box<Renewal>| renewal.generation != state.generation || state.objects.is_none();
        if let Some(ended) = self.backup.renewal.take_if(is_over) {
            self.backup.schedule.note_renewal(ended.started, facts.now);
        }
        if can_continue && facts.damage.iter().any(|damage| damage.end > state.log_start.0) {
            // The new chain cannot pass the damage, and the old one may be the only intact copy.
            if self.has_renewal_taken_over() {
                self.drop_uploads();
            }
            self.backup.renewal = None;
        } else if can_continue && self.backup.renewal.is_none() && facts.last_stable_offset >= state.tiered_end() {
            self.begin_renewal_if_due(facts, bytes_from, steps);
        }
        let Some(renewal) = &mut self.backup.renewal else { return };
        let Some(chain) = &mut renewal.background else { return };
        chain.objects.follow(state);
        let stored_end = chain.objects.stored_end().unwrap_or(state.log_start.0);
        if can_continue
            && lacks_full_object(stored_end, facts, bytes_from)
            && uploaded_bytes(state) < renewal.max_uploaded_bytes
        {
            let first = ChainPosition::first(state.generation.saturating_add(1), state.log_start);
            chain.position = Some(chain.objects.last().map_or(first, ChainPosition::after));
        } else {
            self.uncommitted = std::mem::take(&mut chain.objects);
            renewal.background = None;
            self.backup.is_new_chain = true;
        }
    }

    fn begin_renewal_if_due(
        &mut self,
        facts: &LeaderFacts<'_>,
        bytes_from: &dyn Fn(Offset) -> u64,
        steps: &mut LeaderSteps,
    ) {
        let state = facts.state;
        // A chain in the next generation is already on its way.
        if self.uncommitted.last().is_some_and(|last| last.name.generation != state.generation) {
            return;
        }
        let Some(wait_ms) = self.backup.schedule.wait_ms(facts, self.flush_end, bytes_from) else { return };
        if wait_ms > 0 {
            // An idle partition gets no flush request, and so no other visit.
            steps.visit_by(Some(facts.now_ms.saturating_add(wait_ms)));
            return;
        }
        self.backup.renewal = Some(Box::new(Renewal {
            generation: state.generation,
            started: facts.now,
            max_uploaded_bytes: uploaded_bytes(state).saturating_add(bytes_from(state.log_start.0)),
            background: Some(BackgroundChain::default()),
        }));
    }

    /// Plans the next object of the background chain, unless the old chain needs the turn.
    pub(super) fn plan_background_upload(
        &self,
        facts: &LeaderFacts<'_>,
        bytes_from: &dyn Fn(Offset) -> u64,
        steps: &mut LeaderSteps,
    ) {
        let Some(position) = self.background_chain().and_then(|chain| chain.position) else { return };
        steps.is_overdue = true;
        if steps.upload.is_none() && lacks_full_object(position.base, facts, bytes_from) {
            steps.upload = Some(self.plan(position, facts.state.tiered_end(), UploadKind::Full));
        }
    }
}

/// Whether the records between `end` and the end of the old chain fill an object.
fn lacks_full_object(end: Offset, facts: &LeaderFacts<'_>, bytes_from: &dyn Fn(Offset) -> u64) -> bool {
    let old_end = facts.state.tiered_end();
    end < old_end && bytes_from(end).saturating_sub(bytes_from(old_end)) >= facts.rules.object_bytes
}

/// The size of all batches that were ever committed to the chain.
fn uploaded_bytes(state: &BucketState) -> u64 {
    state.objects.map_or(0, |objects| objects.head.bytes_before.saturating_add(objects.head.record_bytes))
}
