// SPDX-License-Identifier: Apache-2.0
//! Checks the offsets that the mirror has copied: the application must skip no work if it continues here.
//!
//! The mirror has read an offset after the source first had one that high. So the application's results from before that moment
//! have to be here, in each partition that the sync point has covered since.

use std::collections::BTreeMap;

use odradek_metadata::{Image, MirrorState};
use odradek_model::{OFFSETS_TOPIC, Offset, SHARE_STATE_TOPIC};

use crate::cluster::profile::MirrorProfile;
use crate::cluster::source::Source;
use crate::cluster::world::World;
use crate::{Happening, ViolationKind};

/// Leaves out the start offsets of the share group that may only follow the log start.
fn significant(group: &str, offsets: &BTreeMap<i32, Offset>, source: &Source) -> BTreeMap<i32, Offset> {
    let mut offsets = offsets.clone();
    for key in source.keys_of(MirrorProfile::INPUT).into_iter().filter(|_| group == MirrorProfile::SHARE_GROUP) {
        let log_start = source.disturbances[&key].highest_start();
        offsets.retain(|partition, offset| *partition != key.partition || *offset > log_start);
    }
    offsets
}

impl World {
    /// Whether an image has the application's output among the topics that a sync point has to cover, or has ended it since.
    pub(super) fn is_output_covered(&self, image: &Image) -> bool {
        let mirrored = image.topic(MirrorProfile::OUTPUT).and_then(|topic| topic.mirror.as_ref());
        mirrored.is_some_and(|mirrored| {
            self.newest_image.mirror_by_id(mirrored.mirror_id).is_some()
                && matches!(mirrored.state, MirrorState::Mirroring | MirrorState::Promoting | MirrorState::Ended(_))
        })
    }

    pub(super) fn note_covered_output(&mut self) {
        let mut processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        if self.mirror.output_covered_since.is_none()
            && self.newest_image.topic(MirrorProfile::OUTPUT).is_some_and(|topic| topic.is_mirrored())
            && self.is_output_covered(&self.newest_image)
            && processes.all(|process| !process.is_serving() || self.is_output_covered(&process.image()))
        {
            self.mirror.output_covered_since = Some(self.sim.now);
        }
    }

    pub(super) fn observe_copied_offsets(&mut self, group: &'static str, offsets: BTreeMap<i32, Offset>) {
        if self.mirror.offsets.get(group) == Some(&offsets) {
            return;
        }
        self.sim.trace(|| format!("mirror: the group {group} has the offsets {offsets:?}"));
        let source = self.mirror.source();
        let source = source.lock();
        let claimed = significant(group, &offsets, &source);
        self.mirror.offsets.insert(group, offsets);
        let moments = claimed.iter().map(|(partition, offset)| source.first_committed_at(*partition, *offset));
        let Some(moments) = moments.collect::<Option<Vec<_>>>() else {
            let reason = format!("the group {group} has the offsets {claimed:?}, which the source has never reached");
            return self.sim.violate(ViolationKind::WorkSkipped, reason);
        };
        let Some(moment) = moments.into_iter().max() else { return };
        self.sim.tally.add(Happening::ShareGroupCopied, (group == MirrorProfile::SHARE_GROUP).into());
        let is_covered = self.mirror.output_covered_since.is_some_and(|since| since <= moment)
            && source.topics[MirrorProfile::OUTPUT].hidden_until <= moment
            && !self.mirror.intentions.abandoned.contains(MirrorProfile::OUTPUT);
        for key in source.keys_of(MirrorProfile::OUTPUT) {
            let may_have_failed = source.disturbances[&key].has_lost_records || source.disturbances[&key].was_invalid;
            let (is_promised, missing) = (is_covered && !may_have_failed, self.find_missing(key, moment + 1, &source));
            self.sim.tally.add(Happening::CopiedOffsetChecked, is_promised.into());
            self.sim.tally.add(Happening::CopiedOffsetExcused, (!is_promised && missing.is_some()).into());
            if let Some(output) = missing.filter(|_| is_promised) {
                let reason = format!("the group {group} has the offsets {claimed:?}, but its results lack {output:?}");
                self.sim.violate(ViolationKind::WorkSkipped, reason);
            }
        }
    }

    /// Checks that the groups have the source's offsets. The source has to be at rest.
    pub(super) fn check_final_offsets(&self) -> Result<(), String> {
        let source = self.mirror.source();
        let source = source.lock();
        // A coordinator that has lost offsets gets them again only with their next change.
        if source.keys_of(MirrorProfile::INPUT).iter().any(|key| source.disturbances[key].has_lost_records)
            || self.partitions_of(&[OFFSETS_TOPIC, SHARE_STATE_TOPIC]).into_iter().any(|key| self.may_lack_records(key))
        {
            return Ok(());
        }
        let share_group =
            self.profile.mirror.filter(|mirror| mirror.has_share_group).map(|_| MirrorProfile::SHARE_GROUP);
        for group in share_group.into_iter().chain([MirrorProfile::GROUP]) {
            let here = self.mirror.offsets.get(group).map_or_default(|offsets| significant(group, offsets, &source));
            let there = significant(group, &source.offsets, &source);
            if here != there {
                return Err(format!("the group {group} has the offsets {here:?} instead of {there:?}"));
            }
        }
        Ok(())
    }
}
