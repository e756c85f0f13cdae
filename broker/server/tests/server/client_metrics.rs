// SPDX-License-Identifier: Apache-2.0
//! Subscriptions to client metrics (KIP-714).
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use odradek_wire::messages::{AlterConfigsResource, ConfigResourceType, ListConfigResourcesRequest};

use crate::settings::{DELETE, SET, alter, alter_one, changes, described};
use crate::support::cluster::Cluster;

const SUBSCRIPTION: i8 = ConfigResourceType::ClientMetrics as i8;

fn set(subscription: &str, name: &str, value: &str) -> AlterConfigsResource {
    changes(SUBSCRIPTION, subscription, &[(name, SET, Some(value))])
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_are_stored_described_listed_and_limited() {
    let cluster = Cluster::new(1);
    for (change, code) in [
        (set("a/b", "metrics", "x, y"), 0),
        (set("a", "interval.ms", "99"), 42),
        (set("a", "interval.ms", "soon"), 40),
        (set("a", "b/metrics", "z"), 42),
        (set("a", "match", "client_id=("), 40),
        (set("a", "metrics", &"m".repeat(9000)), 40),
        (set("", "metrics", "*"), 42),
    ] {
        let outcome = alter_one(&cluster, change).await;
        assert_eq!(outcome.0, code, "{outcome:?}");
    }
    for (name, value, source) in [("metrics", "x,y", 7), ("interval.ms", "300000", 5)] {
        let setting = described(&cluster, SUBSCRIPTION, "a/b", name).await.unwrap();
        assert_eq!((setting.value.as_deref(), setting.config_source), (Some(value), source));
    }
    let listed = cluster.ask(&ListConfigResourcesRequest::default(), 0).await.config_resources;
    assert_eq!(listed.iter().map(|one| one.resource_name.as_str()).collect::<Vec<_>>(), ["a/b"]);

    let outcomes = alter(&cluster, (0..64).map(|name| set(&name.to_string(), "metrics", "*")).collect()).await;
    assert_eq!((outcomes[62].0, outcomes[63].0), (0, 40));
    assert_eq!(alter_one(&cluster, changes(SUBSCRIPTION, "a/b", &[("metrics", DELETE, None)])).await.0, 0);
    assert_eq!(alter_one(&cluster, set("63", "metrics", "*")).await.0, 0);
}
