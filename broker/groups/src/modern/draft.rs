// SPDX-License-Identifier: Apache-2.0
//! The next batch of a group's records, with the snapshot that results from them.

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_coordinator::JournalRecord;

use super::assignment::{ComputedTarget, ExceededLimit, TargetAssignment};
use super::context::Context;
use super::record::{GroupEpoch, Member, Record, TargetEpoch};
use super::snapshot::{Schema, Snapshot};
use crate::error::MEMORY_LIMIT;
use crate::status::ModernState;

pub(crate) struct Draft<'a, 'b, K: Schema> {
    pub(crate) context: &'a mut Context<'b>,
    pub(crate) group: Snapshot<K>,
    /// Changes to it are not reverted.
    pub(crate) memory: &'a mut K::Memory,
    /// Whether the draft only shows if a request needs records. If it does, the request is handled again.
    pub(crate) is_trial: bool,
    /// Saves a trial the work for each item if the outcome cannot matter.
    pub(crate) skips_reconciliation: bool,
    pub(crate) records: Vec<JournalRecord>,
    /// The items that reconciliations have looked up.
    pub(crate) visited_items: usize,
    /// The size of `records`.
    pub(crate) bytes: usize,
    /// The members whose metadata or current assignment may have changed.
    pub(crate) changed_members: BTreeSet<Arc<str>>,
    /// Whether the assignment interval has passed.
    pub(crate) may_assign: bool,
    /// Postpones the next assignment.
    pub(crate) assignment_delay_ms: Option<i32>,
    /// The number of items for which the group has memory.
    pub(crate) reserved_items: usize,
    /// The outcome of the target assignment, if the draft has tried one.
    pub(crate) assigned: Option<Result<(), ExceededLimit>>,
}

impl<'a, 'b, K: Schema> Draft<'a, 'b, K> {
    pub(crate) fn new(context: &'a mut Context<'b>, group: Snapshot<K>, memory: &'a mut K::Memory) -> Self {
        let (records, changed_members) = (Vec::new(), BTreeSet::new());
        Self {
            context,
            group,
            records,
            bytes: 0,
            visited_items: 0,
            changed_members,
            memory,
            is_trial: false,
            skips_reconciliation: false,
            may_assign: false,
            assignment_delay_ms: None,
            reserved_items: 0,
            assigned: None,
        }
    }

    pub(crate) fn write(&mut self, record: Record<K>) {
        if let Record::Member(id, _) | Record::Current(id, _) = &record {
            self.changed_members.insert(Arc::clone(id));
        }
        // The request will be handled again, so the trial need not reconcile or index each item.
        self.skips_reconciliation |= self.is_trial;
        if self.is_trial && matches!(record, Record::Current(..) | Record::Target(..)) {
            return self.records.push(K::encode(&record.into_tombstone(), &self.context.group_id));
        }
        let encoded = K::encode(&record, &self.context.group_id);
        self.bytes += encoded.size();
        self.records.push(encoded);
        self.group.apply(record);
    }

    /// Discards the records of `change` if it fails.
    pub(crate) fn atomically<T, E>(&mut self, change: impl FnOnce(&mut Self) -> Result<T, E>) -> Result<T, E> {
        let (group, records, bytes) = (self.group.clone(), self.records.len(), self.bytes);
        change(self).inspect_err(|_| {
            (self.group, self.bytes) = (group, bytes);
            self.records.truncate(records);
        })
    }

    pub(crate) fn raise_group_epoch(&mut self) {
        let old = self.group.group_epoch();
        let epoch = old.epoch.saturating_add(1);
        self.write(Record::GroupEpoch(Some(GroupEpoch { epoch, ..old })));
        if self.group.size() == 0 {
            self.write_target_epoch(epoch);
        }
    }

    fn write_target_epoch(&mut self, epoch: i32) {
        self.write(Record::TargetEpoch(Some(TargetEpoch { epoch, timestamp: self.context.wall_ms })));
    }

    pub(crate) fn is_assignment_due(&self) -> bool {
        self.may_assign
            && self.assignment_delay_ms.is_none()
            && self.assigned.is_none()
            && self.group.state() == ModernState::Assigning
    }

    pub(crate) fn put_target(&mut self, computed: ComputedTarget<K>) {
        self.assigned = Some(computed.and_then(|target| self.atomically(|draft| draft.write_target(target))));
    }

    /// Members may have come and gone while a job computed the target.
    fn write_target(&mut self, computed: TargetAssignment<K>) -> Result<(), ExceededLimit> {
        let TargetAssignment { input, metadata_hash, targets } = computed;
        if input.group_epoch().epoch <= self.group.target_epoch().epoch {
            return Ok(());
        }
        let (limit, start) = (self.context.settings.max_assignment_bytes, self.bytes);
        let items_before = self.group.item_count().max(self.reserved_items);
        for ((id, member), target) in input.members().zip(targets) {
            let successor = member.instance_id().and_then(|instance| self.group.static_member(instance));
            let id = Arc::clone(successor.unwrap_or(id));
            if self.group.member(&id).is_some() && self.group.target(&id) != target {
                self.write(Record::Target(id, Some(target)));
            }
            if self.bytes - start > limit {
                return Err(format!("The assignment exceeds the limit of {limit} bytes. Split the group.").into());
            }
        }
        if !self.context.reserve(K::BYTES_PER_ITEM * self.group.item_count().saturating_sub(items_before)) {
            return Err(MEMORY_LIMIT.into());
        }
        if metadata_hash != self.group.group_epoch().metadata_hash {
            self.write(Record::GroupEpoch(Some(GroupEpoch { metadata_hash, ..self.group.group_epoch() })));
        }
        self.write_target_epoch(input.group_epoch().epoch);
        Ok(())
    }
}
