// SPDX-License-Identifier: Apache-2.0
//! Replicas whose replication is throttled (`leader.replication.throttled.replicas` and
//! `follower.replication.throttled.replicas`).

use crate::BrokerId;

/// The throttled replicas of a topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ThrottledReplicas {
    /// All replicas (`*`).
    All,
    /// Pairs of partition and broker; empty by default.
    These(Vec<(i32, BrokerId)>),
}

impl ThrottledReplicas {
    /// No replicas.
    pub const NONE: Self = Self::These(Vec::new());

    /// Whether the replica of this partition on this broker is throttled.
    pub fn contains(&self, partition: i32, broker: BrokerId) -> bool {
        match self {
            Self::All => true,
            Self::These(replicas) => replicas.contains(&(partition, broker)),
        }
    }

    /// Parses `*`, `[partition]:[broker],...` or an empty list (`ThrottledReplicaListValidator` in Kafka).
    pub(crate) fn parse(text: &str) -> Option<Self> {
        match text {
            "" | "none" => Some(Self::NONE),
            "*" => Some(Self::All),
            list => {
                let pair = |pair: &str| {
                    let (partition, broker) = pair.trim().split_once(':')?;
                    let (partition, broker): (u32, u32) = (partition.parse().ok()?, broker.parse().ok()?);
                    Some((i32::try_from(partition).ok()?, BrokerId(i32::try_from(broker).ok()?)))
                };
                list.split(',').map(pair).collect::<Option<Vec<_>>>().map(Self::These)
            }
        }
    }

    /// The value in Kafka's text form.
    pub(crate) fn text(&self) -> String {
        match self {
            Self::All => "*".to_owned(),
            Self::These(replicas) => {
                let pairs = replicas.iter().map(|(partition, broker)| format!("{partition}:{broker}"));
                pairs.collect::<Vec<_>>().join(",")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttled_replicas_are_pairs_or_all() {
        let pairs = ThrottledReplicas::parse("0:1, 3:2").expect("pairs");
        assert!(pairs.contains(3, BrokerId(2)) && !pairs.contains(3, BrokerId(1)));
        assert_eq!(pairs.text(), "0:1,3:2");
        assert!(ThrottledReplicas::parse("*").expect("all").contains(9, BrokerId(9)));
        assert_eq!(ThrottledReplicas::parse(""), Some(ThrottledReplicas::NONE));
        assert_eq!(ThrottledReplicas::parse("0:-1"), None);
    }
}
