// SPDX-License-Identifier: Apache-2.0
//! `odradek dev --demo`, and the console without it.
use odradek_harness::wait_until;
use serde_json::Value;

use crate::ONE_OFFSETS_PARTITION;
use crate::http::{Console, NOTHING};
use crate::process::Dev;

#[test]
fn the_shop_is_there_when_the_cluster_is_ready_and_goes_on_after_a_restart() {
    let dev = Dev::start(&["--demo", ONE_OFFSETS_PARTITION]);
    let console = Console::of(&dev);
    let cancelled = dev.ok(&["consume", "orders", "-e", "--filter", "value.status=CANCELLED value.total>500"]);
    assert!(cancelled.lines().count() > 5, "{cancelled}");
    let reviews = dev.records("reviews", &["--filter", "value.customer=franz"]);
    assert_eq!(reviews.iter().map(|review| review["valueSchema"]["id"].clone()).collect::<Vec<_>>(), [1, 2]);
    wait_until("the summary", || console.get("/topics/customers", NOTHING).body.contains("compacted"));
    assert!(!console.get("/", NOTHING).body.contains("No topics yet"));
    wait_until("the dead letters", || dev.json(&["queue", "describe", "mailers"])["deadLetters"] == 3);

    let offsets = |group: &str| -> Vec<Value> {
        let described = dev.json(&["group", "describe", group]);
        (0..3).map(|index| described["partitions"][index]["committed"].clone()).collect()
    };
    dev.brokers(&["restart", "0"]);
    for (group, advances) in [("shipping", [true; 3]), ("billing", [true, true, false]), ("analytics", [false; 3])] {
        let before = offsets(group);
        assert!(before.iter().all(Value::is_number), "{before:?}");
        wait_until(group, || offsets(group).iter().zip(&before).map(|(now, before)| now != before).eq(advances));
    }
    assert_eq!(dev.stop(), Some(0));
}

#[test]
fn the_shop_has_a_backup_a_tiered_topic_client_metrics_and_readers() {
    // The intervals of the demo are meant for people, and the user's settings take precedence.
    let dev = crate::tiered_storage::start(&["--demo", ONE_OFFSETS_PARTITION, "--set=client.metrics.interval.ms=1000"]);
    crate::backup::wait_for_backup(&dev);
    wait_until("the oldest clicks are only in the bucket", || {
        dev.json(&["topic", "describe", "clicks"])["partitions"][0]["localStartOffset"].as_i64() > Some(0)
    });
    assert!(dev.records("clicks", &[]).len() >= 900);
    for (client, figure) in [
        ("checkout", "produceLatencyMs"),
        ("website", "recordsPerSecond"),
        ("shipping", "recordsPerSecond"),
        ("billing", "maxLag"),
    ] {
        wait_until(client, || {
            dev.json(&["client", "list", client])["clients"][0]["figures"][figure].as_f64() > Some(0.0)
        });
    }
    wait_until("the groups read the orders", || {
        let traffic = Console::of(&dev).get("/api/v1/traffic", NOTHING).json();
        let mut topics = traffic["topics"].as_array().into_iter().flatten();
        topics.any(|topic| topic["topic"] == "orders" && topic["rates"]["bytesOut"].as_i64() > Some(0))
    });
}

#[test]
fn the_demo_runs_without_tiered_storage() {
    let dev = Dev::start(&["--demo", ONE_OFFSETS_PARTITION, "--set=remote.log.storage.system.enable=false"]);
    let topics = dev.ok(&["topic", "list"]);
    assert!(topics.contains("orders") && !topics.contains("clicks"), "{topics}");
}

#[test]
fn the_start_page_of_an_empty_cluster_offers_a_first_step() {
    let dev = Dev::start(&[]);
    wait_until("the start page", || {
        let page = Console::of(&dev).get("/", NOTHING).body;
        page.contains("href=\"/create-topic\"") && page.contains("odradek dev --demo")
    });
}
