// SPDX-License-Identifier: Apache-2.0
//! Determines the offset at which an instance continues each partition, from its seeks, the commits and
//! `auto.offset.reset`.

use std::collections::{BTreeMap, BTreeSet};

use odradek_client::{Error, Position, Subject};
use odradek_model::{Offset, TopicId, TopicPartition};
use odradek_wire::ErrorCode;

use super::{Instance, Progress};
use crate::consumers::member::Assignment;
use crate::consumers::record::Reset;
use crate::error::ApiError;
use crate::fetch;
use crate::planted::PlantedBug;

fn no_offset(partition: &TopicPartition) -> ApiError {
    ApiError::new(
        40903,
        format!("partition {partition} has no valid offset, and auto.offset.reset is none; seek first"),
    )
}

impl Instance {
    /// The assigned partitions that exist, with the ids of their topics.
    async fn existing(&self, assignment: &Assignment) -> Result<BTreeMap<TopicPartition, TopicId>, ApiError> {
        let topics: BTreeSet<_> = assignment.partitions.keys().map(|partition| &partition.topic).collect();
        let (caller, mut existing) = (self.caller(), BTreeMap::new());
        for topic in topics {
            let layout = match Box::pin(fetch::layout(&caller, topic)).await {
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => continue,
                layout => layout?,
            };
            let assigned = layout.partitions().into_iter().filter(|one| assignment.partitions.contains_key(one));
            existing.extend(assigned.map(|partition| (partition, layout.id)));
        }
        Ok(existing)
    }

    /// The next offset of each assigned partition that exists.
    pub(super) async fn resolve_positions(
        &mut self,
        assignment: &Assignment,
    ) -> Result<BTreeMap<TopicPartition, Offset>, ApiError> {
        let existing = self.existing(assignment).await?;
        let (mut missing, mut recreated) = (BTreeSet::new(), BTreeMap::new());
        for (partition, id) in &existing {
            self.reader.expect_id(&partition.topic, *id);
            match self.positions.get(partition) {
                None => drop(missing.insert(partition.clone())),
                // Not at the group's offset: a commit for the old topic may have reached the new one.
                Some(progress) if progress.topic_id != *id => {
                    recreated.insert(partition.clone(), Position::Beginning);
                }
                Some(_) => {}
            }
        }
        if !recreated.is_empty() {
            Box::pin(self.seek(assignment, &recreated)).await?;
        }
        if !missing.is_empty() {
            Box::pin(self.resume(assignment, &existing, missing)).await?;
        }
        Ok(existing.keys().filter_map(|one| Some((one.clone(), self.positions.get(one)?.next))).collect())
    }

    /// Sets the positions of partitions that have none.
    async fn resume(
        &mut self,
        assignment: &Assignment,
        ids: &BTreeMap<TopicPartition, TopicId>,
        mut partitions: BTreeSet<TopicPartition>,
    ) -> Result<(), ApiError> {
        let commits = self.commits().await?;
        let committed = |partition: &TopicPartition| commits.get(partition).map(|commit| commit.offset);
        let (mut record, mut fallback) = (self.record(), Position::Beginning);
        if self.store.proxy.options.planted.has(PlantedBug::LatestResolvedAgain)
            && self.is_taken_over
            && record.settings.reset == Reset::Latest
        {
            record.starts.retain(&|_| false);
            fallback = Position::End;
        }
        let known = |one: &TopicPartition| Some((one.clone(), record.resume_offset(one, ids[one], committed(one))?));
        let mut offsets: BTreeMap<_, _> = partitions.iter().filter_map(known).collect();
        partitions.retain(|partition| !offsets.contains_key(partition));
        if let Some(partition) = partitions.first() {
            if record.settings.reset == Reset::None {
                return Err(no_offset(partition));
            }
            offsets.extend(self.client().await?.offsets(&partitions, fallback).await?);
        }
        for (partition, next) in offsets {
            let (topic_id, since, committed) =
                (ids[&partition], assignment.partitions[&partition], committed(&partition));
            self.positions.insert(partition, Progress::new(topic_id, since, next, committed));
        }
        Ok(())
    }

    /// Changes all these positions or none. The offsets are stored, so that a takeover does not resolve them again.
    pub(super) async fn seek(
        &mut self,
        assignment: &Assignment,
        targets: &BTreeMap<TopicPartition, Position>,
    ) -> Result<(), ApiError> {
        let ids = self.existing(assignment).await?;
        let mut offsets = BTreeMap::new();
        for (partition, target) in targets {
            if !assignment.partitions.contains_key(partition) {
                let code = if self.settings().is_strimzi { 40402 } else { 40903 };
                return Err(ApiError::new(
                    code,
                    format!("partition {partition} is not assigned to this consumer instance"),
                ));
            }
            if !ids.contains_key(partition) {
                return Err(
                    Error::refused(Subject::Partition(partition.clone()), ErrorCode::UnknownTopicOrPartition).into()
                );
            }
            if let Position::Offset(offset) = target {
                offsets.insert(partition.clone(), *offset);
            }
        }
        for (partition, target) in targets {
            if !offsets.contains_key(partition) {
                let same = targets.iter().filter(|(_, other)| *other == target).map(|(one, _)| one.clone()).collect();
                offsets.extend(self.client().await?.offsets(&same, *target).await?);
            }
        }
        let mut record = self.record();
        for (partition, offset) in &offsets {
            record.seeks.insert(partition, ids[partition], *offset);
        }
        self.save(record).await?;
        for (partition, next) in offsets {
            let (topic_id, since) = (ids[&partition], assignment.partitions[&partition]);
            self.positions.insert(partition, Progress::new(topic_id, since, next, None));
        }
        Ok(())
    }

    /// Continues a partition whose position is out of range. Unlike in Java's consumer, `latest` does not skip the
    /// records that retention has left.
    pub(super) async fn reset(
        &mut self,
        assignment: &Assignment,
        partition: TopicPartition,
        offset: Offset,
    ) -> Result<(), ApiError> {
        let target = match self.settings().reset {
            Reset::None => return Err(no_offset(&partition)),
            Reset::Earliest => Position::Beginning,
            Reset::Latest => Position::Offset(offset),
        };
        let nearest = self.client().await?.offsets(&BTreeSet::from([partition]), target).await?;
        let targets = nearest.into_iter().map(|(partition, to)| (partition, Position::Offset(to))).collect();
        self.seek(assignment, &targets).await
    }
}
