// SPDX-License-Identifier: Apache-2.0
//! `odradek backup`, `odradek dev --restore-from`, and the commands for deleted topics.
use std::fs;
use std::path::{Path, PathBuf};

use odradek_admin::position::now_ms;
use odradek_harness::wait_until;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::http::{Console, NOTHING};
use crate::lag::with_client;
use crate::process::{Dev, error_line, run};
use crate::queues::{await_jobs, work};
use crate::tiered_storage::{start, start_error, status};
use crate::{ONE_OFFSETS_PARTITION, assert_has};

/// A bucket with the backup of one cluster.
pub(crate) struct Bucket {
    pub(crate) url: String,
    folder: TempDir,
}

/// Starts a cluster, and waits until its backup contains the records `a` and `b` of the topic `invoices`. The topic `clicks`
/// is not protected.
pub(crate) fn start_with_backup() -> (Dev, Bucket) {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().display());
    let dev = start(&["--all-topics", "--tiered-storage", &url, ONE_OFFSETS_PARTITION]);
    dev.ok(&["topic", "create", "clicks", "--set=remote.log.copy.disable=true"]);
    dev.ok_with(&["produce", "invoices", "--create"], b"a\nb\n");
    wait_for_backup(&dev);
    (dev, Bucket { url, folder })
}

/// The backup in `odradek backup status`, or null if the broker was too slow to report.
fn backup_status(dev: &Dev) -> Value {
    let output = run(&["-b", dev.bootstrap(), "backup", "status", "-o", "json"]);
    serde_json::from_slice::<Value>(&output.stdout).unwrap_or_default()["backup"].clone()
}

pub(crate) fn wait_for_backup(dev: &Dev) {
    let written_ms = now_ms();
    wait_until("the recovery point passes the writes", || {
        backup_status(dev)["recoveryPointMs"].as_i64() > Some(written_ms)
    });
}

impl Bucket {
    /// Runs `odradek backup`, checks its exit code and returns its JSON output.
    #[track_caller]
    fn backup(&self, arguments: &[&str], code: i32) -> Value {
        let output = run(&[&["backup"], arguments, &[self.url.as_str(), "--output=json"]].concat());
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    /// Overwrites either all snapshots, or the objects of `invoices`, whose footers contain the topic's name.
    fn damage(&self, snapshots: bool) {
        let mut files = files_below(self.folder.path());
        files.retain(|file| file.parent().unwrap().ends_with("snapshots") == snapshots);
        files.retain(|file| {
            snapshots || fs::read(file).is_ok_and(|bytes| bytes.windows(8).any(|part| part == b"invoices"))
        });
        assert!(!files.is_empty());
        for file in files {
            fs::write(file, "damaged").unwrap();
        }
    }
}

/// Omits hidden files, which are unfinished uploads.
fn files_below(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else { return vec![path.to_owned()] };
    let visible = entries.map(Result::unwrap).filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
    visible.flat_map(|entry| files_below(&entry.path())).collect()
}

fn log_of(dev: &Dev) -> String {
    fs::read_to_string(dev.process.log()).unwrap()
}

#[test]
fn a_backup_is_shown_verified_and_restored_only_once() {
    let (dev, bucket) = start_with_backup();
    for command in [&["health"][..], &["backup", "status"]] {
        wait_until("the unprotected topic is named", || {
            String::from_utf8_lossy(&dev.run_with(command, b"").stdout).contains("Unprotected topics: clicks")
        });
    }
    wait_until("the console shows the backup", || Console::of(&dev).get("/", NOTHING).body.contains("Recovery point"));
    assert_eq!(dev.stop(), Some(0));

    let described = bucket.backup(&["describe"], 0);
    assert_eq!(bucket.backup(&["list"], 0)[0], described["snapshot"]);
    let topic = described["topics"].as_array().unwrap().iter().find(|topic| topic["name"] == "invoices").unwrap();
    assert_eq!((&topic["kind"], &topic["offsets"]), (&json!("backup"), &json!([{"start": 0, "end": 2}])));
    assert_eq!(bucket.backup(&["verify", "--max-age=1h"], 0)["unprotectedTopics"], json!(["clicks"]));
    assert_eq!(bucket.backup(&["verify", "--max-age=0s"], 3)["tooOld"], true);
    bucket.backup(&["verify", "--cluster-id", "-other"], 1);

    let data = tempfile::tempdir().unwrap();
    let arguments = ["--brokers=2", "--data-dir", data.path().to_str().unwrap(), "--restore-from", &bucket.url];
    let dev = start(&arguments);
    assert_has(&log_of(&dev), &format!("restored snapshot {} of", described["snapshot"]["number"]));
    dev.ok_with(&["produce", "invoices"], b"c\n");
    assert_eq!(dev.stop(), Some(0));

    drop(bucket.folder);
    let dev = start(&arguments);
    assert_has(&log_of(&dev), "--restore-from is ignored");
    assert_eq!(dev.ok(&["consume", "invoices", "--exit-at-end"]), "a\nb\nc\n");
}

#[test]
fn a_moment_from_the_list_is_described_verified_and_restored() {
    let (dev, bucket) = start_with_backup();
    let listed = String::from_utf8(run(&["backup", "list", &bucket.url]).stdout).unwrap();
    let newest: Vec<_> = listed.lines().nth(1).unwrap().split_whitespace().collect();
    let (created, at) = (newest[2], format!("--at={}", newest[3]));
    dev.ok_with(&["produce", "invoices"], b"c\n");
    wait_for_backup(&dev);
    assert_eq!(dev.stop(), Some(0));

    let snapshot = bucket.backup(&["list", "--snapshot", newest[1]], 0)[0].clone();
    let range = bucket.backup(&["list", "--since", created, "--until", created], 0);
    assert!(range.as_array().unwrap().contains(&snapshot), "{range}");
    for command in ["describe", "verify"] {
        let chosen = bucket.backup(&[command, &at], 0);
        assert_eq!(chosen["snapshot"]["recoveryPointMs"], snapshot["recoveryPointMs"]);
        assert_eq!(chosen["warnings"], json!([]));
        assert_has(&bucket.backup(&[command, "--newest"], 0)["warnings"].to_string(), "not a consistent cut");
        bucket.backup(&[command, &at, "--newest"], 2);
    }
    assert_has(&start_error(&["--restore-from", &bucket.url, "--at=1d"]), "its oldest moment is 20");

    let dev = start(&["--restore-from", &bucket.url, &at]);
    assert_has(&log_of(&dev), &format!("its recovery point is {}", newest[3]));
    assert_has(&log_of(&dev), "retention and compaction are paused");
    assert_eq!(dev.ok(&["consume", "invoices", "--exit-at-end"]), "a\nb\n");
    let dev = start(&["--restore-from", &bucket.url, "--newest"]);
    assert_has(&log_of(&dev), "not a consistent cut");
    assert!(!log_of(&dev).contains("paused"));
    assert_eq!(dev.ok(&["consume", "invoices", "--exit-at-end"]), "a\nb\nc\n");
}

#[test]
fn restored_records_do_not_expire_until_retention_is_resumed() {
    let (dev, bucket) = start_with_backup();
    dev.ok(&["topic", "create", "tiered", "--set=remote.storage.enable=true"]);
    dev.ok_with(&["produce", "tiered"], b"a\nb\n");
    wait_for_backup(&dev);
    assert!(!dev.ok(&["health"]).contains("paused"));
    assert_eq!(dev.stop(), Some(0));

    // With this default, all restored records have expired.
    let retention = ["--set=log.retention.ms=1", "--set=log.retention.check.interval.ms=20"];
    let dev = start(&[&["--restore-from", &bucket.url, "--all-topics"], &retention[..]].concat());
    assert_has(&log_of(&dev), "resume them with `odradek broker resume-retention`");
    // Each of these waits spans several checks of retention.
    wait_for_backup(&dev);
    wait_for_backup(&dev);
    let records = || ["invoices", "tiered"].map(|topic| dev.ok(&["consume", topic, "--exit-at-end"]));
    assert_eq!(records(), ["a\nb\n"; 2]);
    assert_has(&dev.ok(&["health"]), "Retention is paused");

    assert_has(&dev.refusal(&["broker", "resume-retention"]), "Resume retention?");
    assert_eq!(dev.json(&["broker", "resume-retention", "--yes"])["changed"], true);
    wait_until("the records expire", || records() == [""; 2]);
    assert!(!dev.ok(&["health"]).contains("paused"));
    assert_eq!(dev.ok(&["broker", "resume-retention"]), "retention is not paused\n");
}

#[test]
fn a_list_says_that_there_are_older_snapshots() {
    let folder = tempfile::tempdir().unwrap();
    let (url, snapshots) = (format!("file://{}", folder.path().display()), folder.path().join("old/snapshots"));
    fs::create_dir_all(&snapshots).unwrap();
    for number in 1..=101 {
        fs::write(snapshots.join(format!("{number:020}-{number:016x}")), "damaged").unwrap();
    }
    for (option, count, has_note) in [("--since=1h", 100, true), ("--all", 101, false), ("--snapshot=1", 1, false)] {
        let output = run(&["backup", "list", &url, option, "--output=json"]);
        assert_eq!(serde_json::from_slice::<Vec<Value>>(&output.stdout).unwrap().len(), count, "{option}");
        assert_eq!(String::from_utf8_lossy(&output.stderr).contains("has older snapshots"), has_note, "{option}");
    }
}

#[test]
fn a_restore_keeps_the_default_retention_of_the_old_brokers() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().display());
    let dev = start(&["--all-topics", "--tiered-storage", &url, "--set=log.retention.hours=-1"]);
    dev.ok_with(&["produce", "invoices", "--create"], b"a\n");
    wait_for_backup(&dev);
    assert_eq!(dev.stop(), Some(0));

    let settings = start(&["--restore-from", &url]).ok(&["broker", "settings", "0"]);
    assert!(settings.lines().any(|line| line.starts_with("log.retention.ms ") && line.ends_with(" -1")), "{settings}");
}

#[test]
fn a_topic_in_a_file_does_not_shorten_the_retention_of_restored_records() {
    let (dev, bucket) = start_with_backup();
    assert_eq!(dev.stop(), Some(0));
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("topic.yaml");
    let topic = "
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata: {name: invoices}
spec: {clusterRef: {name: demo}, config: {retention.ms: 1}}
";
    fs::write(&file, topic).unwrap();
    let (source, file) = (format!("--restore-from={}", bucket.url), format!("--file={}", file.display()));
    let output = run(&["dev", "--listen=localhost:0", &source, &file, "--exec", "--", "true"]);
    assert!(!output.status.success());
    assert_has(&String::from_utf8_lossy(&output.stderr), "to 1 could delete its records");
}

#[test]
fn a_forgotten_option_does_not_delete_the_backup() {
    let data = tempfile::tempdir().unwrap();
    let folder = data.path().to_str().unwrap();
    for option in ["--set=remote.log.backup.enable=true", "--all-topics"] {
        assert_eq!(start(&["--data-dir", folder, option]).stop(), Some(0));
        assert_has(&start_error(&["--data-dir", folder]), "set --all-topics");
    }
    fs::remove_file(data.path().join("bucket.backup")).unwrap();
    assert_eq!(start(&["--data-dir", folder]).stop(), Some(0));
}

#[test]
fn damage_has_its_own_exit_code_and_an_accepted_loss_is_named() {
    let (dev, bucket) = start_with_backup();
    assert_eq!(dev.stop(), Some(0));
    bucket.damage(false);
    let verified = bucket.backup(&["verify"], 3);
    assert_eq!((&verified["losses"][0]["topic"], &verified["losses"][0]["partition"]), (&json!("invoices"), &json!(0)));

    let dev = start(&["--restore-from", &bucket.url, "--accept-loss"]);
    assert!(log_of(&dev).lines().any(|line| line.starts_with("odradek dev: lost: ") && line.contains("invoices")));
    assert_eq!(dev.ok(&["consume", "invoices", "--exit-at-end"]), "");

    bucket.damage(true);
    bucket.backup(&["verify"], 3);
    assert!(bucket.backup(&["list"], 0)[0]["problem"].is_string());
}

#[test]
fn an_empty_or_missing_bucket_is_an_error_that_leaves_nothing_behind() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data").display().to_string();
    for suffix in ["", "/missing"] {
        let url = format!("file://{}{suffix}", folder.path().display());
        for command in ["list", "describe", "verify"] {
            let output = run(&["backup", command, &url]);
            assert_eq!(output.status.code(), Some(1), "{command} {url}");
            assert_has(&error_line(&output), &url);
        }
        assert_has(&start_error(&["--data-dir", &data, "--restore-from", &url]), &url);
    }
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn a_deleted_topic_can_be_restored_until_it_is_purged() {
    let (dev, _bucket) = start_with_backup();
    assert_has(&dev.error(&["topic", "purge", "invoices"]), "keeps no deleted topic invoices");
    assert_eq!(dev.ok(&["topic", "delete", "clicks", "--yes"]), "deleted topic clicks\n");
    wait_until("the history is measured", || backup_status(&dev)["history"]["bytes"].as_i64() > Some(0));
    let history = backup_status(&dev)["history"].take();
    assert!(history["lengthMs"] == 86_400_000 && history["oldestPointMs"].is_i64(), "{history}");
    let kept = dev.ok(&["topic", "delete", "invoices", "--yes"]);
    assert_has(&kept, "`odradek topic restore invoices`");
    assert_has(&kept, "the backup's history keeps them for up to 1 d");
    let deleted = dev.json(&["topic", "list", "--deleted"]);
    let id = deleted["topics"][0]["id"].as_str().unwrap();
    assert_has(
        &dev.refusal(&["topic", "purge", "clicks", "--id", id, "--yes"]),
        "belongs to the deleted topic invoices",
    );

    assert_has(&dev.ok(&["topic", "restore", "invoices"]), "No group that you may describe had offsets");
    assert_has(&dev.error(&["topic", "restore", "invoices"]), "invoices");
    let restored = dev.json(&["topic", "restore", "invoices", "--id", id, "--as", "copy"]);
    assert_eq!(restored["partitions"][0]["endOffset"], 2);
    assert!(restored["partitions"][0]["uploadedMs"].is_i64() && restored["id"] != id, "{restored}");

    assert_has(&dev.refusal(&["topic", "purge", "invoices"]), "Purge every deleted topic named invoices?");
    assert_has(&dev.ok(&["topic", "purge", "invoices", "--yes"]), "remote.log.delete.delay.ms");
    wait_until("the topic is no longer kept", || dev.json(&["topic", "list", "--deleted"])["count"] == 0);
    for topic in ["invoices", "copy"] {
        assert_eq!(dev.ok(&["consume", topic, "--exit-at-end"]), "a\nb\n");
    }
}

#[test]
fn a_topic_that_is_deleted_while_it_becomes_tiered_returns_by_the_advised_command() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().display());
    let small_objects = "--set=remote.log.object.bytes=65536";
    let dev = start(&["--all-topics", "--tiered-storage", &url, ONE_OFFSETS_PARTITION, small_objects]);
    for _ in 0..6 {
        dev.ok_with(&["produce", "invoices", "--create"], &vec![b'x'; 100_000]);
    }
    wait_for_backup(&dev);
    // The first object uses up the allowance of a day, so the others are not uploaded again.
    with_client(&dev, async |client| {
        client.set_cluster_setting("remote.log.manager.copy.max.bytes.per.second", "1").await.unwrap();
    });
    dev.ok(&["topic", "alter", "invoices", "--set=remote.storage.enable=true", "--yes"]);
    wait_until("the topic is tiered", || status(&dev)["topics"].as_array().is_some_and(|topics| !topics.is_empty()));
    dev.ok(&["topic", "delete", "invoices", "--yes"]);
    with_client(&dev, async |client| {
        client.unset_cluster_setting("remote.log.manager.copy.max.bytes.per.second").await.unwrap();
    });
    let said = dev.ok(&["topic", "restore", "invoices"]);
    let advice = said.split('`').find(|part| part.contains("--at")).unwrap_or_else(|| panic!("{said}"));
    dev.ok(&advice.split(' ').skip(1).collect::<Vec<_>>());
    assert_eq!(dev.records("NEW", &[]).len(), 6);
}

#[test]
fn a_past_moment_of_a_compacted_topic_returns_with_the_offsets_of_its_groups() {
    let (dev, _bucket) = start_with_backup();
    dev.ok(&["topic", "create", "prices", "--set=cleanup.policy=compact,delete", "--set=retention.ms=7200000"]);
    let write_and_read = |records: &[u8]| {
        dev.ok_with(&["produce", "prices", "--key-separator=:"], records);
        dev.ok(&["consume", "prices", "--group=shop", "--exit-at-end"]);
    };
    write_and_read(b"a:1\n");
    dev.ok_with(&["produce", "prices", "--key-separator=:"], b"b:2\n");
    wait_for_backup(&dev);
    let at_ms = now_ms();
    let at = format!("--at=@{at_ms}");
    // A cut notes its ends after its recovery point, so the next records have to wait for a later cut.
    wait_for_backup(&dev);
    write_and_read(b"b:wrong\n");
    dev.ok(&["topic", "trim", "prices", "--before=end", "--yes"]);
    wait_for_backup(&dev);

    assert_has(&dev.error(&["topic", "restore", "prices", &at]), "--as");
    for (topic, at, reason) in [
        ("prices", "--at=7d", "the history does not reach back"),
        ("unknown", at.as_str(), "does not contain the topic"),
        ("clicks", at.as_str(), "did not protect the topic"),
    ] {
        assert_has(&dev.error(&["topic", "restore", topic, at, "--as=copy"]), reason);
    }
    let restored = dev.json(&["topic", "restore", "prices", &at, "--as=copy"]);
    assert!(restored["recoveryPointMs"].as_i64().is_some_and(|time_ms| time_ms <= at_ms), "{restored}");
    let offsets = json!([{"topic": "copy", "partition": 0, "offset": 1}]);
    let group = json!({"group": "shop", "offsets": offsets, "isCommitted": false, "error": null});
    assert_eq!(restored["groupOffsets"]["groups"], json!([group]));
    assert_has(restored["retentionNotice"].as_str().unwrap(), "--set retention.ms=7200000 --unset retention.bytes");
    assert_eq!(dev.ok(&["consume", "copy", "--exit-at-end"]), "1\n2\n");
    let page = Console::of(&dev).get("/backup", NOTHING).body;
    assert_has(&page, "odradek group reset shop --offsets copy-0=1");
    assert_has(&page, "unlimited retention");

    dev.ok(&["topic", "delete", "prices", "--yes"]);
    assert_has(&dev.ok(&["topic", "restore", "prices", &at, "--with-offsets"]), "and was deleted at");
    assert_eq!(dev.ok(&["consume", "prices", "--group=shop", "--exit-at-end"]), "2\n");
}

#[test]
fn a_redrive_continues_in_a_restored_dead_letter_topic_and_starts_again_in_a_new_one() {
    let (dev, _bucket) = start_with_backup();
    dev.ok(&["queue", "create", "q", "--topic=t", "--partitions=1"]);
    let fail_four_jobs = |dead: i64| {
        dev.ok_with(&["produce", "t"], b"a\nb\nc\nd\n");
        work(&dev, &["-n4", "--acknowledge=reject"]);
        await_jobs(&dev, [0, 0, 0, dead]);
    };
    let redrive = |option: &str| dev.json(&["queue", "redrive", "q", "--yes", option])["redriven"].clone();
    let delete_and_restore = || {
        wait_for_backup(&dev);
        dev.ok(&["topic", "delete", "dlq.t", "--yes"]);
        let deleted = dev.json(&["topic", "list", "--deleted"]);
        dev.ok(&["topic", "restore", "dlq.t", "--id", deleted["topics"][0]["id"].as_str().unwrap()]);
    };
    fail_four_jobs(4);
    // The position passes the first letter, and the third one is sent ahead of it.
    assert_eq!([redrive("-n1"), redrive("--filter=value=c")], [1, 1]);
    delete_and_restore();
    assert_eq!(redrive("-n9"), 2);
    assert_eq!(dev.ok(&["consume", "t", "--queue=q", "-e"]), "a\nc\nb\nd\n");

    delete_and_restore();
    assert_eq!(redrive("-n9"), 0);
    assert_has(&dev.error(&["topic", "restore", "dlq.t", "--as=other"]), "2 deleted topics are named dlq.t");
    dev.ok(&["group", "reset", "q.redrive", "--to=beginning"]);
    assert_eq!(redrive("--dry-run"), 4);

    dev.ok(&["topic", "delete", "dlq.t", "--yes"]);
    dev.ok(&["topic", "create", "dlq.t", "--set=errors.deadletterqueue.group.enable=true"]);
    fail_four_jobs(8);
    assert_eq!(redrive("-n9"), 4);
}

#[test]
fn a_damaged_topic_is_restored_only_if_the_loss_is_accepted() {
    let (dev, bucket) = start_with_backup();
    dev.ok(&["topic", "delete", "invoices", "--yes"]);
    bucket.damage(false);
    assert_has(&dev.error(&["topic", "restore", "invoices"]), "topic invoices was not restored");
    assert_has(&dev.ok(&["topic", "restore", "invoices", "--accept-loss"]), "were given up");
}
