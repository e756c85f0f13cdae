// SPDX-License-Identifier: Apache-2.0
//! Measures how much of the cluster's capacity one account uses, while a request of that account is decided.

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{Account, BrokerId, Shares, TopicId};
use uuid::Uuid;

use crate::image::topic_size;
use crate::records::RecordBody;
use crate::{Image, Record, TopicImage};

/// The default is for the common account, which has no share to check.
#[derive(Debug, Default)]
pub(super) struct AccountUsage {
    pub(super) account: Account,
    /// The account's part of [`Image::size`].
    pub(super) size: usize,
    pub(super) groups: usize,
    pub(super) replicas: BTreeMap<BrokerId, usize>,
    /// See [`Self::include_changed_topic`].
    included: BTreeSet<TopicId>,
}

impl AccountUsage {
    /// Takes time in proportion to the number of all topics and groups, and of the account's own partitions.
    pub(super) fn measure(image: &Image, account: &Account) -> Self {
        let mut usage = Self { account: account.clone(), ..Self::default() };
        if !account.is_common() {
            for topic in image.topics().filter(|topic| topic.account == *account) {
                usage.add_topic(topic);
            }
            for group in image.groups_of(account) {
                usage.groups += 1;
                usage.size += image.group_size(group);
            }
        }
        usage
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
            self.add_topic(topic);
        }
    }

    /// A limit of which all accounts together use `total`, and this account uses `own`.
    pub(super) fn shares(&self, limit: usize, total: usize, own: usize) -> Shares<Account> {
        let mut shares = Shares::new(limit);
        shares.add(&self.account, own);
        shares.add(&Account::COMMON, total.saturating_sub(own));
        shares
    }

    fn add_topic(&mut self, topic: &TopicImage) {
        self.size += topic_size(topic);
        for broker in topic.partitions.iter().flat_map(|partition| &partition.replicas) {
            *self.replicas.entry(*broker).or_default() += 1;
        }
    }
}
