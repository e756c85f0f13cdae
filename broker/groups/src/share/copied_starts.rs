// SPDX-License-Identifier: Apache-2.0
//! Resets a share group to the start offsets that a mirror copies from another cluster, until a worker joins it here.

use std::collections::BTreeMap;

use odradek_model::{MirrorId, Offset, TopicId, TopicIdPartition};

use super::Draft;
use super::table::{Entry, Step, Topic};
use crate::error::Refusal;
use crate::mirror_mark::{MirrorMark, check_copying, has_members, used_by_client};
use crate::planted::PlantedBug;

impl Draft<'_, '_> {
    /// Resets the partitions whose start has changed since the last copy. A rejected copy changes no partition.
    pub(super) fn copy_starts(
        &mut self,
        mirror: MirrorId,
        starts: &BTreeMap<TopicIdPartition, Offset>,
    ) -> Result<(), Refusal> {
        let (metadata, table) = (&**self.context.metadata, self.group.table());
        if self.group.size() > 0 {
            return Err(has_members());
        }
        let is_used = |(id, topic): &(&TopicId, &Topic)| {
            topic.worker_mark.is_some() && topic.worker_mark == MirrorMark::of_client(metadata, **id)
        };
        if let Some((_, topic)) = table.topics.iter().find(is_used)
            && !self.context.planted.has(PlantedBug::CopyOverwritesClient)
        {
            return Err(used_by_client(&topic.name));
        }
        starts.keys().try_for_each(|partition| check_copying(metadata, mirror, partition.topic))?;
        let has_changed = |(partition, offset): &(TopicIdPartition, Offset)| {
            !self.memory.copied_starts.get(partition).is_some_and(|&(epoch, copied)| {
                copied == *offset && table.entry(*partition) == Some(Entry { epoch, step: Step::Initialized })
            })
        };
        let changed: BTreeMap<_, _> = starts.iter().map(|(one, offset)| (*one, *offset)).filter(has_changed).collect();
        if changed.is_empty() {
            return Ok(());
        }
        self.reset_starts(&changed)?;
        if !self.is_trial {
            let (table, copied) = (self.group.table(), &mut self.memory.copied_starts);
            copied.retain(|partition, _| table.entry(*partition).is_some());
            copied
                .extend(changed.into_iter().filter_map(|(one, offset)| Some((one, (table.entry(one)?.epoch, offset)))));
        }
        Ok(())
    }

    /// Marks the mirrored topics that members are subscribed to, and removes the marks of the writable ones. So a group whose
    /// workers had left before its topics were mirrored is still copied.
    pub(super) fn mark_topics_of_workers(&mut self) {
        if self.group.size() == 0 {
            return;
        }
        if !self.is_trial {
            self.memory.copied_starts.clear();
        }
        let (metadata, subscribed) = (&**self.context.metadata, &self.group.index().topic_names);
        let changed = self.group.table().topics.iter().filter_map(|(id, topic)| {
            let mark = MirrorMark::of_client(metadata, *id);
            (mark != topic.worker_mark && subscribed.get(&*topic.name) > 0).then_some((*id, mark))
        });
        let changed: Vec<_> = changed.collect();
        if !changed.is_empty() {
            self.change_table(|topics| {
                for (id, mark) in changed {
                    topics.entry(id).and_modify(|topic| topic.worker_mark = mark);
                }
            });
        }
    }
}
