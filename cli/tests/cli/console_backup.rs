// SPDX-License-Identifier: Apache-2.0
//! The console's page for the backup, and what the console and the command line say before they delete records.
use odradek_harness::wait_until;
use serde_json::{Value, json};

use crate::backup::wait_for_backup;
use crate::http::{Console, NOTHING};
use crate::process::Dev;
use crate::tiered_storage::start;
use crate::{ONE_OFFSETS_PARTITION, assert_has};

const JSON: &str = "Content-Type: application/json";

fn report(console: &Console) -> Value {
    serde_json::from_str(&console.get("/api/v1/backup", NOTHING).body).unwrap()
}

/// Creates the topic `orders` with one record, and deletes it once it is backed up. Returns its id.
fn write_and_delete(dev: &Dev, console: &Console, value: &str) -> String {
    dev.ok(&["produce", "orders", "--create", "--value", value]);
    wait_for_backup(dev);
    let page = console.get("/topics/orders/delete", NOTHING).body;
    assert!(page.contains("keeps the uploaded records for 1 d") && !page.contains("cannot be undone"), "{page}");
    assert_has(&dev.refusal(&["topic", "delete", "orders"]), "`odradek topic restore` brings them back");
    assert_eq!(console.post("/topics/orders/delete", NOTHING, "confirm=orders").status, 303);
    report(console)["deleted"]["topics"][0]["id"].as_str().unwrap().to_owned()
}

fn wait_for_restore(dev: &Dev, console: &Console, name: &str) -> String {
    wait_until("the restore ends", || {
        let restore = report(console)["latestRestore"].take();
        restore["name"] == name && restore["stage"] == "Done"
    });
    dev.ok(&["consume", name, "--exit-at-end"])
}

#[test]
fn two_deleted_topics_with_one_name_are_restored_and_purged_by_their_ids() {
    let dev = start(&["--all-topics", "--set=remote.log.backup.history.ms=0", ONE_OFFSETS_PARTITION]);
    let console = Console::of(&dev);
    let [older, newer] = ["first", "second"].map(|value| write_and_delete(&dev, &console, value));
    let url = |page: &str, id: &str| format!("/backup/{page}?name=orders&id={id}");
    for id in [&older, &newer] {
        assert_has(&console.get("/backup", NOTHING).body, &url("restore", id).replace('&', "&amp;"));
    }
    let status = dev.ok(&["backup", "status"]) + &dev.ok(&["tiered-storage", "status"]);
    assert!(status.starts_with("Backup: the recovery point") && !status.contains("Switch one on"), "{status}");

    assert_has(
        &console.get(&url("restore", &older), NOTHING).body,
        &format!("odradek topic restore orders --id {older}"),
    );
    let wrong = console.post(&url("restore", &older), NOTHING, "newName=%22%3E%3Cscript%3E");
    assert!(wrong.body.contains("field-newName-error") && !wrong.body.contains("\"><script>"), "{wrong:?}");
    assert_eq!(console.post(&url("restore", &older), NOTHING, "newName=orders").status, 303);
    assert_eq!(wait_for_restore(&dev, &console, "orders"), "first\n");
    assert_has(&console.get("/backup", NOTHING).body, ">restored<");
    assert_has(&console.get(&url("restore", &newer), NOTHING).body, "--as orders-restored");
    assert_eq!(console.post(&url("restore", &newer), NOTHING, "newName=orders").status, 400);
    let request = json!({"topic": {"name": "orders", "id": newer}, "newName": "copy"});
    let started = console.send("POST /api/v1/changes/restore-topic", &[JSON], &request.to_string());
    assert_eq!(wait_for_restore(&dev, &console, "copy"), "second\n");
    assert_has(&started.body, report(&console)["latestRestore"]["id"].as_str().unwrap());

    assert_has(&console.get(&url("purge", &older), NOTHING).body, "can never be restored");
    assert_has(&dev.refusal(&["topic", "purge", "orders"]), "can never be restored");
    for (url, form) in [
        (url("purge", &older), "confirm=other"),
        (url("purge", &older).replace("orders", "other"), "confirm=other"),
        (url("purge", ""), "confirm=orders"),
    ] {
        assert_eq!(console.post(&url, NOTHING, form).status, 400, "{url}");
    }
    assert_eq!(report(&console)["deleted"]["count"], 2);
    assert_eq!(console.post(&url("purge", &older), NOTHING, "confirm=orders").status, 303);
    wait_until("only the newer topic is kept", || report(&console)["deleted"]["count"] == 1);
    assert_eq!(report(&console)["deleted"]["topics"][0]["id"], newer);
    let request = json!({"name": "orders", "id": newer});
    assert_eq!(console.send("POST /api/v1/changes/purge-topic", &[JSON], &request.to_string()).status, 204);
    wait_until("no topic is kept", || console.get("/backup", NOTHING).body.contains("No deleted topics"));
}

#[test]
fn without_a_backup_only_the_deletion_of_an_untiered_topic_is_called_final() {
    let dev = start(&[]);
    let console = Console::of(&dev);
    dev.ok(&["produce", "plain", "--create", "--value=a"]);
    dev.ok(&["topic", "create", "tiered", "--set=remote.storage.enable=true"]);
    assert_has(&console.get("/backup", NOTHING).body, "The backup is off");
    assert_has(&console.get("/topics/plain/delete", NOTHING).body, "cannot be undone");
    assert_has(&dev.refusal(&["topic", "trim", "plain", "--before=end"]), "cannot be undone");
    wait_until("the tiered topic is protected", || {
        console.get("/topics/tiered/delete", NOTHING).body.contains("keeps the uploaded records")
    });
    let question = dev.refusal(&["topic", "delete", "plain", "tiered"]);
    assert_has(&question, "plain: The deletion cannot be undone.");
    assert_has(&question, "tiered: The bucket keeps the uploaded records");
}
