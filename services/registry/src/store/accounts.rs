// SPDX-License-Identifier: Apache-2.0
//! Charges versions, settings and contexts to the accounts that have written them. An account with permissions for a
//! prefix can invent any number of topics, so the allowance of a topic does not bound it.
//!
//! The charges follow from the records alone, so they cover every kind of command, and are the same after a replay.

use odradek_model::{Account, AllowanceExceeded, Allowances};
use rpds::RedBlackTreeMapSync;

use super::{SCOPE_BYTES, Store, not_permitted};
use crate::bounds::{MAX_STORED_BYTES, MAX_UNRESERVED_CONTEXTS};
use crate::error::Error;
use crate::json;
use crate::record::{Key, Record, RecordError};
use crate::subject::Subject;

/// The memory of an entry in [`Charges`] without its names: the nodes of a map, with a key and an amount.
const CHARGE_BYTES: usize = 256;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Amount {
    bytes: usize,
    contexts: usize,
}

/// What each account but the common one stores. Unlike [`Allowances`], it is cloned in constant time.
#[derive(Clone, Debug, Default)]
pub(super) struct Charges {
    by_key: RedBlackTreeMapSync<Key, (Account, Amount)>,
    by_account: RedBlackTreeMapSync<Account, Amount>,
}

impl Charges {
    fn of(&self, account: &Account) -> Amount {
        self.by_account.get(account).copied().unwrap_or_default()
    }

    fn add(&mut self, key: Key, account: &Account, amount: Amount) {
        let old = self.of(account);
        let sum = Amount { bytes: old.bytes + amount.bytes, contexts: old.contexts + amount.contexts };
        self.by_account.insert_mut(account.clone(), sum);
        self.by_key.insert_mut(key, (account.clone(), amount));
    }

    pub(super) fn release(&mut self, key: &Key) {
        let Some((account, amount)) = self.by_key.get(key).cloned() else { return };
        self.by_key.remove_mut(key);
        let old = self.of(&account);
        if old == amount {
            self.by_account.remove_mut(&account);
        } else {
            let rest = Amount { bytes: old.bytes - amount.bytes, contexts: old.contexts - amount.contexts };
            self.by_account.insert_mut(account, rest);
        }
    }
}

impl Store {
    /// Like [`Self::apply`], for a record that names the account that pays for it.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::apply`].
    pub fn apply_for(
        &mut self,
        account: &Account,
        offset: i64,
        timestamp_ms: i64,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), RecordError> {
        let is_charged = offset >= self.next_offset && value.is_some() && !account.is_common();
        // This releases the charge for the key's previous record.
        let outcome = self.apply(offset, timestamp_ms, key, value);
        if is_charged
            && let Some(key) = parse_key(key)
            && let Some(amount) = self.amount_of(&key, account)
        {
            self.charges.add(key, account, amount);
        }
        outcome
    }

    /// `None` if the store keeps nothing for the key. A shared schema counts for each of its versions.
    fn amount_of(&self, key: &Key, account: &Account) -> Option<Amount> {
        let bytes = match key {
            Key::Schema(subject, number) => {
                let version = self.versions.get(subject, *number)?;
                version.memory_bytes() + version.schema.memory_bytes() + subject.context().len() + subject.name().len()
            }
            Key::Config(scope) => SCOPE_BYTES + self.configs.get(scope)?.memory_bytes(),
            // A full registry can still be made read-only, for a migration.
            Key::Mode(scope) if *scope != Subject::default() && self.modes.contains_key(scope) => SCOPE_BYTES,
            Key::Context(_) => return Some(Amount { bytes: 0, contexts: 1 }),
            _ => return None,
        };
        Some(Amount { bytes: bytes + CHARGE_BYTES + account.name().map_or(0, str::len), contexts: 0 })
    }

    /// Names the paying account in each record that `account` is about to write. Fails if that exceeds its allowance.
    pub(crate) fn charge(&self, account: &Account, mut records: Vec<Record>) -> Result<Vec<Record>, Error> {
        for record in records.iter_mut().filter(|record| record.value.is_some()) {
            record.account = match &parse_key(&record.key) {
                // A soft delete writes the version again. It must work even if the deleting account has no
                // allowance left.
                Some(key @ Key::Schema(subject, number)) if self.versions.get(subject, *number).is_some() => {
                    self.charges.by_key.get(key).map_or_default(|(payer, _)| payer.clone())
                }
                _ => account.clone(),
            };
        }
        if account.is_common() || records.iter().all(|record| record.account != *account) {
            return Ok(records);
        }
        let mut changed = self.clone();
        for (record, offset) in records.iter().zip(self.next_offset..) {
            // The replay reports invalid records.
            let _ = changed.apply_for(&record.account, offset, 0, &record.key, record.value.as_deref());
        }
        let (old, new) = (self.charges.of(account), changed.charges.of(account));
        if new.contexts > old.contexts && !self.has_context_for(account) {
            return Err(not_permitted(format!("{account} has used up its allowance of the contexts")));
        }
        let bytes = allowances(MAX_STORED_BYTES, self.stored_bytes(), account, old.bytes);
        bytes.check(account, new.bytes.saturating_sub(old.bytes)).map_err(
            |AllowanceExceeded { used, allowance, .. }| {
                let [used, allowance] = [used, allowance].map(|bytes| bytes >> 10);
                not_permitted(format!(
                    "The registry is full for {account}: it stores {used} KiB, and may store {allowance} KiB. \
                 Delete schemas permanently, or settings"
                ))
            },
        )?;
        Ok(records)
    }

    /// Whether the account may create another one of the contexts that are not left to administrators.
    pub(super) fn has_context_for(&self, account: &Account) -> bool {
        let own = self.charges.of(account).contexts;
        allowances(MAX_UNRESERVED_CONTEXTS, self.contexts.size(), account, own).available_to(account) > 0
    }
}

fn parse_key(key: &[u8]) -> Option<Key> {
    Key::from_json(&json::parse_stored(key).ok()?).ok()?
}

/// A limit of which `used` units are in use, `own` of them by the account.
fn allowances(limit: usize, used: usize, account: &Account, own: usize) -> Allowances<Account> {
    let mut allowances = Allowances::new(limit);
    allowances.add(account, own);
    allowances.add(&Account::COMMON, used.saturating_sub(own));
    allowances
}
