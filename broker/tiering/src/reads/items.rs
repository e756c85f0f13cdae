// SPDX-License-Identifier: Apache-2.0
//! The lists, indexes and blocks in memory: which account pays for them, and which ones are evicted first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included};

use odradek_model::{Account, Allowances, MonotonicTime, Offset};

use super::load::{Extent, ItemKey, Kind, Load, LoadPart, Loaded, Query};
use crate::error::RemoteError;

/// Each load takes a connection. A Fetch of 1,000 partitions needs up to 3,000 loads, which are 24 rounds.
const MAX_LOADS: usize = 128;
/// Read-ahead leaves this number of an account's loads to readers that wait.
const RESERVED_LOADS: usize = 8;
/// Each item is charged this much for its bookkeeping, which also bounds the number of items.
const ITEM_OVERHEAD_BYTES: usize = 512;
/// Needed blocks are protected for at least this long, which is twice the time that a Fetch waits by default. Otherwise
/// readers could evict each other's blocks before any of them gets a record.
const MIN_PROTECTION_MS: i64 = 1000;

/// Why an item is in memory, in the order of eviction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Class {
    /// Blocks that their reader is done with.
    Consumed,
    /// A footer or unread blocks that no reader has used for a while. Their reader is slow or has left, so they stay, but
    /// only until a load needs their memory.
    Idle,
    /// A list, an index, or a remembered failure.
    Footer,
    /// Blocks that a reader will probably ask for.
    Ahead,
    /// Blocks that a reader has waited for and not claimed yet. They are never evicted.
    Needed,
    /// The reservation of a running load.
    Loading,
}

const CLASSES: usize = Class::Loading as usize + 1;

#[derive(Debug)]
pub(super) struct Item {
    pub(super) extent: Extent,
    /// `None` while the load runs.
    pub(super) content: Option<Result<Loaded, RemoteError>>,
    pub(super) class: Class,
    account: Account,
    bytes: usize,
    used_at: MonotonicTime,
    /// Whether a reader was offered the blocks, but had no space for them.
    is_passed_over: bool,
}

/// The cache. It exceeds its limit by at most one item.
#[derive(Debug)]
pub(super) struct Items {
    by_key: BTreeMap<ItemKey, Item>,
    /// The items of each class, in the order of eviction. Among blocks that were read ahead together, the last ones go first.
    by_age: [BTreeSet<(MonotonicTime, Reverse<ItemKey>)>; CLASSES],
    total_bytes: usize,
    /// The bytes that cannot be evicted. Readers that wait are admitted by these allowances.
    protected: Allowances<Account>,
    /// The protected bytes and the read-ahead. More read-ahead is admitted by these allowances.
    unconsumed: Allowances<Account>,
    /// The unconsumed bytes and the idle blocks. They limit the read-ahead for readers that may be slow themselves.
    unread: Allowances<Account>,
    loads: Allowances<Account>,
    /// The one protected item that exceeds its account's allowance. It counts in no allowance, so it keeps no other
    /// account out.
    excess: Option<ItemKey>,
}

impl Items {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            by_key: BTreeMap::new(),
            by_age: std::array::from_fn(|_| BTreeSet::new()),
            total_bytes: 0,
            protected: Allowances::new(limit),
            unconsumed: Allowances::new(limit),
            unread: Allowances::new(limit),
            loads: Allowances::new(MAX_LOADS),
            excess: None,
        }
    }

    pub(super) fn limit(&self) -> usize {
        self.protected.limit()
    }

    pub(super) fn total_bytes(&self) -> usize {
        self.total_bytes
    }

    pub(super) fn get(&self, key: ItemKey) -> Option<&Item> {
        self.by_key.get(&key)
    }

    /// The items of one kind that end above `offset`, in the order of their offsets.
    pub(super) fn above(&self, query: &Query, kind: Kind, offset: Offset) -> impl Iterator<Item = (ItemKey, &Item)> {
        let key = |end| ItemKey::new(query.chain(), kind, query.merges(), end);
        self.by_key.range((Excluded(key(offset)), Included(key(Offset::MAX)))).map(|(key, item)| (*key, item))
    }

    /// Whether a load for a waiting reader may start.
    pub(super) fn admits(&self, account: &Account, bytes: usize) -> bool {
        let may_exceed = self.excess.is_none() && self.protected.used_by(account) == 0;
        self.loads.available_to(account) > 0 && (may_exceed || fits(&self.protected, account, bytes))
    }

    /// Whether a load that no reader waits for may start. It then evicts no other read-ahead. Only the load for a
    /// reader that `is_quick` may replace idle blocks, or a slow reader would evict the blocks of its other partitions.
    pub(super) fn admits_ahead(&self, account: &Account, bytes: usize, is_quick: bool) -> bool {
        let allowances = if is_quick { &self.unconsumed } else { &self.unread };
        self.loads.available_to(account) > RESERVED_LOADS && fits(allowances, account, bytes)
    }

    /// The memory for all read-ahead of an account.
    pub(super) fn allowance_ahead(&self, account: &Account) -> usize {
        allowance(&self.unconsumed, account)
    }

    /// Reserves the memory of an admitted load. A load beyond the account's allowance is cut to one block.
    pub(super) fn start(&mut self, load: &mut Load, account: &Account, now: MonotonicTime) {
        if !fits(&self.protected, account, load.memory_bytes())
            && let LoadPart::Blocks(_, numbers) = &mut load.part
        {
            numbers.end = numbers.start + 1;
        }
        let key = load.item_key();
        // A large index replaces its header.
        self.remove(key);
        if !fits(&self.protected, account, load.memory_bytes()) {
            assert!(self.excess.replace(key).is_none(), "only one item exceeds an allowance");
        }
        let item = Item {
            extent: load.extent(),
            content: None,
            class: Class::Loading,
            account: account.clone(),
            bytes: load.memory_bytes() + ITEM_OVERHEAD_BYTES,
            used_at: now,
            is_passed_over: false,
        };
        self.attach(key, item);
        let limit = self.limit().saturating_add(self.excess.map_or(0, |key| self.by_key[&key].bytes));
        while self.total_bytes > limit
            && let Some(&(_, Reverse(victim))) = self.by_age[..Class::Needed as usize].iter().find_map(BTreeSet::first)
        {
            self.remove(victim);
        }
    }

    /// Replaces the reservation of a load by its result.
    pub(super) fn finish(
        &mut self,
        key: ItemKey,
        result: Result<Loaded, RemoteError>,
        is_needed: bool,
        now: MonotonicTime,
    ) {
        self.update(key, |item| {
            (item.class, item.bytes) = match &result {
                Ok(Loaded::Blocks(_)) => (if is_needed { Class::Needed } else { Class::Ahead }, item.bytes),
                Ok(Loaded::List(nearest)) => (Class::Footer, nearest.list.memory_bytes() + ITEM_OVERHEAD_BYTES),
                Ok(Loaded::Index(index)) => (Class::Footer, index.memory_bytes() + ITEM_OVERHEAD_BYTES),
                Ok(Loaded::Header(_)) | Err(_) => (Class::Footer, ITEM_OVERHEAD_BYTES),
            };
            (item.content, item.used_at) = (Some(result), now);
        });
    }

    /// Postpones the expiry of an item, which is then no longer idle. A reader cannot prolong the protection of blocks in this way.
    pub(super) fn touch(&mut self, key: ItemKey, now: MonotonicTime) {
        if self.get(key).is_some_and(|item| item.class < Class::Needed && item.used_at < now) {
            let limit = self.limit();
            self.update(key, |item| {
                if item.class == Class::Idle && item.bytes <= limit / 2 {
                    item.class = if key.kind == Kind::Blocks { Class::Ahead } else { Class::Footer };
                }
                item.used_at = now;
            });
        }
    }

    /// Lowers the class of loaded blocks.
    pub(super) fn demote(&mut self, key: ItemKey, class: Class, now: MonotonicTime) {
        if self.get(key).is_some_and(|item| matches!(item.content, Some(Ok(_))) && class < item.class) {
            let limit = self.limit();
            self.update(key, |item| {
                // Keeping one huge block would cost the other readers all their indexes and read-ahead.
                item.class = if item.bytes > limit / 2 { Class::Consumed } else { class };
                item.used_at = now;
            });
        }
    }

    pub(super) fn pass_over(&mut self, key: ItemKey) {
        self.update(key, |item| item.is_passed_over = true);
    }

    pub(super) fn remove(&mut self, key: ItemKey) {
        self.detach(key);
        self.excess.take_if(|excess| *excess == key);
    }

    /// Removes the failures that are older than `backoff_ms`, and the results that no reader has used for `expiry_ms`.
    /// Results become idle after `idle_ms`, which must not be longer than that.
    pub(super) fn expire(&mut self, now: MonotonicTime, backoff_ms: i64, idle_ms: i64, expiry_ms: i64) {
        for key in self.unused_for(Class::Footer, backoff_ms, now) {
            if matches!(self.by_key[&key].content, Some(Err(_))) {
                self.remove(key);
            }
        }
        for class in [Class::Footer, Class::Ahead, Class::Needed] {
            for key in self.unused_for(class, idle_ms, now) {
                match &self.by_key[&key].content {
                    Some(Err(_)) => {}
                    // The lost objects may have been restored.
                    Some(Ok(Loaded::List(nearest))) if !nearest.reaches(key.end) => self.remove(key),
                    _ => self.update(key, |item| item.class = Class::Idle),
                }
            }
        }
        for class in [Class::Consumed, Class::Idle] {
            for key in self.unused_for(class, expiry_ms, now) {
                self.remove(key);
            }
        }
    }

    /// Ends the protection of unclaimed blocks that were passed over, or that keep one of the `waiting` accounts below an
    /// equal allowance. The `blocked` accounts have a request that waits for memory, and lose the protection of their own
    /// blocks: one account can stand for many clients, and the client of those blocks is slow or has left.
    pub(super) fn revoke_protection(&mut self, waiting: &[Account], blocked: &BTreeSet<&Account>, now: MonotonicTime) {
        let newcomers = waiting.iter().filter(|account| self.protected.used_by(account) == 0).count();
        let equal_allowance = self.limit() / (self.protected.holders().count() + newcomers + 1);
        let starved: Vec<_> =
            waiting.iter().filter(|account| self.protected.used_by(account) <= equal_allowance).collect();
        for key in self.unused_for(Class::Needed, MIN_PROTECTION_MS, now) {
            let item = &self.by_key[&key];
            let is_above_allowance =
                self.excess == Some(key) || self.protected.used_by(&item.account) > equal_allowance;
            if item.is_passed_over
                || blocked.contains(&item.account)
                || (is_above_allowance && starved.iter().any(|account| **account != item.account))
            {
                self.demote(key, Class::Ahead, now);
            }
        }
    }

    fn unused_for(&self, class: Class, millis: i64, now: MonotonicTime) -> Vec<ItemKey> {
        let unused = self.by_age[class as usize].iter().take_while(|(used_at, _)| now.millis_since(*used_at) >= millis);
        unused.map(|(_, Reverse(key))| *key).collect()
    }

    fn update(&mut self, key: ItemKey, change: impl FnOnce(&mut Item)) {
        if let Some(mut item) = self.detach(key) {
            change(&mut item);
            self.excess.take_if(|excess| *excess == key && item.class < Class::Needed);
            self.attach(key, item);
        }
    }

    fn attach(&mut self, key: ItemKey, item: Item) {
        self.total_bytes += item.bytes;
        self.count(key, &item, Allowances::add);
        self.by_age[item.class as usize].insert((item.used_at, Reverse(key)));
        self.by_key.insert(key, item);
    }

    fn detach(&mut self, key: ItemKey) -> Option<Item> {
        let item = self.by_key.remove(&key)?;
        self.total_bytes -= item.bytes;
        self.count(key, &item, Allowances::release);
        self.by_age[item.class as usize].remove(&(item.used_at, Reverse(key)));
        Some(item)
    }

    /// Applies `change` to each limit that the item counts against.
    fn count(&mut self, key: ItemKey, item: &Item, change: fn(&mut Allowances<Account>, &Account, usize)) {
        let bytes = if self.excess == Some(key) { 0 } else { item.bytes };
        if item.class >= Class::Ahead || (item.class == Class::Idle && key.kind == Kind::Blocks) {
            change(&mut self.unread, &item.account, bytes);
        }
        if item.class >= Class::Ahead {
            change(&mut self.unconsumed, &item.account, bytes);
        }
        if item.class >= Class::Needed {
            change(&mut self.protected, &item.account, bytes);
        }
        if item.class == Class::Loading {
            change(&mut self.loads, &item.account, 1);
        }
    }
}

/// Whether one more item fits into an account's allowance.
fn fits(allowances: &Allowances<Account>, account: &Account, bytes: usize) -> bool {
    allowances.used_by(account) + bytes + ITEM_OVERHEAD_BYTES <= allowance(allowances, account)
}

/// Even the common account leaves a quarter of the limit to footers and to other accounts.
fn allowance(allowances: &Allowances<Account>, account: &Account) -> usize {
    allowances.allowance_of(account).min(allowances.limit() / 4 * 3)
}
