// SPDX-License-Identifier: Apache-2.0
//! Rejects changes that a broker could not apply, or could not start with afterwards
//! (docs/decisions/0016-the-controller-knows-the-capacity-of-brokers.md).
//!
//! A change must not give a broker more replicas than it can open, or make the metadata larger than fits into the
//! broker's memory. Only growth that clients request is checked. A cluster that is already above a limit keeps its
//! existing metadata, and deleting or shrinking that metadata is still allowed.
//!
//! The topics and group settings of an authenticated account may use only its allowance of each limit.

use std::collections::BTreeMap;

use odradek_model::{Account, AllowanceExceeded, Allowances, BrokerId};
use thiserror::Error;

use super::account_usage::AccountUsage;
use super::{ControllerSettings, PlantedBug};
use crate::records::RecordBody;
use crate::{Image, Record};

/// Maximum [size](Image::size) of the metadata, whatever memory the brokers have: half a million partitions. The
/// controller has one thread, and some commands take time in proportion to the size.
pub const MAX_METADATA_BYTES: usize = 128 << 20;
// The controller accepts no metadata whose snapshot could not be read.
const _: () = assert!(4 * MAX_METADATA_BYTES <= crate::log::MAX_SNAPSHOT_BYTES);
/// Topics leave this part of the limit free, so that administrators can still stop the client that has created them, with
/// an ACL, a quota or a password.
const RESERVE_FRACTION: usize = 16;
/// An internal topic may exceed the capacity of a broker if it needs at most this part of it. All of them together
/// get two such parts: with the capacity itself, idle replicas then take three eighths of the memory.
const INTERNAL_FRACTION: usize = 4;
/// Three settings for each take 3 to 24 MB, depending on the ids, and ListConfigResources returns all ids at once.
const MAX_GROUPS_WITH_SETTINGS: usize = 10_000;

/// Why the cluster cannot take a change (`POLICY_VIOLATION`, 44).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum CapacityError {
    /// A broker would have too many replicas.
    #[error(
        "broker {broker} would have {wanted} replicas, and its capacity is {limit}, for which both its memory limit and the \
         inodes of its volume must suffice; delete topics, add brokers, or restart them with more memory or larger volumes"
    )]
    Replicas {
        broker: BrokerId,
        /// Its replicas after the change.
        wanted: usize,
        /// Its capacity.
        limit: usize,
    },
    /// An account would exceed its allowance of a broker's replicas.
    #[error("the account would exceed its allowance of the replicas on broker {0} ({1}); delete topics or add brokers")]
    ReplicaAllowance(BrokerId, AllowanceExceeded),
    /// An account would exceed its allowance of the groups with settings.
    #[error(
        "the account would exceed its allowance of the groups with settings ({0}); delete the settings of unused groups"
    )]
    GroupAllowance(AllowanceExceeded),
    /// An account would exceed its allowance of the metadata.
    #[error(
        "the account would exceed its allowance of the metadata, in bytes ({0}); delete topics or settings, or give up \
         deleted topics with `odradek topic purge`"
    )]
    MetadataAllowance(AllowanceExceeded),
    /// Too many groups would have settings.
    #[error("at most {MAX_GROUPS_WITH_SETTINGS} groups can have settings; delete the settings of unused groups")]
    Groups,
    /// The metadata would be too large.
    #[error(
        "the metadata of the cluster would have {wanted} bytes, and the limit for this change is {limit}; delete topics, \
         settings, ACLs, users or quotas, or give up deleted topics with `odradek topic purge`"
    )]
    Metadata {
        /// The size after the change.
        wanted: usize,
        limit: usize,
    },
}

/// The free capacity of the cluster while one request is decided.
pub(super) struct Headroom<'a> {
    image: &'a Image,
    settings: &'a ControllerSettings,
    /// The limit of the broker with the least memory.
    max_size: usize,
    /// The size of the metadata with the changes that were taken.
    size: usize,
    /// The replicas that these changes add.
    new_replicas: BTreeMap<BrokerId, usize>,
    /// The groups that get their first settings by these changes.
    new_groups: usize,
    /// The usage of the request's account, with these changes.
    own: AccountUsage,
}

impl<'a> Headroom<'a> {
    pub(super) fn new(image: &'a Image, settings: &'a ControllerSettings) -> Self {
        let reported = image.brokers().map(|broker| broker.capacity.max_metadata_bytes as usize);
        let max_size = reported.filter(|bytes| *bytes > 0).fold(MAX_METADATA_BYTES, usize::min);
        Self {
            image,
            settings,
            max_size,
            size: image.size(),
            new_replicas: BTreeMap::new(),
            new_groups: 0,
            own: AccountUsage::default(),
        }
    }

    /// Limits the changes of topics and groups to the allowance of `account`.
    pub(super) fn for_account(self, account: &Account) -> Self {
        Self { own: AccountUsage::new(self.image, account), ..self }
    }

    pub(super) fn account(&self) -> &Account {
        &self.own.account
    }

    /// The number of further replicas that the broker can take from the account.
    pub(super) fn free_replicas(&self, broker: BrokerId) -> usize {
        self.replica_allowances(broker).available_to(self.account())
    }

    fn replica_allowances(&self, broker: BrokerId) -> Allowances<Account> {
        let own = self.own.totals.replicas.get(&broker).copied().unwrap_or(0);
        self.own.allowances(self.max_replicas(broker), self.replicas(broker), own)
    }

    /// Takes the capacity for the records of a change of one topic or its partitions; all of it or none.
    pub(super) fn take_for_topics(&mut self, records: &[Record]) -> Result<(), CapacityError> {
        let max_size = self.max_size - self.max_size / RESERVE_FRACTION;
        if self.account().is_common() {
            return self.take(records, max_size, |_| 0);
        }
        if let Some(first) = records.first() {
            self.own.include_changed_topic(self.image, first);
        }
        let (growth, new_replicas) =
            (self.size_after(records).saturating_sub(self.size), self.new_replicas_in(records));
        let sizes = self.own.allowances(max_size, self.size, self.own.totals.size);
        sizes.check(self.account(), growth).map_err(CapacityError::MetadataAllowance)?;
        for (&broker, &new) in &new_replicas {
            let checked = self.replica_allowances(broker).check(self.account(), new);
            checked.map_err(|exceeded| CapacityError::ReplicaAllowance(broker, exceeded))?;
        }
        self.take(records, max_size, |_| 0)?;
        self.own.totals.size += growth;
        for (broker, new) in new_replicas {
            *self.own.totals.replicas.entry(broker).or_default() += new;
        }
        Ok(())
    }

    /// Takes the capacity for the changed settings of one group. Like topics, groups leave the reserve free.
    pub(super) fn take_for_group(&mut self, group_id: &str, records: &[Record]) -> Result<(), CapacityError> {
        let is_new = !records.is_empty() && self.image.group_settings(group_id).is_none();
        let groups = self.image.groups_with_settings().len() + self.new_groups;
        if is_new && groups >= MAX_GROUPS_WITH_SETTINGS {
            return Err(CapacityError::Groups);
        }
        let allowances = self.own.allowances(MAX_GROUPS_WITH_SETTINGS, groups, self.own.totals.groups);
        allowances.check(self.account(), usize::from(is_new)).map_err(CapacityError::GroupAllowance)?;
        self.take_for_topics(records)?;
        self.own.totals.groups += usize::from(is_new);
        self.new_groups += usize::from(is_new);
        Ok(())
    }

    /// Takes the capacity for a new internal topic. A full cluster needs its coordinators too. The size is bounded, since
    /// one request creates all partitions.
    pub(super) fn take_for_internal_topic(&mut self, records: &[Record]) -> Result<(), CapacityError> {
        self.take(records, usize::MAX, |max_replicas| max_replicas / INTERNAL_FRACTION)
    }

    /// Takes the capacity for ACLs, credentials, quotas, settings of brokers, or the metadata of a restored cluster.
    pub(super) fn take_with_reserve(&mut self, records: &[Record]) -> Result<(), CapacityError> {
        self.take(records, self.max_size, |_| 0)
    }

    /// `exempt` is the number of new replicas that a broker of some capacity takes even if it is full.
    fn take(&mut self, records: &[Record], max_size: usize, exempt: fn(usize) -> usize) -> Result<(), CapacityError> {
        let size = self.size_after(records);
        let max_size = if self.settings.planted.has(PlantedBug::MetadataUnlimited) { usize::MAX } else { max_size };
        if size > self.size.max(max_size) {
            return Err(CapacityError::Metadata { wanted: size, limit: max_size });
        }
        let new_replicas = self.new_replicas_in(records);
        for (&broker, &new) in &new_replicas {
            let (wanted, limit) = (self.replicas(broker) + new, self.max_replicas(broker));
            let is_exempt = new <= exempt(limit) && wanted.saturating_sub(limit) <= 2 * exempt(limit);
            let is_exempt = is_exempt || self.settings.planted.has(PlantedBug::ReplicasUnlimited);
            if wanted > limit && !is_exempt {
                return Err(CapacityError::Replicas { broker, wanted, limit });
            }
        }
        self.size = size;
        for (broker, new) in new_replicas {
            *self.new_replicas.entry(broker).or_default() += new;
        }
        Ok(())
    }

    fn size_after(&self, records: &[Record]) -> usize {
        records.iter().fold(self.size, |size, record| self.image.size_change(record).applied_to(size))
    }

    /// Replicas that a reassignment removes free nothing yet: they stay until it is complete.
    fn new_replicas_in(&self, records: &[Record]) -> BTreeMap<BrokerId, usize> {
        let mut new = BTreeMap::new();
        for record in records {
            let RecordBody::Partition(record) = &record.body else { continue };
            let present = self.image.partition_of(&record.topic_id, record.partition);
            for broker in record.replicas.iter().copied().map(BrokerId) {
                if present.is_none_or(|present| !present.replicas.contains(&broker)) {
                    *new.entry(broker).or_default() += 1;
                }
            }
        }
        new
    }

    fn replicas(&self, broker: BrokerId) -> usize {
        self.image.replica_count(broker) + self.new_replicas.get(&broker).copied().unwrap_or(0)
    }

    fn max_replicas(&self, broker: BrokerId) -> usize {
        let reported = self.image.broker(broker).map(|broker| broker.capacity.max_replicas as usize);
        reported.filter(|count| *count > 0).unwrap_or(usize::MAX)
    }
}
