// SPDX-License-Identifier: Apache-2.0
//! The coordinator of the share partitions that are stored in one partition of `__share_group_state`.
//!
//! An operation changes the entry of its share partition immediately, but its response is held back until that entry is
//! committed. At most one append is in flight, and the next append collects the entries that have changed in the
//! meantime. A failed append is not undone: the coordinator writes its entries again, this time as snapshots. The
//! callers that waited for it get [`StateError::Unavailable`], which means that the operation may or may not take
//! effect.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;

use odradek_coordinator::{
    AppendError, AppendToken, BytesInFlight, ClusterMetadata, CoordinatorMachine, Effect, Growth, JournalRecord,
    MalformedRecord, RequestToken, StateMemory, Timers,
};
use odradek_model::{Account, MonotonicTime, ProducerId, SHARE_STATE_TOPIC, Timestamp, TopicId};

use crate::entry::Entry;
use crate::messages::{Operation, Outcome, ShareKey, StateError, StateResult};
use crate::packed::PackedState;
use crate::planted::PlantedBug;
use crate::records::{RecordType, Value, decode_key, encode_key};
use crate::settings::ShareStateSettings;
use crate::state::ShareState;

/// How long a deletion fences its state epoch: 120 times the 5 s for which a broker repeats an operation.
const MARKER_LIFETIME_MS: i64 = 600_000;
/// The pause after a failed append, which logs an error.
const RETRY_PAUSE_MS: i64 = 500;
/// An append takes no further entry at this size. With the largest snapshot it stays below 1 MiB.
const FULL_APPEND_BYTES: usize = 128 << 10;

type Effects = Vec<Effect<StateResult>>;
/// Entries that are not committed, with the responses that wait for them.
type Uncommitted = BTreeMap<ShareKey, Vec<(RequestToken, StateResult)>>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Timer {
    RetryAppend,
    RemoveMarker(ShareKey),
}

/// The share partitions of one journal.
#[derive(Debug)]
pub struct ShareCoordinator {
    settings: ShareStateSettings,
    is_serving: bool,
    metadata: Option<Arc<dyn ClusterMetadata>>,
    /// Bounded by `memory`. The other collections have a key at most once.
    entries: BTreeMap<ShareKey, Entry>,
    /// The existing topics that have or had entries.
    topics: BTreeSet<TopicId>,
    with_dead_letters: BTreeSet<ShareKey>,
    /// Waiting for an append. A key without an entry gets tombstones.
    changed: Uncommitted,
    /// The keys of `changed`, the oldest first.
    order: VecDeque<ShareKey>,
    in_flight: Uncommitted,
    /// Bounds the responses in `changed` and `in_flight`.
    waiting: BytesInFlight,
    next_append: u64,
    timers: Timers<Timer>,
    memory: StateMemory,
    /// The last time of day that a call has passed.
    wall_ms: Timestamp,
}

impl CoordinatorMachine for ShareCoordinator {
    const TOPIC: &'static str = SHARE_STATE_TOPIC;
    type Settings = ShareStateSettings;
    type Request = (ShareKey, Operation);
    type Response = StateResult;
    type Action = Infallible;
    type RecordError = MalformedRecord;

    fn new(settings: ShareStateSettings) -> Self {
        Self {
            memory: StateMemory::new(settings.memory.clone(), Self::TOPIC),
            settings,
            is_serving: false,
            metadata: None,
            entries: BTreeMap::new(),
            topics: BTreeSet::new(),
            with_dead_letters: BTreeSet::new(),
            changed: BTreeMap::new(),
            order: VecDeque::new(),
            in_flight: BTreeMap::new(),
            waiting: BytesInFlight::default(),
            next_append: 0,
            timers: Timers::default(),
            wall_ms: 0,
        }
    }

    fn replay(&mut self, _: Option<ProducerId>, key: &[u8], value: Option<&[u8]>) -> Result<(), MalformedRecord> {
        let (record_type, key) = decode_key(key)?;
        match (record_type, value.map(|value| Value::decode(record_type, value)).transpose()?) {
            (RecordType::Snapshot, Some(Value { snapshot_epoch, writer, sequence, change, history, account })) => {
                let state = change.map(|change| PackedState::new(ShareState::default().changed(&change)));
                self.entries
                    .insert(key, Entry { writer, sequence, state, history, snapshot_epoch, account, ..Entry::ABSENT });
            }
            (RecordType::Snapshot, None) => _ = self.entries.remove(&key),
            // Only the last update counts. If compaction has removed its snapshot, a later one follows.
            (RecordType::Update, Some(update)) => {
                if let Some(entry) = self.entries.get_mut(&key)
                    && entry.snapshot_epoch == update.snapshot_epoch
                {
                    (entry.update, entry.sequence) = (update.change, update.sequence);
                }
            }
            (RecordType::Update, None) => {}
        }
        Ok(())
    }

    fn loaded(&mut self, now: MonotonicTime, wall_ms: Timestamp) -> Effects {
        (self.is_serving, self.wall_ms) = (true, wall_ms);
        for (key, mut entry) in std::mem::take(&mut self.entries) {
            if let Some(update) = entry.update.take() {
                entry.state = entry.state.map(|state| PackedState::new(state.unpack().changed(&update)));
            }
            self.memory.charge(&entry.account, entry.bytes(&key));
            self.insert(key, entry, now);
        }
        Vec::new()
    }

    fn set_metadata(&mut self, metadata: Arc<dyn ClusterMetadata>, _: Option<&[Arc<str>]>) -> Effects {
        let before = self.topics.len();
        self.topics.retain(|topic| metadata.topic_name(*topic).is_some());
        self.metadata = Some(metadata);
        let has_deletions = self.topics.len() < before;
        let has_deletions = has_deletions && !self.settings.planted.has(PlantedBug::DeletedTopicKept);
        if has_deletions {
            let deleted = self.entries.keys().filter(|key| !self.topics.contains(&key.partition.topic));
            for key in deleted.cloned().collect::<Vec<_>>() {
                self.remove(&key);
            }
        }
        self.append(self.wall_ms).into_iter().collect()
    }

    fn is_serving(&self) -> bool {
        self.is_serving
    }

    fn handle_for(
        &mut self,
        account: &Account,
        token: RequestToken,
        request: Self::Request,
        now: MonotonicTime,
        wall_ms: Timestamp,
    ) -> Effects {
        let (key, operation) = request;
        let has_room = match operation {
            Operation::Load { .. } | Operation::Preview { .. } => self.waiting.admits_any(),
            _ => self.waiting.admits(0),
        };
        if !self.is_serving || !has_room {
            return vec![Effect::Reply { token, response: Err(StateError::Unavailable) }];
        }
        self.change_account(&key, account);
        let response = self.execute(account, &key, operation, now, wall_ms);
        let reply = match self.changed.get_mut(&key).or(self.in_flight.get_mut(&key)) {
            _ if self.settings.planted.has(PlantedBug::AnsweredBeforeStored) => Some(Effect::Reply { token, response }),
            Some(responses) => {
                self.waiting.add(response_bytes(&response));
                responses.push((token, response));
                None
            }
            None => Some(Effect::Reply { token, response }),
        };
        reply.into_iter().chain(self.append(wall_ms)).collect()
    }

    fn appended(
        &mut self,
        _: AppendToken,
        outcome: Result<(), AppendError>,
        now: MonotonicTime,
        wall_ms: Timestamp,
    ) -> Effects {
        let mut effects = Vec::new();
        for (key, responses) in std::mem::take(&mut self.in_flight) {
            for (token, response) in responses {
                self.waiting.remove(response_bytes(&response));
                effects.push(Effect::Reply { token, response: outcome.or(Err(StateError::Unavailable)).and(response) });
            }
            if outcome.is_err() {
                if let Some(entry) = self.entries.get_mut(&key) {
                    entry.update = None;
                }
                self.mark_changed(&key);
                self.timers.schedule(Timer::RetryAppend, MonotonicTime(now.0.saturating_add(RETRY_PAUSE_MS)));
            }
        }
        effects.extend(self.append(wall_ms));
        effects
    }

    fn next_deadline(&self) -> Option<MonotonicTime> {
        self.timers.next()
    }

    fn tick(&mut self, now: MonotonicTime, wall_ms: Timestamp) -> Effects {
        while let Some(timer) = self.timers.pop_due(now) {
            if let Timer::RemoveMarker(key) = timer {
                self.remove(&key);
            }
        }
        self.append(wall_ms).into_iter().collect()
    }

    fn unload(&mut self) -> Effects {
        let old = std::mem::replace(self, Self::new(self.settings.clone()));
        let waiting = old.in_flight.into_values().chain(old.changed.into_values()).flatten();
        waiting.map(|(token, _)| Effect::Reply { token, response: Err(StateError::Unavailable) }).collect()
    }
}

impl ShareCoordinator {
    /// Switches a planted bug on.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub fn plant(&mut self, bug: PlantedBug) {
        self.settings.planted.bug = Some(bug);
    }

    /// The share partitions with dead letters that are not written yet. Their leaders have to load them.
    pub fn pending_dead_letters(&self) -> Vec<ShareKey> {
        self.with_dead_letters.iter().cloned().collect()
    }

    /// All share partitions with their newest state, committed or not.
    pub fn states(&self) -> impl Iterator<Item = (&ShareKey, Cow<'_, ShareState>)> {
        self.entries.iter().filter_map(|(key, entry)| Some((key, entry.state.as_ref()?.unpack())))
    }

    /// The keys of [`Self::states`] with their accounts, without the cost of unpacking the states.
    pub fn keys(&self) -> impl Iterator<Item = (&ShareKey, &Account)> {
        self.entries.iter().filter(|(_, entry)| entry.state.is_some()).map(|(key, entry)| (key, &entry.account))
    }

    fn execute(
        &mut self,
        account: &Account,
        key: &ShareKey,
        operation: Operation,
        now: MonotonicTime,
        wall_ms: Timestamp,
    ) -> StateResult {
        if !matches!(i16::try_from(key.group.len()), Ok(1..)) {
            return Err(StateError::Invalid);
        }
        let old = self.entries.get(key);
        // That includes a deletion. The partition may be newer than this broker's metadata, and would then lack its marker.
        if old.is_none() && !self.has_partition(key) {
            return Err(StateError::UnknownPartition);
        }
        let (outcome, new) = old.unwrap_or(&Entry::ABSENT).decide(operation, &self.settings, wall_ms)?;
        let Some(mut new) = new else { return Ok(outcome) };
        new.account.clone_from(old.map_or(account, |old| &old.account));
        let (before, after) = (old.map_or(0, |old| old.bytes(key)), new.bytes(key));
        let added = after.saturating_sub(before);
        let is_new = old.is_none() && new.state.is_some();
        let growth = if is_new { Growth::NewKey(added) } else { Growth::ExistingKey(added) };
        if !self.memory.reserve(&new.account, growth, now) {
            return Err(StateError::Full);
        }
        self.memory.release(&new.account, before.saturating_sub(after));
        self.insert(key.clone(), new, now);
        self.mark_changed(key);
        Ok(outcome)
    }

    /// Charges an existing entry to the account that its group has now. That needs no memory, so it is never rejected.
    fn change_account(&mut self, key: &ShareKey, account: &Account) {
        if !account.is_common()
            && let Some(entry) = self.entries.get_mut(key)
            && entry.account != *account
        {
            self.memory.release(&entry.account, entry.bytes(key));
            (entry.account, entry.update) = (account.clone(), None);
            self.memory.charge(account, entry.bytes(key));
            self.mark_changed(key);
        }
    }

    fn has_partition(&self, key: &ShareKey) -> bool {
        self.metadata.as_ref().is_none_or(|metadata| {
            let topic = metadata.topic_name(key.partition.topic).and_then(|name| metadata.topic(name));
            topic.is_some_and(|(_, partitions)| (0..partitions).contains(&key.partition.partition))
        })
    }

    fn insert(&mut self, key: ShareKey, entry: Entry, now: MonotonicTime) {
        self.release(&key);
        match &entry.state {
            Some(state) if state.has_pending_dead_letters() => _ = self.with_dead_letters.insert(key.clone()),
            Some(_) => {}
            None => {
                let at = MonotonicTime(now.0.saturating_add(MARKER_LIFETIME_MS));
                self.timers.schedule(Timer::RemoveMarker(key.clone()), at);
            }
        }
        self.topics.insert(key.partition.topic);
        self.entries.insert(key, entry);
    }

    fn remove(&mut self, key: &ShareKey) {
        self.release(key);
        if let Some(entry) = self.entries.remove(key) {
            self.memory.release(&entry.account, entry.bytes(key));
        }
        self.mark_changed(key);
    }

    /// Undoes the bookkeeping for an entry that is replaced or removed next.
    fn release(&mut self, key: &ShareKey) {
        let Some(entry) = self.entries.get(key) else { return };
        self.with_dead_letters.remove(key);
        if entry.state.is_none() {
            self.timers.cancel(&Timer::RemoveMarker(key.clone()));
        }
    }

    fn mark_changed(&mut self, key: &ShareKey) {
        if !self.changed.contains_key(key) {
            self.changed.insert(key.clone(), Vec::new());
            self.order.push_back(key.clone());
        }
    }

    /// The next append, if one may start.
    fn append(&mut self, wall_ms: Timestamp) -> Option<Effect<StateResult>> {
        self.wall_ms = wall_ms;
        if self.order.is_empty() || !self.in_flight.is_empty() || self.timers.is_scheduled(&Timer::RetryAppend) {
            return None;
        }
        let (mut records, mut bytes) = (Vec::new(), 0);
        while bytes < FULL_APPEND_BYTES
            && let Some(key) = self.order.pop_front()
        {
            let earlier = records.len();
            let tombstone = |record_type| JournalRecord { key: encode_key(record_type, &key), value: None };
            match self.entries.get_mut(&key) {
                Some(entry) => records.push(entry.next_record(&key, wall_ms)),
                None => records.extend([RecordType::Update, RecordType::Snapshot].map(tombstone)),
            }
            bytes += records[earlier..].iter().map(JournalRecord::size).sum::<usize>();
            self.in_flight.extend(self.changed.remove_entry(&key));
        }
        let token = AppendToken(self.next_append);
        self.next_append += 1;
        Some(Effect::Append { token, producer: None, records })
    }
}

fn response_bytes(response: &StateResult) -> usize {
    match response {
        Ok(Outcome::Loaded(loaded)) => size_of_val(&loaded.state.ranges[..]),
        _ => 0,
    }
}
