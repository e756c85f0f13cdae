// SPDX-License-Identifier: Apache-2.0
//! Redrives with the command line and with the console.
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::ensure;
use odradek_client_tests::transactional::TransactionalProducer;
use odradek_harness::{TIMEOUT, eventually, wait_until};
use serde_json::{Value, json};

use crate::assert_has;
use crate::http::{Console, NOTHING};
use crate::process::Dev;
use crate::queues::{await_jobs, start, work};

fn redrive(dev: &Dev, arguments: &[&str]) -> Value {
    dev.json(&[&["group", "redrive", "q", "--yes"], arguments].concat())
}

#[test]
fn each_letter_goes_back_once_with_its_content() {
    let dev = start(&[]);
    dev.ok_with(&["produce", "t", "-p2", "--key=k", "--header=trace=7"], b"a\nb\nc\nd\n");
    let jobs = work(&dev, &["-n4", "--acknowledge=reject"]);
    await_jobs(&dev, [0, 0, 0, 4]);
    assert_has(&dev.refusal(&["group", "redrive", "q"]), "All groups that read t get the copies");
    assert_eq!(redrive(&dev, &["--dry-run"])["redriven"], 4);
    assert!(!dev.ok(&["group", "list"]).contains("q.redrive"));
    assert_eq!(redrive(&dev, &["-n1"])["remaining"], 3);
    let begun = Instant::now();
    assert_eq!(redrive(&dev, &["--rate=2"])["redriven"], 3);
    assert!(begun.elapsed() >= Duration::from_millis(900));
    assert_eq!(redrive(&dev, &[])["redriven"], 0);
    let content = |job: &Value| json!([job["partition"], job["key"], job["value"], job["headers"]]);
    assert_eq!(work(&dev, &[]).iter().map(content).collect::<Value>(), jobs.iter().map(content).collect::<Value>());

    // The offsets of other types of groups expire.
    assert_eq!(dev.json(&["group", "describe", "q.redrive"])["type"], "share");
    dev.ok(&["group", "reset", "q.redrive", "--to=beginning"]);
    assert_eq!(redrive(&dev, &["--dry-run"])["redriven"], 4);
}

#[test]
fn only_committed_jobs_go_back() {
    let dev = start(&["--set=transaction.state.log.num.partitions=1"]);
    let producer = TransactionalProducer::start(dev.bootstrap(), "billing").unwrap();
    let counts = || {
        let progress = redrive(&dev, &[]);
        json!([progress["redriven"], progress["aborted"], progress["inOpenTransactions"]])
    };
    for (dead, fails_while_open, commits) in [(1, false, false), (2, true, false), (3, true, true)] {
        let reject = || {
            work(&dev, &["-n1", "--acknowledge=reject"]);
            eventually(TIMEOUT, || {
                ensure!(dev.records("dlq.t", &[]).len() == dead, "the letter is missing");
                Ok(())
            })
            .unwrap();
        };
        producer.begin().unwrap();
        producer.write("t", 0, "pay").unwrap();
        if fails_while_open {
            reject();
            assert_eq!(counts(), json!([0, 0, 1]));
        }
        let ended = if commits { producer.commit() } else { producer.abort() };
        ended.unwrap();
        if !fails_while_open {
            reject();
        }
        // The marker reaches the partition after the producer has its response.
        let decided = eventually(TIMEOUT, || {
            let found = counts();
            ensure!(found[2] == 0, "the transaction is still open");
            Ok(found)
        });
        assert_eq!(decided.unwrap(), json!([u8::from(commits), u8::from(!commits), 0]));
    }
}

#[test]
fn a_letter_is_kept_if_the_outcome_of_its_transaction_is_lost() {
    let dev = start(&["--set=transaction.state.log.num.partitions=1"]);
    let producer = TransactionalProducer::start(dev.bootstrap(), "billing").unwrap();
    producer.begin().unwrap();
    producer.write("t", 0, "pay").unwrap();
    work(&dev, &["-n1", "--acknowledge=reject"]);
    let await_letter = |counter: &str| {
        eventually(TIMEOUT, || {
            ensure!(redrive(&dev, &["--dry-run"])[counter] == 1, "no letter counts as {counter}");
            Ok(())
        })
        .unwrap();
    };
    await_letter("inOpenTransactions");
    producer.abort().unwrap();
    await_letter("aborted");
    dev.ok(&["topic", "trim", "t", "--before=end", "--yes"]);
    assert_has(&dev.error(&["group", "redrive", "q", "--yes"]), "kept 1 dead letter of transactions");
    assert_eq!(dev.ok(&["consume", "t", "-e"]), "");

    // The recreated topic ends before the offset of the aborted job. Then a committed record gets that offset.
    dev.ok(&["topic", "delete", "t", "--yes"]);
    dev.ok(&["topic", "create", "t", "--partitions=1"]);
    eventually(TIMEOUT, || {
        // Gives the queue its state for the new topic.
        work(&dev, &[]);
        ensure!(redrive(&dev, &["--dry-run"])["inUnknownTransactions"] == 1, "the outcome does not count as unknown");
        Ok(())
    })
    .unwrap();
    dev.ok(&["produce", "t", "--value=other"]);
    work(&dev, &["-n1"]);
    assert_eq!(redrive(&dev, &["--skip-unknown"])["inUnknownTransactions"], 1);
    assert_eq!(redrive(&dev, &[])["inUnknownTransactions"], 0);
    assert_eq!(dev.records("t", &[]).len(), 1);
}

#[test]
fn a_filter_neither_loses_nor_repeats_letters() {
    let dev = start(&[]);
    dev.ok_with(&["produce", "t", "-p0"], b"a1\nb1\na2\nc1\nb2\n");
    work(&dev, &["-n5", "--acknowledge=reject"]);
    await_jobs(&dev, [0, 0, 0, 5]);
    assert_eq!(redrive(&dev, &["--filter=value:b", "--dry-run"])["notSelected"], 3);
    assert!(!dev.ok(&["topic", "list"]).contains("dlq.t.redriven"));
    dev.ok(&["produce", "dlq.t.redriven", "--create", "--value=of an application"]);
    assert_has(&dev.error(&["queue", "redrive", "q", "--filter=value:b", "--yes"]), "belong to an application");
    dev.ok(&["topic", "delete", "dlq.t.redriven", "--yes"]);
    for (filter, sent) in [("value:b", 2), ("value:b", 0), ("value:1", 2), ("", 1), ("", 0)] {
        assert_eq!(redrive(&dev, &["--filter", filter])["redriven"], sent, "{filter}");
    }
    assert_eq!(dev.ok(&["consume", "t", "--queue=q", "-e"]), "b1\nb2\na1\nc1\na2\n");
    dev.ok(&["group", "reset", "q.redrive", "--to=beginning"]);
    assert_eq!(redrive(&dev, &["--dry-run"])["redriven"], 5);
}

#[test]
fn a_letter_for_a_topic_without_state_is_kept_and_holds_up_no_other() {
    let dev = start(&[]);
    for (topic, dead) in [("u", 1), ("t", 2)] {
        dev.ok(&["produce", topic, "--create", "-p0", "--value=a"]);
        dev.ok(&["consume", topic, "--queue=q", "-n1", "--acknowledge=reject"]);
        await_jobs(&dev, [0, 0, 0, dead]);
    }
    let contents = || ["u", "t"].map(|topic| dev.ok(&["consume", topic, "-e"]));
    dev.ok(&["group", "delete-offsets", "q", "--topic=u", "--yes"]);
    assert_has(&dev.error(&["group", "redrive", "q", "--yes"]), "kept 1 dead letter");
    assert_eq!(contents(), ["a\n", "a\na\n"]);
    dev.ok(&["group", "reset", "q", "--topic=u", "--to=end", "--yes"]);
    assert_eq!(redrive(&dev, &[])["redriven"], 1);
    assert_eq!(contents(), ["a\na\n", "a\na\n"]);
}

#[test]
fn the_console_shows_masked_letters_and_redrives_their_stored_content() {
    const PAGE: &str = "/group/dead-letters?name=q";
    let dev = start(&[]);
    dev.ok_with(&["produce", "t", "-p0", "--key-separator=:"], b"<ada>:pin-1\n<bob>:pin-2\n");
    work(&dev, &["-n2", "--acknowledge=reject"]);
    await_jobs(&dev, [0, 0, 0, 2]);
    let config = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(config.path(), format!("bootstrap.servers={}\n", dev.bootstrap())).unwrap();
    let open = |option| Console::start(config.path(), &["--allow-changes", option], Stdio::null());
    let submit = |console: &Console, form| console.post("/group/redrive?name=q", NOTHING, form).status;

    let console = open("--no-records");
    assert_eq!([console.get(PAGE, NOTHING).status, submit(&console, "filter=")], [403, 403]);
    let console = open("--mask=*:value");
    assert_has(&console.get("/group?name=q", NOTHING).body, PAGE);
    for (form, status) in [("filter=id%3D1", 400), ("filter=value:pin", 303), ("filter=key:bob", 303)] {
        assert_eq!(submit(&console, form), status, "{form}");
    }
    let page = console.get(PAGE, NOTHING).body;
    assert!(page.contains("&lt;ada&gt;") && !page.contains("&lt;bob&gt;") && !page.contains("pin-"), "{page}");
    assert_eq!(dev.ok(&["consume", "t", "--queue=q", "-e"]), "pin-2\n");
}

#[test]
fn the_console_redrives_into_a_mirrored_topic_only_after_its_failover() {
    let (source, dev) = (Dev::start(&[]), start(&[]));
    source.ok(&["topic", "create", "t", "--partitions=3"]);
    source.ok_with(&["produce", "t", "-p0"], b"job\n");
    dev.ok(&["mirror", "create", "old", "--source", source.bootstrap(), "--topic=t", "--no-groups"]);
    wait_until("the job is copied", || dev.ok(&["mirror", "describe", "old"]).contains("has caught up"));
    work(&dev, &["-n1", "--acknowledge=reject"]);
    await_jobs(&dev, [0, 0, 0, 1]);
    let config = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(config.path(), format!("bootstrap.servers={}\n", dev.bootstrap())).unwrap();
    let console = Console::start(config.path(), &["--allow-changes"], Stdio::null());
    let page = || console.get("/group/dead-letters?name=q", NOTHING).body;
    let submit = || console.post("/group/redrive?name=q", NOTHING, "filter=").status;

    assert_has(&page(), "topic t is mirrored");
    assert!(!page().contains("Redrive all letters"));
    assert_eq!(submit(), 409);
    dev.ok(&["mirror", "failover", "old", "--yes"]);
    assert_has(&page(), "Redrive all letters");
    assert_eq!(submit(), 303);
}

#[test]
fn forged_letters_reach_no_other_topic() {
    let dev = start(&[]);
    dev.ok(&["topic", "create", "payments"]);
    dev.ok(&["produce", "t", "-p0", "--value=real", "-H__dlq.errors.topic=payments"]);
    work(&dev, &["-n1", "--acknowledge=reject"]);
    await_jobs(&dev, [0, 0, 0, 1]);
    for (group, topic, partition, value) in [
        ("q", "payments", "0", "x"),
        ("q", "dlq.t", "0", "x"),
        ("q", "t", "3", "x"),
        ("other", "t", "0", "x"),
        ("q", "t", "0", ""),
    ] {
        let [group, topic, partition] = [("group", group), ("topic", topic), ("partition", partition)]
            .map(|(name, value)| format!("-H__dlq.errors.{name}={value}"));
        dev.ok(&["produce", "dlq.t", "-p1", "--empty-as-null", "--value", value, &group, &topic, &partition]);
    }
    let text = dev.ok(&["group", "redrive", "q", "--yes", "--skip-unknown"]);
    for part in [
        "sent 1 job from dlq.t back to t\n",
        "3 dead letters not sent: not from a partition of this group",
        "1 dead letter skipped: not from this group",
        "1 dead letter skipped: the broker has not copied the job",
    ] {
        assert_has(&text, part);
    }
    assert_eq!(redrive(&dev, &[])["ofOtherTopics"], 0);
    assert_eq!(["t", "payments"].map(|topic| dev.ok(&["consume", topic, "-e"])), ["real\nreal\n", ""]);
}

#[test]
fn jobs_that_fit_only_compressed_go_back_and_a_refused_one_is_kept() {
    let dev = start(&[]);
    let limit = |bytes: usize| dev.ok(&["topic", "alter", "t", &format!("--set=max.message.bytes={bytes}")]);
    let sizes = [1, 5 << 20, 200_000];
    for size in sizes {
        dev.ok_with(&["produce", "t", "-p0", "--compression=zstd"], &vec![b'x'; size]);
    }
    let take = |outcome| dev.ok(&["consume", "t", "--queue=q", "-e", "--format=%V ", "--acknowledge", outcome]);
    assert_eq!(take("reject"), "1 5242880 200000 ");
    await_jobs(&dev, [0, 0, 0, 3]);
    limit(100);
    assert_has(&dev.error(&["group", "redrive", "q", "--yes"]), "offset 1 of dlq.t-0: a record is too large");
    limit(100_000);
    assert_eq!(redrive(&dev, &[])["redriven"], 2);
    assert_eq!(take("accept"), "1 5242880 200000 ");
}
