// SPDX-License-Identifier: Apache-2.0
//! Two clusters fail over under load, come back, and swap again.
//!
//! An application reads `orders`, writes an invoice with the same value for each order, and then commits its offset. No client writes
//! to `customers` during a failover.
#![allow(clippy::print_stdout, reason = "the test states what each failover has lost")]
use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use odradek_admin::mirror::{self, SourceCredentials};
use odradek_model::MirrorSpec;

use super::site::{Clusters, Record, Site, name, strings};

const CUSTOMERS: &str = "customers";
const INVOICES: &str = "invoices";
const ORDERS: &str = "orders";
/// In the order of their names, as descriptions list them.
const TOPICS: [&str; 3] = [CUSTOMERS, INVOICES, ORDERS];
/// The orders that the old cluster accepts after a failover, because its clients have not noticed yet.
const LATE_ORDERS: usize = 3;

/// Writes the invoices for all orders from the group's offset on.
async fn process_orders(site: &mut Site) {
    let committed = site.committed(ORDERS).await.unwrap_or(0);
    for (offset, order) in site.records(ORDERS, committed).await {
        site.write(INVOICES, &order).await;
        site.commit(ORDERS, offset + 1).await;
    }
}

async fn place_order(site: &mut Site, order: &str) {
    site.write(ORDERS, order).await;
    process_orders(site).await;
}

async fn assert_no_order_is_skipped(site: &mut Site) {
    let values = |records: Vec<Record>| records.into_iter().map(|(_, value)| value).collect::<BTreeSet<_>>();
    let (orders, invoices) = (values(site.records(ORDERS, 0).await), values(site.records(INVOICES, 0).await));
    assert_eq!(orders.difference(&invoices).collect::<Vec<_>>(), Vec::<&String>::new(), "orders without an invoice");
}

async fn create_mirror(destination: &mut Site, mirror: &str, source: &Site, reuse: &[&str]) {
    let spec = MirrorSpec { reuse: strings(reuse), ..source.as_source(&TOPICS) };
    mirror::create(&mut destination.client, mirror, &spec, &SourceCredentials::default()).await.unwrap();
}

/// Fails over from `active` to `standby` while orders arrive, and checks exactly what is lost. The application then continues on
/// the standby.
async fn fail_over_under_load(active: &mut Site, standby: &mut Site, round: &str) {
    let has_failed_over = Cell::new(false);
    let offset_before = active.committed(ORDERS).await.unwrap_or(0);
    let load = async {
        let mut late_orders = 0;
        for number in 0.. {
            late_orders += usize::from(has_failed_over.get());
            place_order(active, &format!("{round} {number}")).await;
            if late_orders == LATE_ORDERS {
                break;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let failover = async {
        let id = standby.until_caught_up("standby", TOPICS.len()).await.mirror_id();
        standby.until_committed(ORDERS, offset_before + 2).await;
        mirror::failover(&mut standby.client, "standby", id, &[], false).await.unwrap();
        has_failed_over.set(true);
    };
    tokio::join!(Box::pin(load), Box::pin(failover));

    let view = mirror::describe(&mut standby.client, "standby").await.unwrap().unwrap();
    assert!(view.topics.iter().all(|topic| topic.state == "FailedOver"), "{view:#?}");
    let ends = mirror::ends(&mut standby.client, &view.topics).await.unwrap();
    assert_eq!(ends.iter().map(|partition| &*partition.topic).collect::<Vec<_>>(), TOPICS);
    for partition in ends {
        // The standby has exactly the records below the reported end. So exactly those from that end on are lost.
        let (topic, end) = (partition.topic, partition.end.unwrap());
        let (kept, lost): (Vec<_>, Vec<_>) = active.records(&topic, 0).await.into_iter().partition(|(at, _)| *at < end);
        assert_eq!(standby.records(&topic, 0).await, kept, "{topic}");
        println!(
            "the {round} failover kept {} records of {topic}, and lost those from offset {end} on: {lost:?}",
            kept.len()
        );
        assert!(if topic == CUSTOMERS { lost.is_empty() } else { lost.len() >= LATE_ORDERS }, "{topic}: {lost:?}");
    }

    // The copied offset may make the application repeat orders, but each order below it has its invoice.
    process_orders(standby).await;
    assert_no_order_is_skipped(standby).await;
    place_order(standby, &format!("after the {round} failover")).await;
    standby.write(CUSTOMERS, &format!("after the {round} failover")).await;
    assert_no_order_is_skipped(standby).await;
}

/// Copies the topics back after a failover, and promotes them.
async fn come_back(home: &mut Site, standby: &mut Site) {
    let unsaved = home.records(ORDERS, 0).await;
    create_mirror(home, "back", standby, &TOPICS).await;
    // The topics with lost records fail the check, and keep them until the user has saved them and deletes the topics.
    home.until("back", |view| {
        let is_refused =
            |topic| view.topic(topic).is_some_and(|topic| !topic.is_read_only && !topic.problems.is_empty());
        view.topic(CUSTOMERS).is_some_and(mirror::MirroredTopicView::is_caught_up)
            && is_refused(ORDERS)
            && is_refused(INVOICES)
    })
    .await;
    assert_eq!(home.records(ORDERS, 0).await, unsaved);
    for topic in [ORDERS, INVOICES] {
        home.client.delete_topic(&name(topic)).await.unwrap();
    }
    home.until_caught_up("back", TOPICS.len()).await;
    place_order(standby, "before the promotion").await;

    let ends = home.promote("back").await;
    for (topic, end) in TOPICS.into_iter().zip(ends) {
        assert_eq!(end, standby.fetch(topic, 0, 0, 0).await.high_watermark, "{topic}");
        assert_eq!(home.records(topic, 0).await, standby.records(topic, 0).await, "{topic}");
    }
    // A promotion loses nothing, so the application repeats nothing either.
    assert_eq!(home.committed(ORDERS).await, standby.committed(ORDERS).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_clusters_fail_over_under_load_come_back_and_swap_again() {
    let (clusters, mut east, mut west) = Clusters::start().await;
    for topic in TOPICS {
        east.create_topic(topic).await;
    }
    east.write(CUSTOMERS, "first customer").await;
    create_mirror(&mut west, "standby", &east, &[]).await;
    Box::pin(fail_over_under_load(&mut east, &mut west, "first")).await;
    Box::pin(come_back(&mut east, &mut west)).await;

    // After the promotion, the logs in the west are prefixes of those in the east. So they are continued, and not copied again.
    let topic_ids = async |site: &mut Site| {
        let metadata = site.client.metadata(Some(&TOPICS.map(name))).await.unwrap();
        metadata.topics.iter().map(|topic| topic.topic_id).collect::<BTreeSet<_>>()
    };
    let ids_before = topic_ids(&mut west).await;
    east.write(CUSTOMERS, "after the promotion").await;
    mirror::delete(&mut east.client, "back", None).await.unwrap();
    mirror::delete(&mut west.client, "standby", None).await.unwrap();
    create_mirror(&mut west, "standby", &east, &TOPICS).await;
    Box::pin(fail_over_under_load(&mut east, &mut west, "second")).await;
    assert_eq!(topic_ids(&mut west).await, ids_before);
    clusters.kill().await;
}
