// SPDX-License-Identifier: Apache-2.0
//! Tracks how much of the cluster's capacity one account uses, while a request of that account is decided.

use std::collections::BTreeSet;

use odradek_model::{Account, Allowances, TopicId};
use uuid::Uuid;

use crate::image::AccountTotals;
use crate::records::RecordBody;
use crate::{Image, Record};

/// The default is for the common account, which has no allowance to check.
#[derive(Debug, Default)]
pub(super) struct AccountUsage {
    pub(super) account: Account,
    pub(super) totals: AccountTotals,
    /// See [`Self::include_changed_topic`].
    included: BTreeSet<TopicId>,
}

impl AccountUsage {
    pub(super) fn new(image: &Image, account: &Account) -> Self {
        Self { account: account.clone(), totals: image.account_totals(account), included: BTreeSet::new() }
    }

    /// Counts the topic that `record` changes, if another account has created it. Otherwise a tenant could add
    /// partitions to a topic from the operator until the cluster is full.
    pub(super) fn include_changed_topic(&mut self, image: &Image, record: &Record) {
        let id = match &record.body {
            RecordBody::Partition(record) => &record.topic_id,
            RecordBody::TopicSetting(record) => &record.topic_id,
            _ => return,
        };
        if let Ok(id) = Uuid::from_slice(id)
            && let Some(topic) = image.topic_by_id(TopicId(id))
            && topic.account != self.account
            && self.included.insert(topic.id)
        {
            self.totals.add_topic(topic);
        }
    }

    /// A limit of which all accounts together use `total`, and this account uses `own`.
    pub(super) fn allowances(&self, limit: usize, total: usize, own: usize) -> Allowances<Account> {
        let mut allowances = Allowances::new(limit);
        allowances.add(&self.account, own);
        allowances.add(&Account::COMMON, total.saturating_sub(own));
        allowances
    }
}
