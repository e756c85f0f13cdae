// SPDX-License-Identifier: Apache-2.0
//! The console's pages for a mirror between two real clusters, and for its topic.
use odradek_harness::wait_until;
use serde_json::Value;

use crate::http::{Console, NOTHING};
use crate::process::Dev;
use crate::{ONE_OFFSETS_PARTITION, assert_has};

const HOSTILE_GROUP: &str = "<img src=x>";

/// Each page of the topic, with the button that a read-only topic lacks.
const BUTTONS: [(&str, &str); 3] = [
    ("/topics/orders", "/topics/orders/write"),
    ("/topics/orders/partitions", "/topics/orders/add-partitions"),
    ("/topics/orders/settings", "/topics/orders/empty"),
];

#[test]
fn a_mirror_and_its_read_only_topic_are_shown_until_the_failover() {
    let source = Dev::start(&["--no-console", ONE_OFFSETS_PARTITION]);
    let dev = Dev::start(&[ONE_OFFSETS_PARTITION]);
    let console = Console::of(&dev);
    let page = |url: &str| console.get(url, NOTHING).body;
    let api = |url: &str| serde_json::from_str::<Value>(&page(&format!("/api/v1{url}"))).unwrap();
    assert_has(&page("/mirrors"), "No mirrors");
    assert_eq!(api("/mirror?name=old")["status"], 404);

    source.ok(&["produce", "orders", "--create", "--value", "1"]);
    dev.ok(&["mirror", "create", "old", "--source", source.bootstrap(), "--topic", "orders"]);
    wait_until("the mirror has caught up", || page("/mirrors").contains(">Caught up<"));
    assert_eq!(api("/mirrors")[0]["topics"][0]["state"], "Mirroring");
    for (url, button) in BUTTONS {
        let page = page(url);
        assert!(page.contains("href=\"/mirrors?topic=orders\"") && !page.contains(button), "{page}");
    }
    assert_eq!(console.get("/mirrors?topic=orders", NOTHING).status, 303);

    // The offset that a client has committed here is not overwritten.
    dev.ok(&["group", "reset", HOSTILE_GROUP, "--topic", "orders", "--to", "beginning"]);
    source.ok(&["group", "reset", HOSTILE_GROUP, "--topic", "orders", "--to", "end"]);
    wait_until("the group is reported", || api("/mirror?name=old")["groups"][0]["notCopied"].is_string());
    let details = page("/mirror?name=old");
    for expected in
        ["&lt;img src=x&gt;", source.bootstrap(), "odradek mirror promote old", "odradek mirror failover old"]
    {
        assert_has(&details, expected);
    }
    assert!(!details.contains(HOSTILE_GROUP), "{details}");

    dev.ok(&["mirror", "failover", "old", "--yes"]);
    let details = page("/mirror?name=old");
    assert!(details.contains(">FailedOver<") && !details.contains("mirror failover"), "{details}");
    for (url, button) in BUTTONS {
        let page = page(url);
        assert!(page.contains(button) && !page.contains("/mirrors?topic="), "{page}");
    }
}
