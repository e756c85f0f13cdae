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
fn the_start_page_of_an_empty_cluster_offers_a_first_step() {
    let dev = Dev::start(&[]);
    wait_until("the start page", || {
        let page = Console::of(&dev).get("/", NOTHING).body;
        page.contains("href=\"/create-topic\"") && page.contains("odradek dev --demo")
    });
}
