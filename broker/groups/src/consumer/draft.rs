// SPDX-License-Identifier: Apache-2.0
//! The next batch of a group's records, with the snapshot that results from them. Has the changes that both protocols share.

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_coordinator_runtime::{ClusterMetadata, Growth, JournalRecord, StateMemory};
use odradek_model::{MonotonicTime, Timestamp};

use super::assignment::{self, ExceededLimit, TargetAssignment};
use super::snapshot::{BYTES_PER_PARTITION, Snapshot};
use crate::GroupError;
use crate::messages::Refusal;
use crate::planted::Planted;
use crate::records::{ConsumerRecord, CurrentAssignment, GroupEpoch, MemberMetadata, ResolvedRegex, TargetEpoch};
use crate::settings::{GroupDefault, GroupSettings};
use crate::status::ConsumerState;
use crate::subscription::Subscription;
use crate::topic_changes::TopicChanges;

/// Maximum size of a group's members, as for classic groups: 10,000 with a few topics, or 1,000 with 200.
const MAX_MEMBERS_BYTES: usize = 16 << 20;
/// Each of the three records of a member repeats the group id. Counting it twice keeps their keys within half a batch.
const GROUP_IDS_PER_MEMBER: usize = 6;

pub(super) const MEMORY_LIMIT: &str =
    "The group coordinators have reached their memory limit. Delete unused groups, or give the broker more memory.";

/// What a group needs of its coordinator during one call.
pub(crate) struct Context<'a> {
    pub(crate) group_id: Arc<str>,
    pub(crate) settings: &'a GroupSettings,
    pub(crate) metadata: &'a Arc<dyn ClusterMetadata>,
    pub(crate) topic_changes: &'a TopicChanges,
    pub(crate) memory: &'a mut StateMemory,
    pub(crate) now: MonotonicTime,
    pub(crate) wall_ms: Timestamp,
    pub(crate) planted: Planted,
}

impl Context<'_> {
    pub(crate) fn session_timeout_ms(&self, member: &MemberMetadata) -> i32 {
        match &member.classic {
            Some(classic) => classic.session_timeout_ms,
            None => self.config("consumer.session.timeout.ms", self.settings.consumer.session_timeout_ms),
        }
    }

    pub(crate) fn heartbeat_interval_ms(&self, is_rebalancing: bool) -> i32 {
        let configured = self.config("consumer.heartbeat.interval.ms", self.settings.consumer.heartbeat_interval_ms);
        self.settings.members.heartbeat_interval_ms(configured, is_rebalancing)
    }

    pub(super) fn assignment_interval_ms(&self) -> i32 {
        self.config("consumer.assignment.interval.ms", self.settings.consumer.assignment_interval_ms)
    }

    fn config(&self, name: &str, default: GroupDefault) -> i32 {
        default.with(self.metadata.group_config(&self.group_id, name))
    }

    pub(super) fn after(&self, delay_ms: impl Into<i64>) -> MonotonicTime {
        MonotonicTime(self.now.0.saturating_add(delay_ms.into()))
    }

    pub(super) fn reserve(&mut self, bytes: usize) -> bool {
        self.memory.reserve(Growth::Transient(bytes), self.now)
    }
}

pub(super) struct Draft<'a, 'b> {
    pub(super) context: &'a mut Context<'b>,
    pub(super) group: Snapshot,
    pub(super) records: Vec<JournalRecord>,
    /// The size of `records`.
    pub(super) bytes: usize,
    /// The members whose metadata or current assignment may have changed.
    pub(super) changed_members: BTreeSet<Arc<str>>,
    /// Whether the assignment interval has passed.
    pub(super) may_assign: bool,
    /// The number of partitions for which the group has memory.
    pub(super) reserved_partitions: usize,
    /// The outcome of the target assignment, if the draft has tried one.
    pub(super) assigned: Option<Result<(), ExceededLimit>>,
}

impl<'a, 'b> Draft<'a, 'b> {
    pub(super) fn new(context: &'a mut Context<'b>, group: Snapshot) -> Self {
        let (records, changed_members) = (Vec::new(), BTreeSet::new());
        Self {
            context,
            group,
            records,
            bytes: 0,
            changed_members,
            may_assign: false,
            reserved_partitions: 0,
            assigned: None,
        }
    }

    pub(super) fn write(&mut self, record: ConsumerRecord) {
        if let ConsumerRecord::Member(id, _) | ConsumerRecord::Current(id, _) = &record {
            self.changed_members.insert(Arc::clone(id));
        }
        let encoded = record.encode(&self.context.group_id);
        self.bytes += encoded.size();
        self.records.push(encoded);
        self.group.apply(record);
    }

    /// Discards the records of `change` if it fails.
    pub(super) fn atomically<T, E>(&mut self, change: impl FnOnce(&mut Self) -> Result<T, E>) -> Result<T, E> {
        let (group, records, bytes) = (self.group.clone(), self.records.len(), self.bytes);
        change(self).inspect_err(|_| {
            (self.group, self.bytes) = (group, bytes);
            self.records.truncate(records);
        })
    }

    pub(super) fn raise_group_epoch(&mut self) {
        let old = self.group.group_epoch();
        let epoch = old.epoch.saturating_add(1);
        self.write(ConsumerRecord::GroupEpoch(Some(GroupEpoch { epoch, ..old })));
        if self.group.size() == 0 {
            self.write_target_epoch(epoch);
        }
    }

    fn write_target_epoch(&mut self, epoch: i32) {
        self.write(ConsumerRecord::TargetEpoch(Some(TargetEpoch { epoch, timestamp: self.context.wall_ms })));
    }

    /// Adds or updates a member, which takes the place of the static member `replaced`. Returns whether its subscription has
    /// changed.
    pub(super) fn put_member(
        &mut self,
        id: &Arc<str>,
        member: MemberMetadata,
        replaced: Option<&Arc<str>>,
    ) -> Result<bool, Refusal> {
        let old = self.group.member(replaced.unwrap_or(id)).cloned();
        if replaced.is_none() && old.as_deref() == Some(&member) {
            return Ok(false);
        }
        let (before, old, member) = (self.group.clone(), old.unwrap_or_default(), Arc::new(member));
        if let Some(replaced) = replaced.filter(|replaced| *replaced != id) {
            self.write_tombstones(replaced);
        }
        self.write(ConsumerRecord::Member(Arc::clone(id), Some(Arc::clone(&member))));
        if let Some(replaced) = replaced {
            let current = CurrentAssignment { epoch: 0, previous_epoch: 0, ..before.current(replaced).clone() };
            self.write(ConsumerRecord::Target(Arc::clone(id), Some(before.target(replaced))));
            self.write(ConsumerRecord::Current(Arc::clone(id), Some(Arc::new(current))));
        }
        self.delete_unused_regex(&old);
        self.check_limits(&before)?;

        let (has_new_names, has_new_regex) =
            (old.topic_names != member.topic_names, old.topic_regex != member.topic_regex);
        // Otherwise the epoch rises when the regex is resolved.
        let is_resolved = member.topic_regex.as_ref().is_none_or(|regex| self.group.resolved(regex).is_some());
        let assignors = &self.context.settings.consumer.assignors;
        if has_new_names
            || (has_new_regex && is_resolved)
            || before.assignor(assignors) != self.group.assignor(assignors)
        {
            self.raise_group_epoch();
        }
        Ok(has_new_names || has_new_regex)
    }

    /// A group that is above a lowered limit can stay so, but not grow.
    fn check_limits(&self, before: &Snapshot) -> Result<(), Refusal> {
        let keys = GROUP_IDS_PER_MEMBER * self.context.group_id.len();
        let both = [before, &self.group];
        let limits = [
            (both.map(Snapshot::size), self.context.settings.consumer.max_size, "members (group.consumer.max.size)"),
            (
                both.map(|group| group.member_bytes() + group.size() * keys),
                MAX_MEMBERS_BYTES,
                "bytes of members and subscriptions",
            ),
        ];
        match limits.into_iter().find(|([before, after], limit, _)| after > before.max(limit)) {
            Some((_, limit, unit)) => {
                Err(Refusal::new(GroupError::GroupMaxSizeReached, format!("A group can have at most {limit} {unit}.")))
            }
            None => Ok(()),
        }
    }

    /// The caller raises the group epoch.
    pub(super) fn remove_member(&mut self, id: &Arc<str>) {
        if let Some(member) = self.group.member(id).cloned() {
            self.write_tombstones(id);
            self.delete_unused_regex(&member);
        }
    }

    fn write_tombstones(&mut self, id: &Arc<str>) {
        self.write(ConsumerRecord::Current(Arc::clone(id), None));
        self.write(ConsumerRecord::Target(Arc::clone(id), None));
        self.write(ConsumerRecord::Member(Arc::clone(id), None));
    }

    fn delete_unused_regex(&mut self, former: &MemberMetadata) {
        if let Some(regex) = &former.topic_regex
            && self.group.regexes().get(regex) == 0
            && self.group.resolved(regex).is_some()
        {
            self.write(ConsumerRecord::Regex(Arc::clone(regex), None));
        }
    }

    /// Checks that the group has the member, and that its instance id is not fenced.
    pub(super) fn find_member(&self, id: &str, instance: Option<&str>) -> Result<&Arc<MemberMetadata>, GroupError> {
        match instance.map(|instance| self.group.static_member(instance)) {
            Some(None) => Err(GroupError::UnknownMemberId),
            Some(Some(holder)) if **holder != *id => Err(GroupError::FencedInstanceId),
            _ => self.group.member(id).ok_or(GroupError::UnknownMemberId),
        }
    }

    pub(super) fn put_resolved(&mut self, regex: Arc<str>, topics: Arc<Subscription>) {
        if self.group.regexes().get(&regex) > 0 && self.group.resolved(&regex) != Some(&topics) {
            self.write(ConsumerRecord::Regex(regex, Some(ResolvedRegex { topics, timestamp: self.context.wall_ms })));
            self.raise_group_epoch();
        }
    }

    pub(super) fn is_assignment_due(&self) -> bool {
        self.may_assign && self.assigned.is_none() && self.group.state() == ConsumerState::Assigning
    }

    /// Computes the target of a small group, so that the response to a join can have partitions.
    pub(super) fn assign_if_small(&mut self) {
        let metadata = &**self.context.metadata;
        if self.is_assignment_due() && assignment::is_small(&self.group, metadata) {
            let assignor = self.group.assignor(&self.context.settings.consumer.assignors);
            self.put_target(assignment::compute(&self.group, assignor, metadata));
        }
    }

    pub(super) fn put_target(&mut self, computed: Result<TargetAssignment, ExceededLimit>) {
        self.assigned = Some(computed.and_then(|target| self.atomically(|draft| draft.write_target(target))));
    }

    /// Members may have come and gone while a job computed the target.
    fn write_target(&mut self, computed: TargetAssignment) -> Result<(), ExceededLimit> {
        let TargetAssignment { input, metadata_hash, targets } = computed;
        if input.group_epoch().epoch <= self.group.target_epoch().epoch {
            return Ok(());
        }
        let (limit, start) = (self.context.settings.consumer.max_assignment_bytes, self.bytes);
        let partitions_before = self.group.partition_count().max(self.reserved_partitions);
        for ((id, member), target) in input.members().zip(targets) {
            let successor = member.instance_id.as_ref().and_then(|instance| self.group.static_member(instance));
            let id = Arc::clone(successor.unwrap_or(id));
            if self.group.member(&id).is_some() && self.group.target(&id) != target {
                self.write(ConsumerRecord::Target(id, Some(target)));
            }
            if self.bytes - start > limit {
                return Err(format!("The assignment exceeds the limit of {limit} bytes. Split the group.").into());
            }
        }
        if !self.context.reserve(BYTES_PER_PARTITION * self.group.partition_count().saturating_sub(partitions_before)) {
            return Err(MEMORY_LIMIT.into());
        }
        if metadata_hash != self.group.group_epoch().metadata_hash {
            self.write(ConsumerRecord::GroupEpoch(Some(GroupEpoch { metadata_hash, ..self.group.group_epoch() })));
        }
        self.write_target_epoch(input.group_epoch().epoch);
        Ok(())
    }
}
