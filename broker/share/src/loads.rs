// SPDX-License-Identifier: Apache-2.0
//! Limits the loads that fetches start, for each account and each group. One small request can name 10,000 partitions
//! of a group that does not exist, and each load is a call to a share coordinator.
//!
//! A load counts until it has succeeded, or until its failure is forgotten. That also limits the rate of failing loads.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_model::Account;

use crate::budget::Budget;
use crate::messages::Ticket;

/// An eighth of the broker's loads, so that several groups of an account make progress together.
const MAX_LOADS_OF_GROUP: usize = 256;
/// Applies until a load shows that the group exists. Most queues have fewer partitions on one broker.
const MAX_LOADS_OF_UNKNOWN_GROUP: usize = 16;

#[derive(Debug)]
struct GroupLoads {
    exists: bool,
    /// Never empty.
    accounts: BTreeMap<Ticket, Account>,
}

/// The loads of one leader, by group.
#[derive(Debug, Default)]
pub(crate) struct FetchLoads(BTreeMap<Arc<str>, GroupLoads>);

impl FetchLoads {
    /// Returns whether the load may start. A group may always have one, so that the groups of an account cannot keep
    /// each other out. `exists` tells whether the group has a loaded share partition.
    pub(crate) fn begin(
        &mut self,
        group: &Arc<str>,
        account: &Account,
        ticket: Ticket,
        budget: &Budget,
        exists: impl FnOnce() -> bool,
    ) -> bool {
        let Some(loads) = self.0.get_mut(group) else {
            budget.loads.lock().add(account, 1);
            let accounts = BTreeMap::from([(ticket, account.clone())]);
            self.0.insert(Arc::clone(group), GroupLoads { exists: exists(), accounts });
            return true;
        };
        let limit = if loads.exists { MAX_LOADS_OF_GROUP } else { MAX_LOADS_OF_UNKNOWN_GROUP };
        let may_start = loads.accounts.len() < limit && budget.loads.lock().try_take(account, 1).is_ok();
        if may_start {
            loads.accounts.insert(ticket, account.clone());
        }
        may_start
    }

    /// Stops counting a load. Ignores a ticket that no fetch has caused.
    pub(crate) fn finish(&mut self, group: &str, ticket: Ticket, has_succeeded: bool, budget: &Budget) {
        let Some(loads) = self.0.get_mut(group) else { return };
        loads.exists |= has_succeeded;
        if let Some(account) = loads.accounts.remove(&ticket) {
            budget.loads.lock().release(&account, 1);
        }
        if loads.accounts.is_empty() {
            self.0.remove(group);
        }
    }
}
