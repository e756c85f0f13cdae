// SPDX-License-Identifier: Apache-2.0
//! `odradek transaction`, and how `odradek consume` reads transactions.
use odradek_client_tests::transactional::TransactionalProducer;
use serde_json::json;

use crate::process::Dev;

#[test]
fn an_open_transaction_holds_up_readers_until_it_is_aborted() {
    let dev = Dev::start(&[]);
    dev.ok(&["topic", "create", "t"]);
    let producer = TransactionalProducer::start(dev.bootstrap(), "billing").unwrap();
    producer.begin().unwrap();
    producer.write("t", 0, "committed").unwrap();
    producer.commit().unwrap();
    producer.begin().unwrap();
    producer.write("t", 0, "open").unwrap();
    dev.ok_with(&["produce", "t"], b"behind it\n");
    let consume = ["consume", "t", "--exit-at-end"];
    assert_eq!(dev.ok(&consume), "committed\n");
    let all = [&consume[..], &["--isolation", "read_uncommitted"]].concat();
    assert_eq!(dev.ok(&all), "committed\nopen\nbehind it\n");

    let listed = dev.json(&["transaction", "list", "--open"]);
    assert_eq!((&listed[0]["transactionalId"], &listed[0]["state"]), (&json!("billing"), &json!("Ongoing")));
    let described = dev.json(&["transaction", "describe", "billing"]);
    assert_eq!(described["partitions"], json!([{"topic": "t", "partition": 0}]));
    assert_eq!(described["producerId"], listed[0]["producerId"]);
    let in_topic = dev.json(&["transaction", "list", "--topic", "t"]);
    let row = &in_topic[0];
    // Offset 1 has the end of the first transaction.
    assert_eq!((&row["firstOffset"], &row["transactionalId"]), (&json!(2), &json!("billing")));

    let only_here = ["transaction", "abort", "--partition", "t-0", "--offset", "2", "--yes"];
    assert!(dev.error(&only_here).contains("`odradek transaction abort billing`"));
    assert_eq!(dev.run_with(&["transaction", "abort", "billing"], b"").status.code(), Some(2));
    assert_eq!(dev.ok(&["transaction", "abort", "billing", "--yes"]), "aborted the transaction of billing\n");
    assert!(producer.commit().is_err());
    assert_eq!(dev.ok(&consume), "committed\nbehind it\n");
    assert_eq!(dev.json(&["transaction", "list", "--open"]), json!([]));
    assert_eq!(dev.json(&["transaction", "list", "--topic", "t"]), json!([]));
    assert!(dev.error(&["transaction", "abort", "billing", "--yes"]).contains("has no open transaction"));
    assert!(dev.error(&["transaction", "describe", "other"]).contains("transactional id other does not exist"));
}
