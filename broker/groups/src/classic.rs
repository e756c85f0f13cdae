// SPDX-License-Identifier: Apache-2.0
//! One classic group: its members, generation and state (`ClassicGroup` in Kafka). The coordinator, not the group,
//! manages the timers and writes to the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::RequestToken;
use odradek_model::{MonotonicTime, Timestamp};

use crate::messages::protocols_bytes;
use crate::records::{CommittedOffset, GroupValue, MemberValue};
use crate::status::ClassicState;
use crate::subscription::Subscription;
use crate::unstored::Unstored;
use crate::{GroupError, JoinGroupResponse, JoinedMember, Protocol};

/// The protocol type of consumers, whose subscriptions the coordinator parses.
pub(crate) const CONSUMER: &str = "consumer";

/// What a member has beside its strings: the suffix of its id, its host, timeouts and lengths.
const BYTES_PER_MEMBER: usize = 100;

/// The size of a member, with all its protocols and without its assignment. Its id repeats its instance or client id, and
/// its timer the name of the group.
pub(crate) fn member_bytes(group: &str, instance: Option<&str>, client_id: &str, protocols: &[Protocol]) -> usize {
    BYTES_PER_MEMBER + group.len() + 2 * (instance.map_or(0, str::len) + client_id.len()) + protocols_bytes(protocols)
}

/// A member of a group.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) id: Arc<str>,
    pub(crate) instance: Option<Arc<str>>,
    pub(crate) client_id: Arc<str>,
    pub(crate) client_host: Arc<str>,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) session_timeout_ms: i32,
    /// In the order of preference; at least one, with distinct names.
    pub(crate) protocols: Vec<Protocol>,
    pub(crate) assignment: Bytes,
    /// The JoinGroup request that waits for the next generation.
    pub(crate) awaiting_join: Option<RequestToken>,
    /// The SyncGroup request that waits for the assignment.
    pub(crate) awaiting_sync: Option<RequestToken>,
    /// Whether its first join is not complete. Such a member sends no heartbeats yet.
    pub(crate) is_new: bool,
}

impl Member {
    /// See [`member_bytes`].
    pub(crate) fn bytes(&self, group: &str) -> usize {
        member_bytes(group, self.instance.as_deref(), &self.client_id, &self.protocols)
    }

    pub(crate) fn metadata(&self, protocol: Option<&str>) -> Bytes {
        let found = self.protocols.iter().find(|p| Some(p.name.as_ref()) == protocol);
        found.map_or_default(|p| p.metadata.clone())
    }

    /// Whether the member waits for a response. It sends no heartbeats meanwhile, so its session must not expire
    /// (`ClassicGroupMember.hasSatisfiedHeartbeat`).
    pub(crate) fn is_awaiting_response(&self) -> bool {
        !self.is_new && (self.awaiting_join.is_some() || self.awaiting_sync.is_some())
    }
}

/// A classic group.
#[derive(Clone, Debug)]
pub(crate) struct ClassicGroup {
    pub(crate) id: Arc<str>,
    pub(crate) state: ClassicState,
    pub(crate) previous_state: ClassicState,
    /// When the group entered its state; `None` if it was loaded from an old record without this time.
    pub(crate) state_timestamp: Option<Timestamp>,
    pub(crate) generation: i32,
    pub(crate) protocol_type: Option<Arc<str>>,
    pub(crate) protocol: Option<Arc<str>>,
    pub(crate) leader: Option<Arc<str>>,
    pub(crate) members: BTreeMap<Arc<str>, Member>,
    /// Instance id to member id.
    pub(crate) static_members: BTreeMap<Arc<str>, Arc<str>>,
    /// Members that got their id but have not joined with it yet (KIP-394).
    pub(crate) pending_join: BTreeSet<Arc<str>>,
    /// Members of this generation that have not sent a SyncGroup yet.
    pub(crate) pending_sync: BTreeSet<Arc<str>>,
    /// Number of members that support a protocol.
    supported: BTreeMap<Arc<str>, usize>,
    /// Subscribed topics of protocol type `consumer`; `None` if unknown.
    pub(crate) subscribed: Option<Subscription>,
    /// Whether a member joined during the initial rebalance delay.
    pub(crate) new_member_added: bool,
    /// The current initial rebalance delay and the remaining time after it, in milliseconds. `None` if the join
    /// timer is a rebalance timeout.
    pub(crate) initial_wait: Option<(i64, i64)>,
    /// The generation of the sync timer.
    pub(crate) sync_generation: i32,
    /// The sum of [`Member::bytes`].
    pub(crate) bytes: usize,
    /// The [`member_bytes`] of the JoinGroup requests since the last generation or record.
    pub(crate) received_bytes: usize,
    /// The earliest time for the next generation, or for the next record of a stable group.
    pub(crate) next_rewrite: MonotonicTime,
    pub(crate) unstored: Unstored,
    /// Whether the group is in the coordinator's queue of records.
    pub(crate) is_queued: bool,
}

impl ClassicGroup {
    pub(crate) fn new(id: Arc<str>, wall_ms: Timestamp) -> Self {
        Self {
            id,
            state: ClassicState::Empty,
            previous_state: ClassicState::Empty,
            state_timestamp: Some(wall_ms),
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            pending_join: BTreeSet::new(),
            pending_sync: BTreeSet::new(),
            supported: BTreeMap::new(),
            subscribed: None,
            new_member_added: false,
            initial_wait: None,
            sync_generation: 0,
            bytes: 0,
            received_bytes: 0,
            next_rewrite: MonotonicTime(i64::MIN),
            unstored: Unstored::default(),
            is_queued: false,
        }
    }

    /// Restores a group from its record.
    pub(crate) fn from_value(id: Arc<str>, value: &GroupValue) -> Self {
        let mut group = Self::new(id, 0);
        group.state_timestamp = (value.state_timestamp != -1).then_some(value.state_timestamp);
        group.generation = value.generation;
        group.protocol_type = (!value.protocol_type.is_empty()).then(|| Arc::clone(&value.protocol_type));
        group.protocol.clone_from(&value.protocol);
        group.leader.clone_from(&value.leader);
        group.state = if value.members.is_empty() { ClassicState::Empty } else { ClassicState::Stable };
        for member in &value.members {
            let name = value.protocol.clone().unwrap_or_else(|| Arc::from(""));
            let rebalance = member.rebalance_timeout_ms;
            group.add(Member {
                id: Arc::clone(&member.member_id),
                instance: member.group_instance_id.clone(),
                client_id: Arc::clone(&member.client_id),
                client_host: Arc::clone(&member.client_host),
                rebalance_timeout_ms: if rebalance == -1 { member.session_timeout_ms } else { rebalance },
                session_timeout_ms: member.session_timeout_ms,
                protocols: vec![Protocol { name, metadata: member.subscription.clone() }],
                assignment: member.assignment.clone(),
                awaiting_join: None,
                awaiting_sync: None,
                is_new: false,
            });
        }
        group.subscribed = group.compute_subscribed();
        group
    }

    /// The record of this generation with the given assignments.
    pub(crate) fn to_value(&self, assignment: impl Fn(&Member) -> Bytes) -> GroupValue {
        let member = |m: &Member| MemberValue {
            member_id: Arc::clone(&m.id),
            group_instance_id: m.instance.clone(),
            client_id: Arc::clone(&m.client_id),
            client_host: Arc::clone(&m.client_host),
            rebalance_timeout_ms: m.rebalance_timeout_ms,
            session_timeout_ms: m.session_timeout_ms,
            subscription: m.metadata(self.protocol.as_deref()),
            assignment: assignment(m),
        };
        GroupValue {
            protocol_type: self.protocol_type.clone().unwrap_or_else(|| Arc::from("")),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            state_timestamp: self.state_timestamp.unwrap_or(-1),
            members: self.members.values().map(member).collect(),
        }
    }

    pub(crate) fn transition(&mut self, state: ClassicState, wall_ms: Timestamp) {
        use ClassicState::{CompletingRebalance, Empty, PreparingRebalance, Stable};
        let allowed = match state {
            Empty | CompletingRebalance => matches!(self.state, PreparingRebalance),
            PreparingRebalance => matches!(self.state, Stable | CompletingRebalance | Empty),
            Stable => matches!(self.state, CompletingRebalance),
        };
        assert!(allowed, "invalid group state transition from {} to {}", self.state.name(), state.name());
        self.previous_state = self.state;
        self.state = state;
        self.state_timestamp = Some(wall_ms);
        self.unstored = Unstored::default();
    }

    pub(crate) fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    /// Adds a member whose protocols the group supports.
    pub(crate) fn add(&mut self, member: Member) {
        if let Some(instance) = &member.instance {
            self.static_members.insert(Arc::clone(instance), Arc::clone(&member.id));
        }
        if self.leader.is_none() {
            self.leader = Some(Arc::clone(&member.id));
        }
        self.count_protocols(&member.protocols, true);
        self.bytes += member.bytes(&self.id);
        self.pending_join.remove(&member.id);
        self.members.insert(Arc::clone(&member.id), member);
    }

    /// Removes a member, or a pending one. If it was the leader, another member becomes leader.
    pub(crate) fn remove(&mut self, member_id: &str) -> Option<Member> {
        let removed = self.members.remove(member_id);
        if let Some(member) = &removed {
            self.count_protocols(&member.protocols, false);
            self.bytes -= member.bytes(&self.id);
            if let Some(instance) = &member.instance
                && self.static_members.get(instance).is_some_and(|id| **id == *member_id)
            {
                self.static_members.remove(instance);
            }
        }
        if self.is_leader(member_id) {
            self.leader = self.members.keys().next().cloned();
        }
        self.pending_join.remove(member_id);
        self.pending_sync.remove(member_id);
        removed
    }

    /// Replaces a member's protocols and timeouts.
    pub(crate) fn update_member(
        &mut self,
        member_id: &str,
        protocols: &[Protocol],
        rebalance_timeout_ms: i32,
        session_timeout_ms: i32,
    ) {
        let Some(member) = self.members.get_mut(member_id) else { return };
        member.rebalance_timeout_ms = rebalance_timeout_ms;
        member.session_timeout_ms = session_timeout_ms;
        let old = std::mem::replace(&mut member.protocols, protocols.to_vec());
        self.count_protocols(&old, false);
        self.count_protocols(protocols, true);
        self.bytes = self.bytes - protocols_bytes(&old) + protocols_bytes(protocols);
    }

    /// Gives a static member a new id. Returns the JoinGroup and SyncGroup requests that waited under the old id.
    pub(crate) fn replace_static(
        &mut self,
        instance: &Arc<str>,
        old_id: &str,
        new_id: &Arc<str>,
    ) -> (Option<RequestToken>, Option<RequestToken>) {
        let Some(mut member) = self.members.remove(old_id) else { return (None, None) };
        let waiting = (member.awaiting_join.take(), member.awaiting_sync.take());
        member.id = Arc::clone(new_id);
        member.is_new = false;
        self.members.insert(Arc::clone(new_id), member);
        if self.is_leader(old_id) {
            self.leader = Some(Arc::clone(new_id));
        }
        self.pending_sync.remove(old_id);
        self.static_members.insert(Arc::clone(instance), Arc::clone(new_id));
        waiting
    }

    fn count_protocols(&mut self, protocols: &[Protocol], add: bool) {
        for protocol in protocols {
            let count = self.supported.entry(Arc::clone(&protocol.name)).or_default();
            *count = if add { *count + 1 } else { count.saturating_sub(1) };
            if *count == 0 {
                self.supported.remove(&protocol.name);
            }
        }
    }

    /// Whether a member with these protocols can join the group.
    pub(crate) fn supports_protocols(&self, protocol_type: &str, protocols: &[Protocol]) -> bool {
        if self.state == ClassicState::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        let all = self.members.len();
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|p| self.supported.get(&p.name).copied().unwrap_or(0) == all)
    }

    /// The protocol that most members prefer among those that all support. Ties are resolved by name.
    pub(crate) fn select_protocol(&self) -> Option<Arc<str>> {
        let common = |name: &Arc<str>| self.supported.get(name).copied() == Some(self.members.len());
        let mut votes: BTreeMap<&Arc<str>, usize> = BTreeMap::new();
        for member in self.members.values() {
            if let Some(protocol) = member.protocols.iter().find(|p| common(&p.name)) {
                *votes.entry(&protocol.name).or_default() += 1;
            }
        }
        let most = votes.values().copied().max()?;
        votes.into_iter().find(|(_, count)| *count == most).map(|(name, _)| Arc::clone(name))
    }

    pub(crate) fn awaiting_join_count(&self) -> usize {
        self.members.values().filter(|member| member.awaiting_join.is_some()).count()
    }

    pub(crate) fn have_all_joined(&self) -> bool {
        self.pending_join.is_empty() && self.members.values().all(|member| member.awaiting_join.is_some())
    }

    /// The maximum rebalance timeout of the members. At least 1, as a timer of no duration would expire again and again.
    pub(crate) fn rebalance_timeout_ms(&self) -> i64 {
        self.members.values().map(|member| i64::from(member.rebalance_timeout_ms)).max().unwrap_or(0).max(1)
    }

    /// If the leader has not rejoined, makes a member leader that has. Returns false if no member has rejoined.
    pub(crate) fn elect_joined_leader(&mut self) -> bool {
        let Some(leader) = &self.leader else { return false };
        if self.members.get(leader).is_some_and(|member| member.awaiting_join.is_some()) {
            return true;
        }
        let joined = self.members.values().find(|member| member.awaiting_join.is_some());
        match joined.map(|member| Arc::clone(&member.id)) {
            Some(id) => {
                self.leader = Some(id);
                true
            }
            None => false,
        }
    }

    /// Begins the next generation: `CompletingRebalance` if there are members, otherwise `Empty`.
    pub(crate) fn begin_next_generation(&mut self, wall_ms: Timestamp) {
        self.generation = self.generation.checked_add(1).unwrap_or(0);
        self.protocol = if self.members.is_empty() { None } else { self.select_protocol() };
        self.subscribed = self.compute_subscribed();
        let next = if self.members.is_empty() { ClassicState::Empty } else { ClassicState::CompletingRebalance };
        self.transition(next, wall_ms);
        self.pending_sync.clear();
    }

    /// Checks that the group has the member, and that its instance id is not fenced (KIP-345).
    pub(crate) fn check_member(&self, member_id: &str, instance: Option<&str>) -> Result<(), GroupError> {
        if let Some(instance) = instance {
            match self.static_members.get(instance) {
                None => return Err(GroupError::UnknownMemberId),
                Some(id) if **id != *member_id => return Err(GroupError::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member_id) { Ok(()) } else { Err(GroupError::UnknownMemberId) }
    }

    /// The members for the response to the leader.
    pub(crate) fn joined_members(&self) -> Vec<JoinedMember> {
        let joined = |member: &Member| JoinedMember {
            member_id: Arc::clone(&member.id),
            group_instance_id: member.instance.clone(),
            metadata: member.metadata(self.protocol.as_deref()),
        };
        self.members.values().map(joined).collect()
    }

    /// The successful response to a join of the current generation.
    pub(crate) fn join_response(&self, member_id: &Arc<str>) -> JoinGroupResponse {
        JoinGroupResponse {
            error: None,
            generation_id: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            leader: self.leader.clone().unwrap_or_else(|| Arc::from("")),
            skip_assignment: false,
            member_id: Arc::clone(member_id),
            members: if self.is_leader(member_id) { self.joined_members() } else { Vec::new() },
        }
    }

    /// Whether the members are consumers, so that their subscriptions are known.
    pub(crate) fn is_of_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// Whether members are subscribed to the topic, so that its offsets must not expire.
    pub(crate) fn is_subscribed(&self, topic: &str) -> bool {
        match &self.subscribed {
            Some(topics) => topics.contains(topic),
            None => self.is_of_consumers(),
        }
    }

    /// The time at which the retention of an offset starts; `None` if the offset cannot expire in this state
    /// (`ClassicGroup.offsetExpirationCondition`).
    pub(crate) fn retention_start(&self, offset: &CommittedOffset) -> Option<Timestamp> {
        match &self.protocol_type {
            None => Some(offset.commit_timestamp),
            // Kafka looks only at the state, and deletes offsets that were committed while the group was empty too early.
            Some(_) if self.state == ClassicState::Empty => {
                Some(self.state_timestamp.unwrap_or(i64::MIN).max(offset.commit_timestamp))
            }
            Some(kind) if **kind == *CONSUMER && self.subscribed.is_some() && self.state == ClassicState::Stable => {
                Some(offset.commit_timestamp)
            }
            Some(_) => None,
        }
    }

    fn compute_subscribed(&self) -> Option<Subscription> {
        if !self.is_of_consumers() {
            return None;
        }
        if self.members.is_empty() {
            return Some(Subscription::default());
        }
        let protocol = self.protocol.as_deref()?;
        let metadata: Vec<Bytes> = self.members.values().map(|member| member.metadata(Some(protocol))).collect();
        Subscription::of_members(&metadata)
    }
}
