// SPDX-License-Identifier: Apache-2.0
//! This broker's view of the cluster, for administrators and the operator: brokers, voters, and the partitions that
//! lack a leader or in-sync replicas. Must not depend on HTTP.
use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_metadata::{BrokerImage, BrokerSettingsScope, Image};
use odradek_model::{BrokerId, TopicPartition};
use odradek_status_api::{
    BrokerView, ClusterView, ControllerView, DynamicSettingView, LeaderlessView, PartitionCounts, RestoreView,
    TieredStorageView,
};

use super::Cluster;

/// Maximum number of brokers that are listed for a dynamic setting, so that the size of the view does not depend on them.
const MAX_LISTED_BROKERS: usize = 10;

impl Cluster {
    /// The cluster according to the newest committed metadata that this broker has applied. `None` while the metadata
    /// may be old: the broker is fenced, or has no contact with a controller.
    pub(crate) fn view(
        &self,
        tiered_storage: Option<TieredStorageView>,
        restore: Option<RestoreView>,
    ) -> Option<ClusterView> {
        let image = self.image();
        let status = self.controller.status().borrow().clone();
        let controller = status.controller.filter(|_| status.in_contact)?;
        if image.broker(self.broker_id).is_none_or(|own| own.fenced) {
            return None;
        }
        let health = self.partition_health(&image);
        let supported = image.brokers().map(|broker| broker.supported_feature_level).min();
        let member = |broker: &Arc<BrokerImage>| BrokerView {
            id: broker.id.0,
            fenced: broker.fenced,
            shutting_down: broker.shutting_down_at.is_some(),
            version: broker.version.clone(),
            in_sync: !health.out_of_sync.contains(&broker.id),
            cordoned: broker.cordoned,
            replicas: image.replica_count(broker.id) as u32,
        };
        let names = |partitions: &[TopicPartition]| partitions.iter().map(ToString::to_string).collect::<Vec<_>>();
        Some(ClusterView {
            cluster_id: self.id.as_str().to_owned(),
            controller: Some(ControllerView { id: controller.0, epoch: status.epoch }),
            feature_level: image.feature_level() as i32,
            supported_feature_level: supported.unwrap_or(image.feature_level()) as i32,
            voters: status.voters.iter().map(|voter| voter.0).collect(),
            brokers: image.brokers().map(member).collect(),
            partitions: PartitionCounts {
                total: health.total as u32,
                leaderless: health.leaderless as u32,
                under_min_in_sync: health.under_min_in_sync as u32,
                at_min_in_sync: health.at_min_in_sync as u32,
                under_replicated: health.under_replicated as u32,
            },
            leaderless_partitions: names(&health.leaderless_partitions),
            first_leaderless: health.leaderless_partitions.first().and_then(|first| leaderless(&image, first)),
            under_min_in_sync_partitions: names(&health.under_min_in_sync_partitions),
            operator_settings: image.broker_settings(BrokerSettingsScope::Operator).cloned().unwrap_or_default(),
            dynamic_settings: dynamic_settings(&image),
            tiered_storage,
            restore,
        })
    }
}

fn leaderless(image: &Image, name: &TopicPartition) -> Option<LeaderlessView> {
    let partition = image.topic(&name.topic)?.partitions.get(usize::try_from(name.partition).ok()?)?;
    let replicas = |matches: &dyn Fn(BrokerId) -> bool| -> Vec<i32> {
        partition.replicas.iter().filter(|id| matches(**id)).map(|id| id.0).collect()
    };
    Some(LeaderlessView {
        down: replicas(&|id| image.broker(id).is_none_or(|broker| broker.fenced)),
        lost_logs: replicas(&|id| partition.lost_logs.contains(&id)),
        older_copies: replicas(&|id| partition.is_older_copy(id)),
        unconfirmed: replicas(&|id| partition.is_unconfirmed(id) && !partition.is_older_copy(id)),
    })
}

fn dynamic_settings(image: &Image) -> BTreeMap<String, DynamicSettingView> {
    let names = |scope| image.broker_settings(scope).into_iter().flat_map(BTreeMap::keys).cloned();
    let mut found: BTreeMap<String, DynamicSettingView> = BTreeMap::new();
    for name in names(BrokerSettingsScope::AllBrokers) {
        found.entry(name).or_default().all_brokers = true;
    }
    for broker in image.brokers() {
        for name in names(BrokerSettingsScope::Broker(broker.id)) {
            let brokers = &mut found.entry(name).or_default().brokers;
            if brokers.len() < MAX_LISTED_BROKERS {
                brokers.push(broker.id.0);
            }
        }
    }
    found
}
