// SPDX-License-Identifier: Apache-2.0
//! The console's pages for reading, for an account that may describe less than the account that takes the samples.
use std::path::Path;
use std::process::Stdio;

use odradek_harness::wait_until;
use serde_json::{Value, json};

use crate::ONE_OFFSETS_PARTITION;
use crate::console::manifest;
use crate::http::Console;
use crate::process::Dev;
use crate::security::succeed;

/// `shop` may describe the topic `orders` and the group `billing`, and may not read records.
const RESOURCES: &str = r"
apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {name: shop}
spec:
  clusterRef: {name: demo}
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
    - {resource: {type: topic, name: orders}, operations: [Describe]}
    - {resource: {type: group, name: billing}, operations: [Describe]}
";

#[test]
fn pages_and_history_have_only_what_the_visitor_may_describe() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("all.yaml");
    std::fs::write(&file, manifest(1, RESOURCES)).unwrap();
    let dev = Dev::start(&["--file", file.to_str().unwrap(), "--no-console", "--audit", ONE_OFFSETS_PARTITION]);
    let path = |user: &str, key: &str| Path::new(dev.ready["users"][user].as_str().unwrap()).join(key);
    let config = path("admin", "client.properties");
    for (line, input) in [
        ("topic create orders --partitions 1", ""),
        ("topic create secret-topic --partitions 1", ""),
        ("produce orders", "1\n2\n3\n"),
        ("produce secret-topic", "1\n2\n3\n4\n"),
        ("group reset billing --topic orders --topic secret-topic --to beginning", ""),
        ("group reset secret-group --topic orders --to beginning", ""),
    ] {
        succeed(&config, &line.split(' ').collect::<Vec<_>>(), input);
    }
    // The console takes its first sample at the start.
    let console = Console::start(&config, &["--login", "--allow-changes"], Stdio::inherit());
    let session = |user| console.log_in(user, &std::fs::read_to_string(path(user, "password")).unwrap(), "/").cookie();
    let (admin, shop) = (session("admin"), session("shop"));
    let api = |session: &str, url: &str| -> Value {
        serde_json::from_str(&console.get(&format!("/api/v1{url}"), session).body).unwrap()
    };
    let readers = |session| api(session, "/topics?q=orders")["topics"][0]["groups"].take();
    wait_until("the history has a sample", || readers(&admin) == json!(["billing", "secret-group"]));
    assert_eq!(readers(&shop), json!(["billing"]));

    for (session, lag) in [(&admin, 7), (&shop, 3)] {
        let group = api(session, "/group?name=billing");
        assert_eq!((&group["lag"], &group["lagTime"]["source"]), (&json!(lag), &json!("record")), "{group}");
        assert_eq!(api(session, "/group/history?name=billing")["records"][0][1], json!(f64::from(lag)));
    }
    for url in ["/group/history?name=secret-group", "/group?name=secret-group", "/topics/secret-topic/partitions"] {
        assert_eq!(api(&shop, url)["status"], 403, "{url}");
    }
    wait_until("the broker reports traffic", || api(&admin, "/traffic")["brokers"][0]["rates"].is_object());
    assert_eq!(api(&shop, "/traffic")["brokers"], json!([{"id": 0, "load": null, "rates": null}]));
    // Each page, a text that `admin` gets and `shop` does not, and a text that `shop` gets.
    for (url, only_for_admin, for_shop) in [
        ("/", "% of ", "needs the Describe permission on the cluster"),
        ("/topics", "Create topic", "orders"),
        ("/topics", "secret-topic", "href=\"/create-topic\""),
        ("/topics/orders/partitions", "Move replicas", "Leader"),
        ("/topics/orders/settings", "Delete topic", "ACLs"),
        ("/topics/orders/groups", "secret-group", "Lagging for"),
        ("/groups", "secret-topic", "billing"),
        ("/group?name=billing", "Reset offsets", "3 records are unread"),
        ("/traffic", "Load of broker 0", "needs the Describe permission on the cluster"),
        ("/backup", "No deleted topics", "needs the Describe permission on the cluster"),
        ("/mirrors", "No mirrors", "needs the Describe permission on the cluster"),
        ("/brokers/0", "secret-topic", "orders"),
        ("/topics/orders/settings", "href=\"/audit?topic=orders\"", "ACLs"),
        ("/audit", "secret-topic", "may not read the audit log"),
    ] {
        assert!(console.get(url, &admin).body.contains(only_for_admin), "{url}");
        let page = console.get(url, &shop).body;
        assert!(page.contains(for_shop) && !page.contains(only_for_admin) && !page.contains("secret-"), "{page}");
    }
}
