// SPDX-License-Identifier: Apache-2.0
//! `odradek quota`.
use serde_json::json;

use crate::assert_has;
use crate::process::Dev;

#[test]
fn limits_are_set_with_their_units_and_removed_one_by_one() {
    let dev = Dev::start(&["--brokers=2"]);
    let alter = ["quota", "alter", "--user=shop", "--default-client-id"];
    let set = [&alter[..], &["--set=producer_byte_rate=10 MiB/s", "--set=request_percentage=50%"]].concat();
    dev.ok(&[&set[..], &["--dry-run"]].concat());
    assert_eq!(dev.json(&["quota", "list"]), json!([]));

    assert_eq!(dev.ok(&set), "changed the quota of user shop with the default client-id\n");
    let entity = json!([{"kind": "user", "name": "shop"}, {"kind": "client-id", "name": null}]);
    let limits = json!({"producer_byte_rate": 10_485_760.0, "request_percentage": 50.0});
    assert_eq!(dev.json(&["quota", "list"]), json!([{"entity": entity, "limits": limits}]));
    assert_has(&dev.ok(&["quota", "list"]), "10 MiB/s");

    let wrong = [&alter[..], &["--unset=request_percentage", "--set=producer_rate=1"]].concat();
    assert_has(&dev.refusal(&wrong), "choose producer_byte_rate");
    dev.ok(&[&alter[..], &["--unset=producer_byte_rate"]].concat());
    assert_eq!(dev.json(&["quota", "list"])[0]["limits"], json!({"request_percentage": 50.0}));
    dev.ok(&[&alter[..], &["--unset=request_percentage"]].concat());
    assert_eq!(dev.json(&["quota", "list"]), json!([]));
}
