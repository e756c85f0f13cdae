// SPDX-License-Identifier: Apache-2.0
//! `odradek topic elect-unclean`, and the refill of a partition whose only replica is lost.
use odradek_harness::wait_until;
use serde_json::json;

use crate::backup::wait_for_backup;
use crate::process::error_line;
use crate::tiered_storage::start;
use crate::{ONE_OFFSETS_PARTITION, assert_has};

#[test]
fn an_unclean_election_says_where_the_backup_ends_and_refills_the_partition() {
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("file://{}", bucket.path().display());
    let dev = start(&["--brokers=3", "--all-topics", "--tiered-storage", &url, ONE_OFFSETS_PARTITION]);
    let brokers = dev.brokers(&["list"]);
    let controller = (0..3).find(|id| brokers[id]["controller"] == true).unwrap();
    let [lost, empty] = [1, 2].map(|step| (controller + step) % 3);
    let moves_end = || wait_until("the moves end", || dev.json(&["topic", "move", "list"])["moves"] == json!([]));
    for (topic, is_excluded) in [("clicks", true), ("orders", false)] {
        dev.ok(&["topic", "create", topic, "--replicas=1", &format!("--set=remote.log.copy.disable={is_excluded}")]);
        dev.ok(&["topic", "move", "start", &format!("{topic}-0"), "--to", &lost.to_string()]);
        moves_end();
        dev.ok_with(&["produce", topic], b"a\nb\n");
    }
    wait_for_backup(&dev);
    assert_has(&dev.ok(&["topic", "elect-unclean", "--all"]), "has a leader");
    assert_has(
        &error_line(&dev.run_with(&["topic", "elect-unclean", "--partition=orders-1"], b"")),
        "has no partition 1",
    );

    dev.brokers(&["kill", &lost.to_string()]);
    let dry_run = ["topic", "elect-unclean", "clicks", "orders", "--dry-run"];
    wait_until("the partitions lose their leader", || !dev.run_with(&dry_run, b"").status.success());
    assert_has(&dev.error(&dry_run), "odradek topic move start clicks-0");
    for partition in ["clicks-0", "orders-0"] {
        dev.ok(&["topic", "move", "start", partition, "--to", &empty.to_string()]);
    }
    wait_until("the new replicas answer", || dev.run_with(&dry_run, b"").status.success());
    let plan = dev.json(&dry_run);
    assert_eq!((&plan["partitions"][0]["bucket"], &plan["partitions"][1]["bucket"]["end"]), (&json!(null), &json!(2)));
    assert!(plan["recoveryPointMs"].is_i64() && plan["changed"] == false, "{plan}");
    assert_has(&error_line(&dev.run_with(&["topic", "elect-unclean", "orders"], b"")), "Confirm with --yes");

    assert_has(&dev.ok(&["topic", "elect-unclean", "orders", "--yes"]), "offset 2 and later");
    wait_until("the records are back", || {
        dev.run_with(&["consume", "orders", "--exit-at-end"], b"").stdout == b"a\nb\n"
    });
    assert_has(&dev.ok(&dry_run), "would elect leaders for 1 partition");
}
