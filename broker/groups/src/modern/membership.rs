// SPDX-License-Identifier: Apache-2.0
//! How members join, replace each other, are fenced and leave.

use std::sync::Arc;

use super::draft::Draft;
use super::kind::GroupKind;
use super::record::{CurrentAssignment, Member, MemberState, Record};
use super::snapshot::Snapshot;
use crate::error::{GroupError, Refusal};
use crate::messages::{ConsumerHeartbeat, LeaveGroup, LeaveGroupResponse, MemberIdentity, Sender};
use crate::partitions::SortedSet;
use crate::planted::PlantedBug;
use crate::records::MAX_KEY_TEXT;

/// Of a member, instance or rack id. Clients send a UUID, and Java allows 249 characters for an instance id.
pub(crate) const MAX_ID_BYTES: usize = 1_024;
/// Maximum size of a group's members, as for classic groups: 10,000 with a few topics, or 1,000 with 200.
const MAX_MEMBERS_BYTES: usize = 16 << 20;
/// Each of the three records of a member repeats the group id. Counting it twice keeps their keys within half a batch.
const GROUP_IDS_PER_MEMBER: usize = 6;

/// What an accepted heartbeat means for its member.
pub(crate) enum Admission {
    /// It joins or is in the group. `replaced` is the static member whose place it takes.
    Stays {
        replaced: Option<Arc<str>>,
    },
    Left,
}

impl Sender<'_> {
    pub(crate) fn validate(&self) -> Result<(), Refusal> {
        let invalid = |message: &str| Err(Refusal::new(GroupError::InvalidRequest, message));
        if self.group_id.is_empty() {
            return invalid("GroupId can't be empty.");
        }
        let ids = [
            ("member", Some(self.member_id), MAX_ID_BYTES),
            ("group", Some(self.group_id), MAX_KEY_TEXT),
            ("instance", self.instance_id, MAX_ID_BYTES),
            ("rack", self.rack_id, MAX_ID_BYTES),
        ];
        for (kind, id, limit) in ids {
            if id.is_some_and(|id| id.len() > limit || id.trim().is_empty()) {
                return invalid(&format!("The {kind} id must not be blank or longer than {limit} bytes."));
            }
        }
        match self.member_epoch {
            ConsumerHeartbeat::JOIN_EPOCH if self.rebalance_timeout_ms.is_none() => {
                return invalid("A member that joins must send its rebalance timeout.");
            }
            ConsumerHeartbeat::STATIC_LEAVE_EPOCH if self.instance_id.is_none() => {
                return invalid("Only a member with an instance id can leave with epoch -2.");
            }
            ..ConsumerHeartbeat::STATIC_LEAVE_EPOCH => return invalid("The member epoch must be at least -2."),
            _ => {}
        }
        Ok(())
    }
}

impl<K: GroupKind> Draft<'_, '_, K> {
    /// Checks the member and its epoch, and carries out a leave.
    ///
    /// After a lost response the previous epoch is valid, if the member `may_keep` all that it owns
    /// (`throwIfConsumerGroupMemberEpochIsInvalid`).
    pub(crate) fn admit(
        &mut self,
        sender: &Sender<'_>,
        owned: Option<&SortedSet<K::Item>>,
        may_keep: impl Fn(&CurrentAssignment<K::Item>, &K::Item) -> bool,
    ) -> Result<Admission, Refusal> {
        let (id, epoch) = (sender.member_id, sender.member_epoch);
        if epoch == ConsumerHeartbeat::JOIN_EPOCH {
            return Ok(Admission::Stays { replaced: self.replaced_member(sender)? });
        }
        let member = self.find_member(id, sender.instance_id.map(Arc::as_ref)).map_err(|error| match error {
            GroupError::UnknownMemberId => {
                Refusal::new(error, format!("Member {id} is not a member of group {}.", sender.group_id))
            }
            _ => error.into(),
        })?;
        if member.is_classic() {
            return Err(GroupError::UnknownMemberId.into());
        } else if epoch < 0 {
            if self.leave(id, epoch) {
                self.raise_group_epoch();
            }
            return Ok(Admission::Left);
        }
        let current = self.group.current(id);
        let is_assigned = |owned: &SortedSet<_>| {
            if self.context.planted.has(PlantedBug::PreviousEpochWithForeignPartitions) {
                return true;
            }
            owned.as_slice().iter().all(|item| may_keep(current, item))
        };
        let is_previous = epoch < current.epoch && epoch == current.previous_epoch;
        let is_valid = epoch == current.epoch || (is_previous && owned.is_some_and(is_assigned));
        let is_known = current.state != MemberState::Unknown || owned.is_some_and(SortedSet::is_empty);
        if is_valid && is_known {
            return Ok(Admission::Stays { replaced: None });
        }
        let message = format!("The member sent epoch {epoch} and has epoch {}. It has to join again.", current.epoch);
        Err(Refusal::new(GroupError::FencedMemberEpoch, message))
    }

    /// Adds or updates a member, which takes the place of the static member `replaced`.
    pub(crate) fn write_member(
        &mut self,
        id: &Arc<str>,
        member: Arc<K::Member>,
        replaced: Option<&Arc<str>>,
    ) -> Result<(), Refusal> {
        let before = self.group.clone();
        if let Some(replaced) = replaced.filter(|replaced| *replaced != id) {
            self.write_tombstones(replaced);
        }
        self.write(Record::Member(Arc::clone(id), Some(member)));
        if let Some(replaced) = replaced {
            let current = CurrentAssignment { epoch: 0, previous_epoch: 0, ..before.current(replaced).clone() };
            self.write(Record::Target(Arc::clone(id), Some(before.target(replaced))));
            self.write(Record::Current(Arc::clone(id), Some(Arc::new(current))));
        }
        self.check_limits(&before)
    }

    /// Stores the next step of a member's reconciliation, unless it is none. Returns whether its assignment has changed.
    pub(crate) fn write_current(&mut self, id: &Arc<str>, next: CurrentAssignment<K::Item>) -> bool {
        let current = self.group.current(id);
        self.visited_items += self.group.target(id).len().max(current.assigned.len());
        let has_changed = next.assigned != current.assigned;
        if next != *current {
            let next = CurrentAssignment { previous_epoch: current.epoch, ..next };
            self.write(Record::Current(Arc::clone(id), Some(Arc::new(next))));
        }
        has_changed
    }

    /// The static member whose place a joining member takes. It can have the same member id.
    fn replaced_member(&self, request: &Sender<'_>) -> Result<Option<Arc<str>>, Refusal> {
        let id = request.member_id;
        if self.group.member(id).is_some_and(|known| known.instance_id() != request.instance_id || known.is_classic()) {
            return Err(Refusal::new(GroupError::InvalidRequest, "Another member has this member id."));
        }
        let holder = request.instance_id.and_then(|instance| self.group.static_member(instance));
        let Some(holder) = holder else { return Ok(None) };
        let is_classic = self.group.member(holder).is_some_and(|member| member.is_classic());
        if is_classic || self.group.current(holder).epoch == ConsumerHeartbeat::STATIC_LEAVE_EPOCH {
            Ok(Some(Arc::clone(holder)))
        } else if holder == id {
            // It was fenced, or the response to its join was lost.
            Ok(None)
        } else {
            let message = format!("Member {holder} has this instance id until it leaves or its session expires.");
            Err(Refusal::new(GroupError::UnreleasedInstanceId, message))
        }
    }

    /// A group that is above a lowered limit can stay so, but not grow.
    fn check_limits(&self, before: &Snapshot<K>) -> Result<(), Refusal> {
        let keys = GROUP_IDS_PER_MEMBER * self.context.group_id.len();
        let both = [before, &self.group];
        let members = format!("members (group.{}.max.size)", K::TYPE.name());
        let limits = [
            (both.map(Snapshot::size), K::max_size(self.context.settings), &*members),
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
    pub(crate) fn remove_member(&mut self, id: &Arc<str>) {
        if let Some(member) = self.group.member(id).cloned() {
            self.write_tombstones(id);
            K::member_removed(self, &member);
        }
    }

    fn write_tombstones(&mut self, id: &Arc<str>) {
        self.write(Record::Current(Arc::clone(id), None));
        self.write(Record::Target(Arc::clone(id), None));
        self.write(Record::Member(Arc::clone(id), None));
    }

    /// Checks that the group has the member, and that its instance id is not fenced.
    pub(crate) fn find_member(&self, id: &str, instance: Option<&str>) -> Result<&Arc<K::Member>, GroupError> {
        match instance.map(|instance| self.group.static_member(instance)) {
            Some(None) => Err(GroupError::UnknownMemberId),
            Some(Some(holder)) if **holder != *id => Err(GroupError::FencedInstanceId),
            _ => self.group.member(id).ok_or(GroupError::UnknownMemberId),
        }
    }

    /// Leaves with one of the two epochs for that. Returns whether the caller has to raise the group epoch.
    pub(super) fn leave(&mut self, id: &Arc<str>, epoch: i32) -> bool {
        let current = self.group.current(id);
        if epoch == ConsumerHeartbeat::LEAVE_EPOCH {
            self.remove_member(id);
        } else if current.epoch != epoch {
            let assigned = current.assigned.clone();
            let left =
                CurrentAssignment { epoch, state: MemberState::Stable, assigned, revoking: Vec::new(), ..*current };
            self.write(Record::Current(Arc::clone(id), Some(Arc::new(left))));
        }
        epoch == ConsumerHeartbeat::LEAVE_EPOCH
    }

    /// LeaveGroup, by which administrators also remove members with the new protocols.
    pub(crate) fn remove_members(&mut self, request: &LeaveGroup) -> LeaveGroupResponse {
        let members: Vec<_> =
            request.members.iter().map(|member| (member.clone(), self.remove_named(member).err())).collect();
        if members.iter().any(|(_, error)| error.is_none()) {
            self.raise_group_epoch();
        }
        LeaveGroupResponse { error: None, members }
    }

    fn remove_named(&mut self, member: &MemberIdentity) -> Result<(), GroupError> {
        let instance = member.group_instance_id.as_deref();
        let holder =
            instance.filter(|_| member.member_id.is_empty()).and_then(|instance| self.group.static_member(instance));
        let id = Arc::clone(holder.unwrap_or(&member.member_id));
        self.find_member(&id, instance)?;
        self.remove_member(&id);
        Ok(())
    }
}
