// SPDX-License-Identifier: Apache-2.0
//! The mirror's administrator. Like the operator, it compares the metadata with its intentions, and repeats a command until they agree.

use std::collections::BTreeSet;

use odradek_metadata::{AlterMirror, MirrorChange, MirrorState};
use odradek_model::{MirrorId, MirrorSource, MirrorSpec, NamePatterns};
use uuid::Uuid;

use super::NAME;
use crate::Happening;
use crate::cluster::profile::{MirrorEnding, MirrorProfile};
use crate::cluster::source::address_of;
use crate::cluster::world::World;

/// The shortest and the longest time for which the mirror is paused or deleted.
const INTERRUPTION_MS: (u64, u64) = (200, 3_000);

#[derive(Debug, Default)]
pub(super) struct Intentions {
    /// Counts the deletions. The mirror's id is derived from it.
    generation: u64,
    pub(super) absent_until: u64,
    paused_until: u64,
    pub(super) ends_at: Option<u64>,
    pub(super) is_ending: bool,
    /// The topics that cannot be promoted, and are failed over instead.
    pub(super) abandoned: BTreeSet<String>,
    /// The topics that a promotion or a failover may have named.
    pub(super) may_be_promoted: BTreeSet<String>,
    pub(super) may_be_failed_over: BTreeSet<String>,
}

fn spec(mirror: &MirrorProfile) -> MirrorSpec {
    let patterns = |pattern: String| NamePatterns { include: vec![pattern], exclude: Vec::new() };
    MirrorSpec {
        source: MirrorSource { bootstrap: (0..mirror.brokers).map(address_of).collect(), ..MirrorSource::default() },
        topics: patterns(format!("{}*", MirrorProfile::PREFIX)),
        groups: patterns("*".to_owned()),
        reuse: mirror.reused.map(|_| MirrorProfile::REUSED.to_owned()).into_iter().collect(),
        ..MirrorSpec::default()
    }
}

impl World {
    pub(super) fn next_mirror_command(&mut self) -> Option<AlterMirror> {
        let mirror = self.profile.mirror?;
        self.change_intentions(&mirror);
        let (intentions, now) = (&self.mirror.intentions, self.sim.now);
        let id = MirrorId(Uuid::from_u64_pair(1, intentions.generation));
        let existing = self.newest_image.mirror(NAME).map(|existing| (existing.id, existing.spec.is_paused));
        let change = match existing {
            None if now < intentions.absent_until => return None,
            None => MirrorChange::Create { id, spec: spec(&mirror), credentials: bytes::Bytes::new() },
            Some((other, _)) if other != id => MirrorChange::Delete,
            Some((_, is_paused)) if is_paused != (now < intentions.paused_until) => MirrorChange::SetPaused(!is_paused),
            Some(_) => self.next_ending_change(mirror.ending)?,
        };
        Some(AlterMirror {
            name: NAME.to_owned(),
            expected_id: existing.map(|(id, _)| id),
            validate_only: false,
            change,
        })
    }

    fn change_intentions(&mut self, mirror: &MirrorProfile) {
        let (sim, source) = (&mut self.sim, self.mirror.source());
        let intentions = &mut self.mirror.intentions;
        if intentions.is_ending {
            return;
        }
        if intentions.ends_at.is_some_and(|at| at <= sim.now) {
            sim.trace(|| format!("mirror: the {:?} begins", mirror.ending));
            let mut source = source.lock();
            intentions.is_ending = true;
            match mirror.ending {
                MirrorEnding::Promotion if source.accepts_writes => {
                    source.accepts_writes = false;
                    let seconds = (0..sim.random.pick(&[0, 0, 4])).rev();
                    source.last_writes = seconds.map(|second| sim.now + second * 1_000).collect();
                }
                // Otherwise only the applications have lost the source, whose responses may still be on their way.
                MirrorEnding::Failover if sim.random.per_mille(500) => source.lose(),
                MirrorEnding::Promotion | MirrorEnding::Failover => {}
            }
        } else if self.newest_image.mirror(NAME).is_some() && !sim.is_healed() {
            if sim.random.per_mille(mirror.pauses) {
                intentions.paused_until = sim.end_of_fault(INTERRUPTION_MS);
                sim.tally.note(Happening::MirrorPaused);
            }
            if sim.random.per_mille(mirror.deletions) {
                (intentions.generation, intentions.absent_until) =
                    (intentions.generation + 1, sim.end_of_fault(INTERRUPTION_MS));
                sim.tally.note(Happening::MirrorDeleted);
            }
        }
    }

    fn next_ending_change(&mut self, ending: MirrorEnding) -> Option<MirrorChange> {
        let intentions = &mut self.mirror.intentions;
        if !intentions.is_ending {
            return None;
        }
        let topics_with = |is_selected: &dyn Fn(&str, MirrorState) -> bool| -> Vec<String> {
            let topics = self.newest_image.mirrored_topics();
            let selected = topics.filter(|(topic, mirrored)| is_selected(topic.name.as_str(), mirrored.state));
            selected.map(|(topic, _)| topic.name.to_string()).collect()
        };
        let is_lost = |name: &str| ending == MirrorEnding::Failover || intentions.abandoned.contains(name);
        let topics = topics_with(&|name, state| state.is_read_only() && is_lost(name));
        if !topics.is_empty() {
            intentions.may_be_failed_over.extend(topics.clone());
            return Some(MirrorChange::Failover { topics, is_forced: true });
        }
        // One topic at a time, since the controller rejects the whole command if it cannot promote one of them.
        let topics = topics_with(&|_, state| state == MirrorState::Mirroring);
        let topic = topics.get(self.mirror.steps as usize % topics.len().max(1))?.clone();
        intentions.may_be_promoted.insert(topic.clone());
        Some(MirrorChange::Promote { topics: vec![topic] })
    }
}
