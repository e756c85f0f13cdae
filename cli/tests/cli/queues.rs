// SPDX-License-Identifier: Apache-2.0
//! The command line and the console with queues: share groups (KIP-932).
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::FileExt as _;

use anyhow::ensure;
use odradek_admin::position::now_ms;
use odradek_client::{ClientConfig, Demand, ShareConsumer, ShareOptions};
use odradek_harness::{TIMEOUT, eventually};
use odradek_model::TopicName;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::http::{Console, NOTHING};
use crate::process::Dev;
use crate::{ONE_OFFSETS_PARTITION, assert_has, signal};

/// A cluster with the topics `t` and `dlq.t`, and the settings of queue `q`.
pub(crate) fn start(arguments: &[&str]) -> Dev {
    let dev = Dev::start(
        &[&[ONE_OFFSETS_PARTITION, "--set=share.coordinator.state.topic.num.partitions=1"], arguments].concat(),
    );
    dev.ok(&["topic", "create", "t", "--partitions=3"]);
    dev.ok(&["topic", "create", "dlq.t", "--partitions=2", "--set=errors.deadletterqueue.group.enable=true"]);
    dev.ok(&[
        "group",
        "alter",
        "q",
        "--set=share.auto.offset.reset=earliest",
        "--set=errors.deadletterqueue.topic.name=dlq.t",
    ]);
    dev
}

/// The jobs that a worker prints.
pub(crate) fn work(dev: &Dev, arguments: &[&str]) -> Vec<Value> {
    dev.records("t", &[&["--queue=q"], arguments].concat())
}

/// Waits for these numbers of waiting, locked, delayed and dead jobs, with all dead letters written.
#[track_caller]
pub(crate) fn await_jobs(dev: &Dev, expected: [i64; 4]) -> Value {
    let described = eventually(TIMEOUT, || {
        let group = dev.json(&["group", "describe", "q"]);
        let found = ["waiting", "locked", "delayed", "dead"].map(|state| group["queue"][state].clone());
        ensure!(found == expected && group["queue"]["pendingDeadLetters"] == 0, "{}", group["partitions"]);
        Ok(group)
    });
    described.unwrap()
}

#[test]
fn a_worker_takes_only_the_jobs_that_it_prints_from_all_leaders() {
    let dev = start(&["--brokers=3"]);
    for partition in ["0", "1", "2"] {
        dev.ok_with(&["produce", "t", "-p", partition], b"a\nb\nc\n");
    }
    let runs = [work(&dev, &["-n1"]), work(&dev, &["-n4"]), work(&dev, &[])];
    assert_eq!(runs.each_ref().map(Vec::len), [1, 4, 4]);
    assert!(runs.iter().flatten().all(|job| job["deliveryCount"] == 1), "{runs:?}");
    await_jobs(&dev, [0; 4]);
}

#[test]
fn jobs_that_a_trim_removes_are_counted_with_and_without_workers() {
    let dev = start(&[]);
    let trim = |offset: &str| dev.ok(&["topic", "trim", "t", "--partition=0", "--before", offset, "--yes"]);
    dev.ok_with(&["produce", "t", "-p0"], "job\n".repeat(10).as_bytes());
    // The first two records are deleted before the queue exists, so they were never its jobs.
    trim("2");
    dev.ok(&["group", "reset", "q", "--topic=t", "--to=beginning", "--yes"]);
    trim("5");
    assert_eq!(await_jobs(&dev, [5, 0, 0, 0])["queue"]["removed"], 3);
    work(&dev, &["-n1"]);
    trim("8");
    dev.ok(&["group", "reset", "q", "--to=end", "--yes"]);
    assert_has(&dev.ok(&["group", "describe", "q"]), "a trim has removed: 5");
    assert_has(&Console::of(&dev).get("/group?name=q", NOTHING).body, "Deleted unfinished</dt><dd>5<");
}

#[test]
fn a_job_that_cannot_be_printed_is_delivered_again() {
    let dev = start(&[]);
    dev.ok(&["produce", "t", "--value=a"]);
    let arguments = ["consume", "t", "--queue=q", "-o", "json"];
    let failed = dev.command(&arguments).stdout(File::create("/dev/full").unwrap()).output().unwrap();
    assert_has(&String::from_utf8_lossy(&failed.stderr), "No space left");
    await_jobs(&dev, [1, 0, 0, 0]);

    let mut worker = dev.command(&arguments).spawn().unwrap();
    let mut lines = BufReader::new(worker.stdout.take().unwrap()).lines();
    let job = lines.next().unwrap().unwrap();
    signal(&worker, Signal::INT);
    assert!(worker.wait().unwrap().success());
    assert_has(&job, r#""deliveryCount":2"#);
    assert_eq!(await_jobs(&dev, [0; 4])["state"], "Empty");
}

#[test]
#[cfg(target_os = "linux")]
fn jobs_that_the_reader_of_a_pipe_never_takes_stay_in_the_queue() {
    let dev = start(&[]);
    dev.ok_with(&["produce", "t", "-p0"], b"a\nb\n");
    let mut worker = dev.command(&["consume", "t", "--queue=q"]).spawn().unwrap();
    let mut output = BufReader::new(worker.stdout.take().unwrap());
    assert_eq!(output.fill_buf().unwrap(), b"a\n");
    await_jobs(&dev, [0, 1, 0, 0]);
    drop(output);
    assert!(worker.wait().unwrap().success());
    assert_eq!(dev.ok(&["consume", "t", "--queue=q", "-e"]), "b\n");
}

#[tokio::test]
async fn all_views_show_the_jobs_by_state() {
    let dev = start(&[]);
    let page = |path: &str| Console::of(&dev).get(path, NOTHING).body;
    dev.ok(&[
        "group",
        "alter",
        "q",
        "--set=share.retry.backoff.ms=600000",
        "--set=share.record.lock.duration.ms=60000",
    ]);
    let job = format!("{}\n", json!({"value": "a", "timestamp": now_ms() - 7_200_000}));
    dev.ok_with(&["produce", "t", "-p0", "--input=json"], job.repeat(10).as_bytes());
    work(&dev, &["-n1", "--acknowledge=reject"]);
    work(&dev, &["-n2", "--acknowledge=release"]);
    assert_eq!(await_jobs(&dev, [7, 0, 2, 1])["verdicts"][0]["summary"], "No workers");

    let config = ClientConfig::plaintext(vec![dev.bootstrap().to_owned()]);
    let worker = ShareConsumer::new(config, ShareOptions::new("q".to_owned(), TopicName::new("t").unwrap()));
    worker.receive(Demand { max_jobs: 3, max_bytes: usize::MAX, wait: TIMEOUT }).await.unwrap().claim(3);
    let group = await_jobs(&dev, [4, 3, 2, 1]);
    let text = dev.ok(&["group", "describe", "q"]);
    for part in
        ["jobs: 4 waiting, 3 locked, 2 delayed, 1 dead; the oldest is 2 h", "Lagging for 2 h", "t: 0–2", "dlq.t"]
    {
        assert_has(&text, part);
    }
    let html = page("/group?name=q");
    for part in [
        "Waiting</dt><dd>4<",
        "Locked</dt><dd>3<",
        "Delayed</dt><dd>2<",
        "Dead</dt><dd>1<",
        "Oldest job</dt><dd>2 h",
        "odradek queue redrive q",
    ] {
        assert_has(&html, part);
    }
    let api: Value = serde_json::from_str(&page("/api/v1/group?name=q")).unwrap();
    assert_eq!(json!([api["members"], api["lag"], api["queue"]["locked"]]), json!([group["members"], 9, 3]));
    assert_has(&page("/topics/t/groups"), "Lagging for 2 h");
    assert_has(&page("/group/reset?name=q&kind=end"), "The group has 1 running member");
    for change in [&["reset", "--to=end"][..], &["delete"], &["delete-offsets", "--topic=t"]] {
        assert_has(&dev.error(&[&["group"], change, &["q", "--yes"]].concat()), "group q is in use");
    }
    assert_has(&dev.error(&["queue", "delete", "q", "--yes"]), "group q is in use");
    assert_has(&dev.ok(&["group", "settings", "q"]), "dlq.t");
    worker.close().await;
    await_jobs(&dev, [7, 0, 2, 1]);
}

#[test]
fn a_delay_beyond_the_limit_names_the_setting() {
    let dev = start(&[]);
    let begun = now_ms();
    dev.ok(&["produce", "t", "--value=a", "--delay=10m"]);
    assert!(dev.records("t", &[])[0]["timestamp"].as_i64().unwrap() >= begun + 600_000);
    assert_has(&dev.error(&["produce", "t", "--delay=1d"]), "message.timestamp.after.max.ms is 3600000");
}

#[test]
fn a_queue_is_purged_replayed_and_deleted() {
    let dev = start(&[]);
    dev.ok_with(&["produce", "t", "-p0"], b"a\nb\nc\n");
    work(&dev, &["-n1"]);
    assert_has(&dev.refusal(&["group", "reset", "q", "--to=end"]), "skips up to 2 unread records");
    dev.ok(&["group", "reset", "q", "--to=end", "--yes"]);
    assert_eq!(work(&dev, &[]).len(), 0);
    dev.ok(&["group", "reset", "q", "--shift=-2"]);
    assert_eq!(work(&dev, &[]).len(), 2);
    assert_has(&dev.refusal(&["group", "delete-offsets", "q", "--topic=dlq.t", "--yes"]), "no offsets in topic dlq.t");
    dev.ok(&["group", "delete-offsets", "q", "--topic=t", "--yes"]);
    assert_has(&dev.ok(&["group", "describe", "q"]), "No start offsets");
    assert_eq!(work(&dev, &[]).len(), 3);
    dev.ok(&["group", "delete", "q", "--yes"]);
    assert_has(&dev.error(&["group", "describe", "q"]), "group q does not exist");

    dev.ok(&["group", "reset", "classic", "--offsets=t-0=1"]);
    assert_has(&dev.error(&["consume", "t", "--queue=classic", "-e"]), "not a share group");
    assert_has(&dev.error(&["group", "redrive", "classic"]), "not a queue");
}

#[test]
fn a_reset_before_the_first_use_creates_a_share_group() {
    let dev = start(&[]);
    dev.ok_with(&["produce", "t", "-p0"], b"a\nb\nc\n");
    dev.ok(&["group", "reset", "q", "--offsets=t-0=1"]);
    assert_eq!(work(&dev, &["--acknowledge=reject"]).len(), 2);
    await_jobs(&dev, [0, 0, 0, 2]);
    dev.ok(&["group", "reset", "q.redrive", "--offsets=dlq.t-0=1"]);
    assert_eq!(dev.json(&["group", "redrive", "q", "--yes"])["redriven"], 1);
}

#[test]
fn jobs_are_not_used_up_or_repeated_by_surprise() {
    let dev = start(&[]);
    dev.ok(&["group", "alter", "q", "--set=share.retry.backoff.ms=600000"]);
    dev.ok_with(&["produce", "t", "-p0"], b"a\nb\n");
    let unbounded = dev.command(&["consume", "t", "--queue=q", "-e", "--acknowledge=release"]).output().unwrap();
    assert_has(&String::from_utf8_lossy(&unbounded.stderr), "--max-messages");
    work(&dev, &["-n1", "--acknowledge=release"]);
    assert_eq!(work(&dev, &[]).len(), 1);
    assert_has(&dev.refusal(&["group", "reset", "q", "--shift=0"]), "are delivered again");
}

#[test]
fn a_worker_with_a_slow_reader_locks_one_job_at_a_time() {
    let dev = start(&[]);
    // Each job is larger than the buffer of a pipe.
    dev.ok_with(&["produce", "t", "-p0"], format!("{}\n", "x".repeat(200_000)).repeat(4).as_bytes());
    let mut worker = dev.command(&["consume", "t", "--queue=q", "-n4"]).spawn().unwrap();
    let mut output = BufReader::new(worker.stdout.take().unwrap());
    output.fill_buf().unwrap();
    await_jobs(&dev, [3, 1, 0, 0]);
    #[expect(clippy::disallowed_methods, reason = "the test plays a slow reader")]
    std::thread::sleep(std::time::Duration::from_millis(500));
    output.skip_until(b'\n').unwrap();
    await_jobs(&dev, [2, 1, 0, 0]);
    assert_eq!(output.lines().count(), 3);
    assert!(worker.wait().unwrap().success());
}

#[tokio::test]
async fn a_dead_letter_has_the_content_of_a_job_that_was_damaged_on_its_leader() {
    let data = tempfile::tempdir().unwrap();
    let dev = start(&["--brokers=3", "--data-dir", data.path().to_str().unwrap()]);
    dev.ok(&["group", "alter", "q", "--set=share.delivery.count.limit=1"]);
    dev.ok(&["produce", "t", "-p0", "--value=precious"]);
    let config = ClientConfig::plaintext(dev.bootstrap().split(',').map(str::to_owned).collect());
    let worker = ShareConsumer::new(config, ShareOptions::new("q".to_owned(), TopicName::new("t").unwrap()));
    worker.receive(Demand { max_jobs: 1, max_bytes: usize::MAX, wait: TIMEOUT }).await.unwrap().claim(1);

    let leader = dev.json(&["topic", "describe", "t"])["partitions"][0]["leader"].take();
    let segment = data.path().join(format!("broker-{leader}/t-0/00000000000000000000.log"));
    let position = std::fs::read(&segment).unwrap().windows(8).position(|window| window == b"precious").unwrap();
    File::options().write(true).open(segment).unwrap().write_all_at(b"x", position as u64).unwrap();
    worker.close().await;
    await_jobs(&dev, [0, 0, 0, 1]);
    assert_eq!(dev.records("dlq.t", &[])[0]["value"], "precious");
}
