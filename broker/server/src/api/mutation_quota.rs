// SPDX-License-Identifier: Apache-2.0
//! The quota of a request that creates or deletes partitions (KIP-599). Only the controller applies it.
//!
//! Kafka charges a topic's partitions to the quota after its other checks. Here, creating a topic that already exists,
//! or extending or deleting one that does not exist, counts as 0 partitions. A topic that the controller rejects for
//! another reason is still charged.
use odradek_metadata::{Image, MAX_PARTITIONS_PER_REQUEST};

use crate::broker::Broker;
use crate::client_quotas::QuotaClient;
use crate::request::RequestContext;

/// The message of `THROTTLING_QUOTA_EXCEEDED`, 89.
pub(super) const QUOTA_EXCEEDED: &str = "The throttling quota has been exceeded.";

/// The partitions that a creation takes from the quota. The controller refuses more than its maximum; if they counted,
/// one request could use up the quota for years.
pub(super) fn created(partitions: usize) -> usize {
    if partitions > MAX_PARTITIONS_PER_REQUEST { 0 } else { partitions }
}

pub(super) struct MutationQuota<'a> {
    broker: &'a Broker,
    /// `None` if no quota applies.
    client: Option<QuotaClient>,
    is_old: bool,
}

impl<'a> MutationQuota<'a> {
    /// The quota of a request. Clients know the error since version `since`.
    pub(super) fn new(broker: &'a Broker, context: &RequestContext<'_>, since: i16) -> Self {
        Self {
            broker,
            client: broker.client_quotas.administrator(context.connection, context.client_id()),
            is_old: context.version < since,
        }
    }

    /// Whether the partitions may be created or deleted.
    pub(super) fn admits(&self, partitions: impl FnOnce(&Image) -> usize) -> bool {
        let Some(client) = &self.client else { return true };
        let partitions = partitions(&self.broker.image());
        self.broker.client_quotas.admit_mutation(client, partitions, self.is_old)
    }
}
