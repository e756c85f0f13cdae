// SPDX-License-Identifier: Apache-2.0
//! `odradek client list`, and the same list in the console. `tests/browser/clients.js` has the figures of real clients.
use serde_json::json;

use crate::http::{Console, NOTHING};
use crate::process::Dev;

#[test]
fn the_command_and_the_console_find_their_own_connections() {
    let dev = Dev::start(&[]);
    let list = dev.json(&["client", "list", "ODRADEK"]);
    assert_eq!(list["clients"][0]["account"], "User:ANONYMOUS", "{list}");
    assert_eq!(list["libraries"][0]["name"], "odradek", "{list}");
    let none = dev.ok(&["client", "list", "no-such-client"]);
    assert!(!none.contains("User:") && none.contains("client.metrics.enable"), "{none}");
    for path in ["/clients?sort=produce-latency", "/api/v1/clients?q=odradek"] {
        let body = Console::of(&dev).get(path, NOTHING).body;
        assert!(body.contains("User:ANONYMOUS"), "{body}");
    }
}

#[test]
fn a_subscription_is_created_listed_and_deleted() {
    let dev = Dev::start(&[]);
    let list = || dev.json(&["client", "subscription", "list"]);
    assert_eq!(list(), json!([]));
    dev.ok(&[
        "client",
        "subscription",
        "alter",
        "shop",
        "--set=metrics=a.,b.",
        "--set=interval.ms=5s",
        "--set=match=client_id=s.*",
    ]);
    let settings = json!({"interval.ms": "5000", "match": "client_id=s.*", "metrics": "a.,b."});
    assert_eq!(list(), json!([{"name": "shop", "settings": settings}]));
    dev.ok(&["client", "subscription", "delete", "shop", "--yes"]);
    assert_eq!(list(), json!([]));
    assert!(dev.error(&["client", "subscription", "delete", "shop", "--yes"]).contains("does not exist"));
}
