// SPDX-License-Identifier: Apache-2.0
//! Decides what to do with a topic. Does no I/O.

use std::collections::BTreeMap;

use super::status::{TopicOutcome, WAITING_FOR_BROKERS};
use super::validate::ValidatedTopic;
use crate::cluster::reference::ReferencedCluster;
use crate::kafka::{NewTopic, TopicView};
use crate::managed::settings;
use crate::placement::{self, Layout, Move, Obstacle, SPACE_RULE, Wish};

/// Replication factor of a topic without `spec.replicas`, if the Cluster does not configure one and has enough brokers.
const DEFAULT_REPLICAS: i32 = 3;

/// Settings that tools set temporarily to limit the bandwidth of a reassignment. The operator changes them only if the
/// spec has them.
const THROTTLES: [&str; 2] = ["follower.replication.throttled.replicas", "leader.replication.throttled.replicas"];

/// The changes that an existing topic needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicUpdate {
    /// New number of partitions.
    pub partitions: Option<i32>,
    /// New replication factor.
    pub replicas: Option<i32>,
    /// Settings to change; `None` removes a setting.
    pub settings: BTreeMap<String, Option<String>>,
}

/// Returns the topic to create. `registered` is the number of registered brokers.
///
/// Without `spec.replicas` all brokers of a new Cluster have to be registered: the first ones would otherwise get all replicas.
/// A broker that is added later delays no topic, since it may never start.
///
/// # Errors
/// Returns `Rejected` if `spec.replicas` exceeds the number of brokers, and `Retrying` while the topic has to wait for
/// brokers to register.
pub fn new_topic(
    valid: &ValidatedTopic,
    cluster: &ReferencedCluster,
    registered: usize,
) -> Result<NewTopic, TopicOutcome> {
    let (mut new, brokers) = (valid.new.clone(), cluster.brokers);
    match new.replicas {
        Some(replicas) if replicas > brokers => Err(TopicOutcome::Rejected {
            reason: "TooFewBrokers",
            message: format!(
                "spec.replicas is {replicas}, but Cluster {} has {brokers} brokers; reduce it, or add brokers",
                valid.cluster.name
            ),
        }),
        Some(_) => Ok(new),
        None if !cluster.has_started && registered < brokers as usize => Err(TopicOutcome::Retrying {
            reason: WAITING_FOR_BROKERS,
            message: format!(
                "{registered} of {brokers} brokers have registered; to create the topic now, set spec.replicas"
            ),
        }),
        None => {
            new.replicas = default_replicas(cluster);
            Ok(new)
        }
    }
}

/// The replication factor of a new topic without `spec.replicas`; `None` if the Cluster configures one. The brokers' own default
/// counts only unfenced brokers, so it is lower during a restart.
pub(super) fn default_replicas(cluster: &ReferencedCluster) -> Option<i32> {
    (!cluster.has_default_replicas).then(|| cluster.brokers.min(DEFAULT_REPLICAS))
}

/// Lists the settings of an existing topic that the spec does not have. Before this Topic manages the topic, they must
/// not be removed: without a forgotten `retention.ms`, records would be deleted.
pub fn unlisted_settings(wanted: &NewTopic, view: &TopicView) -> Vec<String> {
    settings::removed(&update(wanted, view).settings, &view.config)
}

/// Compares the spec with an existing topic. Fields that the spec omits are up to the brokers.
pub fn update(wanted: &NewTopic, view: &TopicView) -> TopicUpdate {
    let mut settings = settings::difference(&wanted.config, &view.config);
    settings.retain(|name, value| value.is_some() || !THROTTLES.contains(&name.as_str()));
    TopicUpdate {
        // Partitions cannot be removed, so the topic keeps those that the spec does not have. A mirrored topic has as many
        // as its source.
        partitions: wanted.partitions.filter(|partitions| *partitions > view.partitions && !view.is_mirrored),
        replicas: wanted.replicas.filter(|count| *count != view.replicas || view.uneven_partitions > 0),
        settings,
    }
}

/// The progress of a new replication factor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicationChange {
    /// Reassignments to start.
    pub moves: Vec<Move>,
    /// Number of partitions that have yet to change, or are being copied.
    pub partitions_left: usize,
    /// Number of bytes left to copy.
    pub bytes_left: u64,
    /// Why partitions keep their replication factor.
    pub obstacle: Option<String>,
}

/// Plans the next reassignments towards a new replication factor. New replicas go to the least loaded brokers, in zones
/// without one.
pub fn change_replication(topic: &str, replicas: i32, layout: &Layout) -> ReplicationChange {
    let cordoned = layout.brokers.iter().filter(|broker| broker.is_cordoned).map(|broker| broker.id);
    let wish = Wish {
        avoid: cordoned.collect(),
        replication: [(topic.to_owned(), usize::try_from(replicas).unwrap_or(1))].into(),
        ..Wish::default()
    };
    let mut plan = placement::plan(layout, &wish);
    plan.moves.retain(|next| &*next.topic == topic);
    let moving = layout.partitions.iter().filter(|partition| &*partition.topic == topic && partition.is_moving());
    let being_copied: Vec<u64> = moving.map(|partition| partition.bytes_to_copy).collect();
    ReplicationChange {
        moves: placement::next_step(layout, &plan).into_iter().cloned().collect(),
        partitions_left: plan.moves.len() + being_copied.len(),
        bytes_left: plan.bytes() + being_copied.iter().sum::<u64>(),
        obstacle: plan.obstacles.first().map(|obstacle| match obstacle {
            Obstacle::TooLittleSpace { partition, .. } => format!(
                "spec.replicas: no broker has space for another replica of {partition}, {SPACE_RULE}; enlarge the volumes"
            ),
            Obstacle::TooFewBrokers { .. } | Obstacle::TooFewRacks { .. } => {
                format!("spec.replicas: {replicas} brokers have to accept new replicas; reduce it, or add brokers")
            }
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::ClusterKey;
    use crate::placement::{LayoutBroker, LayoutPartition};

    fn settings(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn wanted() -> NewTopic {
        let config = settings(&[("retention.ms", "1000")]);
        NewTopic { name: "orders".into(), partitions: Some(6), replicas: None, config }
    }

    fn same() -> TopicView {
        TopicView { id: "id".into(), partitions: 6, replicas: 1, config: wanted().config, ..TopicView::default() }
    }

    fn valid(replicas: Option<i32>) -> ValidatedTopic {
        ValidatedTopic {
            has_rival: false,
            cluster: ClusterKey { namespace: "shop".into(), name: "events".into() },
            new: NewTopic { replicas, ..wanted() },
        }
    }

    fn cluster(brokers: i32) -> ReferencedCluster {
        ReferencedCluster { has_ready_broker: true, brokers, ..ReferencedCluster::default() }
    }

    #[test]
    fn a_topic_that_matches_the_spec_is_not_changed() {
        assert_eq!(update(&wanted(), &same()), TopicUpdate::default());
    }

    #[test]
    fn partitions_are_added_and_settings_follow_the_spec() {
        let other = TopicView {
            partitions: 3,
            config: settings(&[("retention.ms", "5"), ("segment.ms", "5"), (THROTTLES[0], "*"), (THROTTLES[1], "0:1")]),
            ..same()
        };
        let update = update(&wanted(), &other);
        assert_eq!(update.partitions, Some(6));
        let expected = [("retention.ms".to_owned(), Some("1000".to_owned())), ("segment.ms".to_owned(), None)];
        assert_eq!(update.settings, expected.into());
        assert_eq!(unlisted_settings(&wanted(), &other), ["segment.ms=5"]);
    }

    #[test]
    fn a_mirrored_topic_gets_settings_but_no_partitions() {
        let mirrored = TopicView { partitions: 3, config: BTreeMap::new(), is_mirrored: true, ..same() };
        let update = update(&wanted(), &mirrored);
        assert_eq!((update.partitions, update.settings.len()), (None, 1));
    }

    #[test]
    fn a_throttle_in_the_spec_is_applied() {
        let mut wanted = wanted();
        wanted.config.insert(THROTTLES[0].into(), "*".into());
        assert_eq!(update(&wanted, &same()).settings, [(THROTTLES[0].to_owned(), Some("*".to_owned()))].into());
    }

    #[test]
    fn partitions_that_the_spec_does_not_have_stay_and_prevent_no_other_change() {
        let other = TopicView { partitions: 12, replicas: 3, config: BTreeMap::new(), ..same() };
        let update = update(&NewTopic { replicas: Some(2), ..wanted() }, &other);
        assert_eq!((update.partitions, update.replicas, update.settings.len()), (None, Some(2), 1));
    }

    #[test]
    fn a_new_replication_factor_is_reached_by_reassignments_of_this_topic_only() {
        let partition = |topic: &str, index| LayoutPartition {
            topic: topic.into(),
            index,
            replicas: vec![0],
            has_leader: true,
            bytes: 10,
            ..LayoutPartition::default()
        };
        let broker = |id| LayoutBroker { id, is_alive: true, is_cordoned: id == 1, ..LayoutBroker::default() };
        let mut layout = Layout {
            brokers: (0..3).map(broker).collect(),
            partitions: vec![partition("orders", 0), partition("orders", 1), partition("other", 0)],
            measurement: None,
        };
        let change = change_replication("orders", 2, &layout);
        assert_eq!((change.moves.len(), change.partitions_left, change.bytes_left), (2, 2, 20));
        assert!(change.moves.iter().all(|next| &*next.topic == "orders" && next.replicas.contains(&2)));
        change.moves.iter().for_each(|next| layout.apply(next));
        assert_eq!(change_replication("orders", 2, &layout), ReplicationChange::default());
        let obstacle = change_replication("orders", 3, &layout).obstacle.unwrap();
        assert!(obstacle.contains("3 brokers have to accept new replicas"), "{obstacle}");
    }

    #[test]
    fn without_replicas_a_new_topic_waits_for_all_brokers() {
        let waiting = new_topic(&valid(None), &cluster(5), 3);
        assert!(matches!(waiting, Err(TopicOutcome::Retrying { reason: WAITING_FOR_BROKERS, .. })), "{waiting:?}");
        let replicas = |brokers| new_topic(&valid(None), &cluster(brokers), brokers as usize).unwrap().replicas;
        assert_eq!([1, 2, 3, 5].map(replicas), [Some(1), Some(2), Some(3), Some(3)]);
        let configured = ReferencedCluster { has_default_replicas: true, ..cluster(3) };
        assert_eq!(new_topic(&valid(None), &configured, 3).unwrap().replicas, None);
        assert_eq!(new_topic(&valid(Some(2)), &cluster(5), 0).unwrap().replicas, Some(2));
        assert!(matches!(new_topic(&valid(Some(6)), &cluster(5), 5), Err(TopicOutcome::Rejected { .. })));
    }
}
