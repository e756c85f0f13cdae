// SPDX-License-Identifier: Apache-2.0
//! Counts how much of the metadata each authenticated account uses. Each record updates the totals, so that the controller
//! can check an account's allowance without visiting all topics.

use std::collections::BTreeMap;

use odradek_model::{Account, BrokerId};
use rpds::RedBlackTreeMapSync;

use super::size::topic_size;
use super::{Image, TopicImage};

/// The topics and group settings of one account.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct AccountTotals {
    /// The account's part of [`Image::size`].
    pub(crate) size: usize,
    pub(crate) groups: usize,
    pub(crate) replicas: BTreeMap<BrokerId, usize>,
}

impl AccountTotals {
    pub(crate) fn add_topic(&mut self, topic: &TopicImage) {
        self.size += topic_size(topic);
        for partition in &topic.partitions {
            self.replace_replicas(&[], &partition.replicas);
        }
    }

    pub(super) fn replace_replicas(&mut self, old: &[BrokerId], new: &[BrokerId]) {
        for broker in new {
            *self.replicas.entry(*broker).or_default() += 1;
        }
        for broker in old {
            match self.replicas.get_mut(broker) {
                Some(count) if *count > 1 => *count -= 1,
                _ => _ = self.replicas.remove(broker),
            }
        }
    }
}

/// Lists neither the common account nor accounts that use nothing.
#[derive(Clone, Debug, Default)]
pub(super) struct TotalsByAccount(RedBlackTreeMapSync<Account, AccountTotals>);

impl TotalsByAccount {
    pub(super) fn update(&mut self, account: &Account, change: impl FnOnce(&mut AccountTotals)) {
        if account.is_common() {
            return;
        }
        let mut totals = self.0.get(account).cloned().unwrap_or_default();
        change(&mut totals);
        if totals == AccountTotals::default() {
            self.0.remove_mut(account);
        } else {
            self.0.insert_mut(account.clone(), totals);
        }
    }
}

impl Image {
    /// All totals of the common account are zero, since it has no allowance to check.
    pub(crate) fn account_totals(&self, account: &Account) -> AccountTotals {
        self.account_totals.0.get(account).cloned().unwrap_or_default()
    }
}
