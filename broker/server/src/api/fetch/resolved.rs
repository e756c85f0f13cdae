// SPDX-License-Identifier: Apache-2.0
//! A Fetch request whose partitions are resolved to replicas.
use std::sync::Arc;

use odradek_model::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, TopicId};
use odradek_net::ConnectionContext;
use odradek_partition::{Isolation, PartitionView};
use odradek_replication_tasks::{Replica, TopicReplicas};
use odradek_security::acl::Operation;
use odradek_wire::messages::FetchRequest;
use odradek_wire::{ErrorCode, Text};
use tokio::sync::Notify;

use crate::api::isolation;
use crate::authorization::Access;
use crate::broker::Broker;
use crate::client_quotas::QuotaClient;
use crate::error_table::replica_of;
use crate::fetch_limits::{FetchAccount, WaitPermit};
use crate::fetch_sessions::{FetchContext, RequestedPartition, RequestedTopic};
use crate::request::RequestContext;
use crate::tiered_reader::TieredReader;

/// The client that sent the request.
pub(super) enum FetchClient {
    Consumer {
        isolation: Isolation,
        /// Whether its version can fetch from followers (KIP-392).
        can_fetch_from_follower: bool,
        /// Its rack, empty if unknown.
        rack: Text,
    },
    Follower {
        id: BrokerId,
        epoch: BrokerEpoch,
    },
}

/// A Fetch request whose partitions are resolved to replicas.
pub(super) struct ResolvedFetch {
    pub(super) client: FetchClient,
    pub(super) session: FetchContext,
    pub(super) partitions: Vec<ResolvedPartition>,
    pub(super) max_bytes: usize,
    pub(super) min_bytes: usize,
    pub(super) version: i16,
    pub(super) listener: Arc<str>,
    pub(super) account: FetchAccount,
    /// The connection, if the audit log records its reads. That includes a client that fetches as a follower.
    pub(super) audited: Option<Box<ConnectionContext>>,
    /// The consumer, if it may have a quota.
    pub(super) quota_client: Option<QuotaClient>,
    pub(super) reader: TieredReader,
    /// Wakes the request while it waits. A load from tiered storage may notify it before the wait has begun.
    pub(super) notify: Arc<Notify>,
    access: Access,
}

pub(super) struct ResolvedPartition {
    pub(super) requested: RequestedPartition,
    pub(super) replica: Result<Arc<Replica>, ErrorCode>,
    pub(super) offset: Offset,
    pub(super) max_bytes: usize,
    pub(super) current_epoch: Option<LeaderEpoch>,
    pub(super) last_epoch: Option<LeaderEpoch>,
    /// Whether the leader's replication quota applies.
    pub(super) is_throttled: bool,
}

impl ResolvedFetch {
    /// Resolves the partitions of a request and its session.
    pub(super) fn new(
        broker: &Broker,
        context: &RequestContext<'_>,
        request: &FetchRequest,
        follower: Option<BrokerId>,
        (requested, session): (Vec<RequestedPartition>, FetchContext),
    ) -> Self {
        let version = context.version;
        let limit = broker.settings.number("fetch.max.bytes") as usize;
        let client = if let Some(id) = follower {
            FetchClient::Follower { id, epoch: request.replica_state.replica_epoch }
        } else {
            let isolation = isolation(request.isolation_level);
            let rack = request.rack_id.detached();
            FetchClient::Consumer { isolation, can_fetch_from_follower: version >= 11, rack }
        };
        let consumer = || broker.client_quotas.consumer(context.connection, context.client_id());
        let quota_client = if follower.is_some() { None } else { consumer() };
        // More would exceed the quota in any case (`KafkaApis.handleFetchRequest`).
        let quota = quota_client.as_ref().map_or(usize::MAX, |client| broker.client_quotas.largest_fetch(client));
        let max_bytes = usize::try_from(request.max_bytes).unwrap_or(0).min(limit).min(quota);
        let notify = Arc::new(Notify::new());
        let mut fetch = Self {
            client,
            session,
            partitions: Vec::new(),
            max_bytes,
            // As in `KafkaApis`, never above the maximum, which could not be reached.
            min_bytes: usize::try_from(request.min_bytes).unwrap_or(0).min(max_bytes),
            version,
            listener: Arc::clone(&context.connection.listener),
            account: FetchAccount::new(context.connection, follower.is_some()),
            audited: broker.clients.audit.logs_uses(context.connection).then(|| Box::new(context.connection.clone())),
            quota_client,
            reader: broker.reader_for(context.connection.account()).waking(&notify),
            notify,
            access: context.access.clone(),
        };
        fetch.add(broker, requested);
        fetch
    }

    /// Adds partitions.
    pub(super) fn add(&mut self, broker: &Broker, requested: Vec<RequestedPartition>) {
        let by_id = self.version >= 13;
        let mut topic = TopicLookup { broker, access: &self.access, by_id, last: None };
        let (client, before) = (&self.client, self.partitions.len());
        self.partitions.extend(requested.into_iter().map(|mut requested| {
            let replica = match topic.find(&requested) {
                Ok(found) => {
                    if by_id && requested.resolved.is_none() {
                        requested.resolved = Some(found.name.clone());
                    }
                    replica_of(Some(found), requested.partition).cloned()
                }
                Err(code) => Err(code),
            };
            let is_throttled = match (client, &replica) {
                (FetchClient::Follower { id, .. }, Ok(replica)) => replica.is_throttled_for(broker.id, *id),
                (FetchClient::Consumer { .. }, _) | (_, Err(_)) => false,
            };
            let position = requested.position;
            ResolvedPartition {
                requested,
                replica,
                offset: position.fetch_offset,
                max_bytes: usize::try_from(position.max_bytes).unwrap_or(0),
                current_epoch: Some(position.leader_epoch).filter(|epoch| *epoch >= 0),
                last_epoch: Some(position.last_fetched_epoch).filter(|epoch| *epoch >= 0),
                is_throttled,
            }
        }));
        let FetchClient::Follower { id, .. } = client else { return };
        self.session.with_watch(|watch| {
            for partition in &self.partitions[before..] {
                if let Ok(replica) = &partition.replica {
                    let slot = partition.requested.slot;
                    watch.add(slot, *id, |current| current.is_of(replica), |watcher| replica.watch(watcher));
                }
            }
        });
    }

    /// Adds the partitions of a follower's session that have changed.
    pub(super) fn add_changed(&mut self, broker: &Broker) {
        let changed = self.session.take_changed(self.partitions.iter().map(|partition| partition.requested.slot));
        self.add(broker, changed);
    }

    /// Permits the request to wait for records. Otherwise throttles the client, which has to get its response now.
    pub(super) fn permit_wait(&self, broker: &Broker) -> Option<WaitPermit> {
        self.back_off_without(broker.limits.fetches.permit_wait(
            &self.account,
            self.partitions.len(),
            self.client_bytes(),
        ))
    }

    /// As [`Self::permit_wait`], for a read from the disk.
    pub(super) fn permit_disk_read(&self, broker: &Broker) -> Option<WaitPermit> {
        let unknown = self.partitions.iter().filter(|partition| partition.replica.is_err());
        let name_bytes =
            unknown.map(|partition| partition.requested.topic.name.len()).sum::<usize>() + self.client_bytes();
        self.back_off_without(broker.limits.fetches.permit_disk_read(&self.account, self.partitions.len(), name_bytes))
    }

    /// The memory of the rack and the client id, whose lengths the client chooses.
    fn client_bytes(&self) -> usize {
        let rack_bytes = match &self.client {
            FetchClient::Consumer { rack, .. } => rack.len(),
            FetchClient::Follower { .. } => 0,
        };
        rack_bytes + self.quota_client.as_ref().map_or(0, QuotaClient::client_id_bytes)
    }

    fn back_off_without(&self, permit: Option<WaitPermit>) -> Option<WaitPermit> {
        if permit.is_none() {
            self.account.back_off();
        }
        permit
    }

    /// The end of the records that the client may read.
    pub(super) fn visible_end(&self, view: &PartitionView) -> Offset {
        match &self.client {
            FetchClient::Consumer { isolation, .. } => view.visible_end(*isolation),
            FetchClient::Follower { .. } => view.log_end_offset(),
        }
    }
}

/// Finds topics. Remembers the last one, since successive partitions mostly have the same topic.
struct TopicLookup<'a> {
    broker: &'a Broker,
    access: &'a Access,
    by_id: bool,
    last: Option<(RequestedTopic, Result<Arc<TopicReplicas>, ErrorCode>)>,
}

impl TopicLookup<'_> {
    fn find(&mut self, requested: &RequestedPartition) -> Result<&TopicReplicas, ErrorCode> {
        if self.last.as_ref().is_none_or(|(topic, found)| *topic != requested.topic || found.is_err()) {
            self.last = Some((requested.topic.clone(), self.look_up(requested)));
        }
        let (_, found) = self.last.as_ref().expect("it was just set");
        found.as_deref().map_err(|code| *code)
    }

    fn look_up(&self, requested: &RequestedPartition) -> Result<Arc<TopicReplicas>, ErrorCode> {
        let replicas = &self.broker.replicas;
        let is_allowed = |name: &str| self.access.topic(Operation::Read, name);
        if !self.by_id {
            if !is_allowed(&requested.topic.name) {
                return Err(ErrorCode::TopicAuthorizationFailed);
            }
            return replicas.topic(&requested.topic.name).ok_or(ErrorCode::UnknownTopicOrPartition);
        }
        let found = replicas.topic_by_id(TopicId(requested.topic.id));
        if found.as_ref().is_some_and(|topic| !is_allowed(&topic.name)) {
            return Err(ErrorCode::TopicAuthorizationFailed);
        }
        found.ok_or_else(|| match &requested.resolved {
            // The session remembers the topic's name (client-contract.md, "Fetch sessions").
            Some(name) if replicas.topic(name).is_some() => ErrorCode::InconsistentTopicId,
            Some(_) => ErrorCode::UnknownTopicOrPartition,
            None => ErrorCode::UnknownTopicId,
        })
    }
}
