// SPDX-License-Identifier: Apache-2.0
//! A topic that cannot keep schemas, and brokers that are gone.
use odradek_harness::{RegistryApi, RegistryProcess, http, wait_until};
use rustix::process::Signal;

use super::{is_set, numbered, run_script, start_dev};
use crate::assert_has;

/// Known schemas are served. An unknown one is no 404, since it may exist.
const FROM_MEMORY: &str = r#"
    GET /schemas/ids/1 -> {"schema":$RECORD}
    GET /subjects -> ["a"]
    POST /subjects/a/versions {"schema":$RECORD} -> {"id":1}
    GET /schemas/ids/1?subject=a -> {"schema":$RECORD}
    GET /schemas/ids/1?subject=unread -> !50001
    GET /schemas/ids/1/versions?subject=unread -> !50001
    GET /schemas/ids/2 -> !50001"#;

fn refusal(api: &RegistryApi) -> String {
    api.register("b", "AVRO", &numbered(1)).unwrap_err().to_string()
}

#[test]
fn a_wrong_topic_is_refused_until_it_is_repaired_and_a_replaced_one_for_good() {
    let dev = start_dev();
    dev.ok(&["topic", "create", "_schemas", "--partitions=2"]);
    let mut registry = RegistryProcess::spawn(&["-b", dev.bootstrap()]).unwrap();
    let is_unready =
        |cause| http::get(registry.metrics, "/readyz").is_ok_and(|it| it.status == 503 && it.body.contains(cause));
    wait_until("the partitions in the probe", || is_unready("2 partitions"));
    registry.process.kill();
    dev.ok(&["topic", "delete", "_schemas", "--yes"]);
    dev.ok(&["topic", "create", "_schemas", "--partitions=1"]);
    assert_has(&refusal(&RegistryApi::of_dev(&dev.ready)), "cleanup.policy=compact");
    dev.ok(&["topic", "alter", "_schemas", "--yes", "--set", "cleanup.policy=compact"]);
    run_script(&RegistryApi::of_dev(&dev.ready), "GET /subjects -> []");

    registry.restart().unwrap();
    registry.api.register("a", "AVRO", &numbered(0)).unwrap();
    assert!(!is_set(&registry, "store_failed"));
    dev.ok(&["topic", "delete", "_schemas", "--yes"]);
    assert_has(&refusal(&registry.api), "it was deleted");
    dev.ok(&["topic", "create", "_schemas", "--partitions=1", "--set", "cleanup.policy=compact"]);
    assert_has(&refusal(&registry.api), "restore its records");
    run_script(&registry.api, FROM_MEMORY);
    assert!(is_set(&registry, "store_failed") && dev.records("_schemas", &[]).is_empty());
}

#[test]
fn a_paused_instance_notices_removed_tombstones_and_lost_records() {
    let dev = start_dev();
    let alter = |setting| dev.ok(&["topic", "alter", "_schemas", "--yes", "--set", setting]);
    let leader = RegistryProcess::start(&["-b", dev.bootstrap()]).unwrap();
    leader.api.register("gone", "AVRO", &numbered(0)).unwrap();
    for setting in ["segment.ms=100", "delete.retention.ms=100", "min.cleanable.dirty.ratio=0"] {
        alter(setting);
    }
    let mut numbers = 1..;
    let mut write = || leader.api.register("a", "AVRO", &numbered(numbers.next().unwrap())).unwrap();
    let paused = RegistryProcess::start(&["-b", dev.bootstrap()]).unwrap();
    paused.process.signal(Signal::STOP).unwrap();
    // The Fetch request in flight gets only the first write.
    write();
    run_script(&leader.api, "DELETE /subjects/gone -> ok\nDELETE /subjects/gone?permanent=true -> ok");
    wait_until("compaction", || {
        write();
        !dev.ok(&["consume", "_schemas", "--exit-at-end", "--format", "%k\\n"]).contains(r#""gone","version""#)
    });
    paused.process.signal(Signal::CONT).unwrap();
    // Forwarding needs the leader's address, which compaction must keep.
    run_script(&paused.api, "DELETE /subjects/a/versions/1 -> 1\nGET /subjects?deleted=true -> [\"a\"]");

    paused.process.signal(Signal::STOP).unwrap();
    for _ in 0..5 {
        write();
    }
    alter("cleanup.policy=compact,delete");
    dev.ok(&["topic", "trim", "_schemas", "--before", "end", "--yes"]);
    alter("cleanup.policy=compact");
    paused.process.signal(Signal::CONT).unwrap();
    wait_until("the loss", || is_set(&paused, "store_failed"));
    assert_has(&refusal(&paused.api), "it has lost the records");
}

#[test]
fn an_instance_stays_ready_without_brokers() {
    let dev = start_dev();
    let mut registry = RegistryProcess::start(&["-b", dev.bootstrap()]).unwrap();
    registry.api.register("a", "AVRO", &numbered(0)).unwrap();
    drop(dev);
    wait_until("the failure", || registry.process.log_tail().contains("cannot reach broker"));
    run_script(&registry.api, FROM_MEMORY);
    registry.wait_until_ready().unwrap();
}
