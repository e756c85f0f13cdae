// SPDX-License-Identifier: Apache-2.0
//! The lag and the verdicts of groups, in the command line, the console and the metrics.
use std::collections::BTreeMap;
use std::process::Stdio;

use anyhow::ensure;
use odradek_admin::position::now_ms;
use odradek_client::{Client, ClientConfig};
use odradek_client_tests::transactional::{TransactionalProducer, read_committed};
use odradek_harness::{Random, TIMEOUT, eventually, http, wait_until};
use odradek_model::{TopicName, TopicPartition};
use serde_json::{Value, json};

use crate::http::{Console, NOTHING};
use crate::process::Dev;
use crate::{ONE_OFFSETS_PARTITION, assert_has};

/// Within the default of `message.timestamp.after.max.ms`.
const FUTURE_MS: i64 = 3_000_000;

fn start() -> Dev {
    let transactions = "--set=transaction.state.log.num.partitions=1";
    let cleaner = "--set=log.cleaner.backoff.ms=100";
    Dev::start(&[
        ONE_OFFSETS_PARTITION,
        transactions,
        cleaner,
        "--set=metrics.refresh.interval.ms=100",
        "--http=127.0.0.1:0",
    ])
}

/// Unlike `odradek group reset`, commits any offset.
fn commit(dev: &Dev, group: &str, topic: &str, partition: i32, offset: i64) {
    let offsets = BTreeMap::from([(TopicPartition { topic: TopicName::new(topic).unwrap(), partition }, offset)]);
    with_client(dev, async |client| client.reset_offsets(group, &offsets).await.unwrap());
}

/// Does what no command can do.
pub(crate) fn with_client(dev: &Dev, work: impl AsyncFnOnce(&mut Client)) {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let mut client =
            Client::connect(ClientConfig::plaintext(dev.bootstrap().split(',').map(str::to_owned).collect()))
                .await
                .unwrap();
        work(&mut client).await;
    });
}

fn write(dev: &Dev, topic: &str, partition: &str, values: std::ops::Range<i64>, timestamp: i64) {
    let lines: Vec<_> =
        values.map(|value| json!({"value": value.to_string(), "timestamp": timestamp}).to_string()).collect();
    dev.ok_with(&["produce", topic, "-p", partition, "--input", "json"], lines.join("\n").as_bytes());
}

fn api(console: &Console, path: &str) -> Value {
    serde_json::from_str(&console.get(&format!("/api/v1{path}"), NOTHING).body).unwrap()
}

fn named(list: &Value, name: &str) -> Value {
    list["groups"].as_array().unwrap().iter().find(|group| group["name"] == name).cloned().unwrap_or_default()
}

/// Waits until all views agree on the total and on partition 0. Returns its lag, and whether its lag in time is above 0.
fn agreed_lag(dev: &Dev, group: &str, topic: &str) -> (Option<i64>, Option<bool>) {
    let agree = || {
        let metrics = http::get(dev.ready["http"].as_str().unwrap().parse()?, "/metrics")?.body;
        let series = |name: &str, labels: &str| {
            let start = format!("{name}{{consumergroup=\"{group}\",topic=\"{topic}\"{labels}}} ");
            metrics.lines().find_map(|line| line.strip_prefix(&start)?.parse::<f64>().ok())
        };
        let first =
            |group: Value| Some(group["partitions"][0].clone()).filter(|one| one["partition"] == 0).unwrap_or_default();
        let whole = named(&dev.json(&["group", "lag", "--topic", topic]), group);
        let sum = series("kafka_consumergroup_lag_sum", "");
        ensure!(sum == whole["lag"].as_f64(), "a sum of {sum:?}: {whole}");
        let is_current = whole["lagTime"]["ms"] == 0;
        let listed = first(whole);
        let shown = first(api(&Console::of(dev), &format!("/group?name={group}")));
        let lags = [
            series("kafka_consumergroup_lag", ",partition=\"0\""),
            listed["lag"].as_f64(),
            first(dev.json(&["group", "describe", group]))["lag"].as_f64(),
            shown["lag"].as_f64(),
        ];
        ensure!(series("kafka_consumergroup_current_offset_sum", "").is_some(), "{group} is not measured");
        ensure!(lags.iter().all(|lag| *lag == lags[0]), "{group}: {lags:?}");
        let is_old = listed["lagTime"]["ms"].as_i64().map(|ms| ms > 0);
        let seconds = series("odradek_consumergroup_lag_seconds", "");
        ensure!(listed["committed"].is_null() || seconds.map(|age| age > 0.0) == is_old, "{seconds:?} s: {listed}");
        ensure!((seconds == Some(0.0)) == is_current, "{group}: {seconds:?} s");
        ensure!((shown["lagTime"]["ms"] == 0) == (is_old == Some(false)), "{shown}");
        Ok((listed["lag"].as_i64(), is_old))
    };
    eventually(TIMEOUT, agree).unwrap()
}

/// Whether the metrics have this lag for group `g` in topic `t`.
fn has_lag_sum(dev: &Dev, records: usize) -> bool {
    let metrics = http::get(dev.ready["http"].as_str().unwrap().parse().unwrap(), "/metrics").unwrap().body;
    metrics.contains(&format!("lag_sum{{consumergroup=\"g\",topic=\"t\"}} {records}\n"))
}

/// Partition 0 of a topic. The value of each record is its offset.
#[derive(Default)]
struct History {
    end: i64,
    without_age: Vec<i64>,
    is_open: [bool; 2],
}

impl History {
    fn add_step(&mut self, dev: &Dev, topic: &str, producers: &[TransactionalProducer; 2], random: &mut Random) {
        let index = usize::from(random.between(0, 99) < 50);
        let producer = &producers[index];
        match random.between(0, 99) {
            0..8 => drop(dev.ok(&[
                "topic",
                "trim",
                topic,
                "--partition=0",
                "--before",
                &self.offset(random).to_string(),
                "--yes",
            ])),
            choice @ 8..30 => {
                let offsets = self.end..self.end + random.between(1, 4).cast_signed();
                self.end = offsets.end;
                self.without_age.extend(offsets.clone().filter(|_| choice < 18));
                let timestamp = match choice {
                    ..13 => -1,
                    13..18 => now_ms() + FUTURE_MS,
                    _ => now_ms(),
                };
                write(dev, topic, "0", offsets, timestamp);
            }
            choice @ 30..80 if self.is_open[index] => {
                if choice < 55 { producer.abort() } else { producer.commit() }.unwrap();
                (self.end, self.is_open[index]) = (self.end + 1, false);
                let end = || dev.json(&["topic", "describe", topic])["partitions"][0]["endOffset"].take();
                wait_until("the marker is written", || end() == self.end);
            }
            _ => {
                if !std::mem::replace(&mut self.is_open[index], true) {
                    producer.begin().unwrap();
                }
                producer.write(topic, 0, &self.end.to_string()).unwrap();
                self.end += 1;
            }
        }
    }

    fn offset(&self, random: &mut Random) -> i64 {
        (random.next_u64() % (self.end.cast_unsigned() + 1)).cast_signed()
    }
}

/// `ODRADEK_LAG_HISTORIES` sets the number of histories.
#[test]
fn the_lag_is_what_a_consumer_reads_after_any_history() {
    let dev = start();
    let producers = ["a", "b"].map(|id| TransactionalProducer::start(dev.bootstrap(), id).unwrap());
    for seed in 0..std::env::var("ODRADEK_LAG_HISTORIES").map_or(8, |number| number.parse().unwrap()) {
        let (topic, mut random, mut history) = (format!("seed-{seed}"), Random::new(seed), History::default());
        dev.ok(&["topic", "create", &topic, "--partitions", "2"]);
        // The caches of the broker and the console have to follow the second half of the history.
        let mut offsets = Vec::new();
        let group = |index: usize| format!("{topic}-{index}");
        let mut lags = Vec::new();
        for _ in 0..2 {
            for _ in 0..random.between(3, 10) {
                history.add_step(&dev, &topic, &producers, &mut random);
            }
            for offset in [history.offset(&mut random), (history.end - 2 + random.between(0, 3).cast_signed()).max(0)] {
                commit(&dev, &group(offsets.len()), &topic, 0, offset);
                offsets.push(offset);
            }
            lags = (0..offsets.len()).map(|index| agreed_lag(&dev, &group(index), &topic)).collect();
        }
        commit(&dev, &group(offsets.len()), &topic, 1, 0);
        assert_eq!(agreed_lag(&dev, &group(offsets.len()), &topic), (None, None), "{topic} without an offset");

        for (producer, _) in producers.iter().zip(history.is_open).filter(|(_, is_open)| *is_open) {
            producer.commit().unwrap();
        }
        dev.ok(&["produce", &topic, "-p", "0", "--value", "last"]);
        let read = read_committed(dev.bootstrap(), &topic, 0, "last").unwrap();
        for (offset, lag) in offsets.into_iter().zip(lags) {
            let unread: Vec<i64> =
                read.iter().filter_map(|value| value.parse().ok()).filter(|at| *at >= offset).collect();
            let is_old =
                unread.first().map_or(Some(false), |first| (!history.without_age.contains(first)).then_some(true));
            let expected = if offset > history.end { (None, None) } else { (i64::try_from(unread.len()).ok(), is_old) };
            assert_eq!(lag, expected, "{topic} from offset {offset}: {read:?}");
        }
    }
}

#[test]
fn deleted_records_and_missing_or_wrong_offsets_are_named() {
    let dev = start();
    dev.ok(&["topic", "create", "t", "--partitions", "2"]);
    for (partition, start) in [("0", "400"), ("1", "500")] {
        write(&dev, "t", partition, 0..500, now_ms());
        dev.ok(&["topic", "trim", "t", &format!("--partition={partition}"), "--before", start, "--yes"]);
    }
    // The worst is the first.
    let groups = [
        ("deleted", &[10, 10][..], json!(100), "Up to 880 records were deleted unread"),
        ("beyond", &[500, 5000], Value::Null, "1 partition has a committed offset beyond the end"),
        ("half", &[500], Value::Null, "1 partition has no committed offset"),
        ("done", &[500, 500], json!(0), "Up to date"),
    ];
    for (group, offsets, ..) in &groups {
        [1, 0].into_iter().zip(*offsets).for_each(|(partition, offset)| commit(&dev, group, "t", partition, *offset));
    }
    let console = Console::of(&dev);
    for (index, (name, _, lag, summary)) in groups.into_iter().enumerate() {
        for list in [dev.json(&["group", "lag"]), api(&console, "/groups")] {
            let group = &list["groups"][index];
            assert_eq!(
                json!([group["name"], group["lag"], group["verdicts"][0]["summary"]]),
                json!([name, lag, summary])
            );
        }
        assert_has(&dev.ok(&["group", "describe", name]), summary);
        let page = console.get(&format!("/group?name={name}"), NOTHING).body;
        assert_has(&page, summary);
        assert_eq!(page.contains("headline good"), name == "done");
        assert_eq!(agreed_lag(&dev, name, "t").0, lag.as_i64());
    }
}

#[test]
fn an_open_transaction_is_named_on_the_topic_the_group_and_health() {
    let dev = start();
    dev.ok(&["topic", "create", "t"]);
    write(&dev, "t", "0", 0..5, now_ms());
    commit(&dev, "g", "t", 0, 5);
    let producer = TransactionalProducer::start(dev.bootstrap(), "stuck-etl").unwrap();
    producer.begin().unwrap();
    producer.write("t", 0, "5").unwrap();
    write(&dev, "t", "0", 6..480, now_ms());
    let (console, sentence) = (Console::of(&dev), "Transaction stuck-etl holds up offset 5 of t-0 for ");
    for path in ["/", "/topics/t", "/groups", "/group?name=g"] {
        wait_until(path, || console.get(path, NOTHING).body.contains(sentence));
    }
    for command in [&["health"][..], &["group", "lag"], &["group", "describe", "g"]] {
        assert_has(&dev.ok(command), sentence);
    }
    assert_eq!(agreed_lag(&dev, "g", "t").0, Some(475));
    producer.abort().unwrap();
    wait_until("the transaction has ended", || agreed_lag(&dev, "g", "t").0 == Some(474));
    assert!(!dev.ok(&["group", "describe", "g"]).contains("holds up"));
}

#[test]
fn health_shows_the_groups_that_are_furthest_behind() {
    let dev = start();
    dev.ok(&["topic", "create", "t"]);
    for minutes in (2..10).rev() {
        write(&dev, "t", "0", 0..1, now_ms() - minutes * 60_000);
        commit(&dev, &format!("behind-{minutes}"), "t", 0, 9 - minutes);
    }
    // A new console takes a sample at once.
    let config = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&config, format!("bootstrap.servers={}", dev.bootstrap())).unwrap();
    let console = Console::start(config.path(), &[], Stdio::inherit());
    let lags = || -> Value {
        api(&console, "/health")["laggingGroups"].as_array().unwrap().iter().map(|one| one["lag"].clone()).collect()
    };
    wait_until("the worst group is the first", || lags() == json!([8, 7, 6, 5, 4, 3, 2, 1]));
    let page = console.get("/", NOTHING).body;
    assert!(page.contains("behind-9") && page.contains("Lag in records") && !page.contains("behind-4"), "{page}");
}

#[test]
fn a_count_covers_a_large_transaction_and_ends_with_its_topic() {
    let dev = start();
    dev.ok(&["topic", "create", "t"]);
    let producer = TransactionalProducer::start(dev.bootstrap(), "a").unwrap();
    producer.begin().unwrap();
    for _ in 0..30 {
        producer.write("t", 0, &"x".repeat(10_000)).unwrap();
    }
    producer.abort().unwrap();
    commit(&dev, "g", "t", 0, 0);
    wait_until("the transaction has ended", || agreed_lag(&dev, "g", "t").0 == Some(0));
    dev.ok(&["topic", "delete", "t", "--yes"]);
    dev.ok(&["topic", "create", "t"]);
    write(&dev, "t", "0", 0..31, now_ms() + FUTURE_MS);
    commit(&dev, "g", "t", 0, 0);
    assert_eq!(agreed_lag(&dev, "g", "t"), (Some(31), None));
}

#[test]
fn an_aborted_transaction_that_is_larger_than_a_count_has_no_age() {
    let dev = start();
    dev.ok(&["topic", "create", "t"]);
    let producer = TransactionalProducer::start(dev.bootstrap(), "a").unwrap();
    producer.begin().unwrap();
    for _ in 0..1010 {
        producer.write("t", 0, "x").unwrap();
    }
    producer.abort().unwrap();
    commit(&dev, "g", "t", 0, 0);
    // An upper bound: the last ten records and the marker are not read.
    wait_until("the transaction has ended", || agreed_lag(&dev, "g", "t") == (Some(11), None));
    // More groups than requests, and each count stops at another offset.
    for offset in 1..7 {
        commit(&dev, &format!("g{offset}"), "t", 0, offset);
    }
    let list = dev.json(&["group", "lag", "--topic", "t"]);
    for offset in 1..7 {
        let partition = &named(&list, &format!("g{offset}"))["partitions"][0];
        assert!(partition["committed"] == offset && partition["lagTime"].is_null(), "{partition}");
    }
    write(&dev, "t", "0", 0..1, now_ms() - 3_600_000);
    wait_until("alerts get the age of the record behind it", || {
        let metrics = http::get(dev.ready["http"].as_str().unwrap().parse().unwrap(), "/metrics").unwrap().body;
        metrics.contains("lag_seconds{consumergroup=\"g\",topic=\"t\"} 360")
    });
}

#[test]
fn a_large_aborted_transaction_behind_an_open_one_has_no_age() {
    let dev = start();
    dev.ok(&["topic", "create", "t"]);
    let [open, aborted] = ["open", "aborted"].map(|id| TransactionalProducer::start(dev.bootstrap(), id).unwrap());
    for (producer, records) in [(&open, 1), (&aborted, 1010)] {
        producer.begin().unwrap();
        for _ in 0..records {
            producer.write("t", 0, "x").unwrap();
        }
    }
    aborted.abort().unwrap();
    for (group, offset, has_age) in [("at-open", 0, true), ("at-aborted", 1, false)] {
        commit(&dev, group, "t", 0, offset);
        let partition = &named(&dev.json(&["group", "lag"]), group)["partitions"][0];
        assert!(partition["committed"] == offset && partition["lagTime"].is_object() == has_age, "{partition}");
    }
}

#[test]
fn an_aborted_transaction_with_large_batches_has_no_age() {
    let dev = start();
    dev.ok(&["topic", "create", "t", "--partitions", "2"]);
    let producer = TransactionalProducer::start(dev.bootstrap(), "a").unwrap();
    producer.begin().unwrap();
    for index in 0..100 {
        producer.write("t", index % 2, &"x".repeat(40_000)).unwrap();
    }
    producer.abort().unwrap();
    (0..2).for_each(|partition| commit(&dev, "g", "t", partition, 0));
    wait_until("the transaction has ended", || has_lag_sum(&dev, 0));
    let group = named(&dev.json(&["group", "lag"]), "g");
    assert!(group["lag"].as_i64() > Some(0) && group["lagTime"].is_null(), "{group}");
}

#[test]
fn the_metrics_follow_a_compaction() {
    let dev = start();
    dev.ok(&["topic", "create", "t", "--set=segment.ms=1", "--set=min.cleanable.dirty.ratio=0"]);
    for _ in 0..5 {
        dev.ok_with(&["produce", "t", "--input", "json"], br#"{"key":"k","value":"v"}"#);
    }
    commit(&dev, "g", "t", 0, 0);
    assert_eq!(agreed_lag(&dev, "g", "t").0, Some(5));
    dev.ok(&["topic", "alter", "t", "--set=cleanup.policy=compact", "--yes"]);
    wait_until("the lag has only the remaining records", || {
        let records = dev.ok(&["consume", "t", "-e"]).lines().count();
        records < 5 && has_lag_sum(&dev, records)
    });
    assert_has(&Console::of(&dev).get("/topics/t", NOTHING).body, "up to 5 records");
}

#[test]
fn a_partition_without_a_leader_never_leaves_a_group_up_to_date() {
    let dev = Dev::start(&["--brokers=3", ONE_OFFSETS_PARTITION]);
    dev.ok(&["topic", "create", "t", "--partitions", "2", "--replicas", "1"]);
    write(&dev, "t", "0", 0..5, now_ms());
    for (group, partition) in [("both", 0), ("both", 1), ("half", 1)] {
        commit(&dev, group, "t", partition, 0);
    }
    dev.brokers(&["kill", &dev.json(&["topic", "describe", "t"])["partitions"][0]["leader"].to_string()]);
    for group in ["both", "half"] {
        assert_has(&dev.ok(&["group", "describe", group]), "Lag unknown");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_count_in_the_broker_skips_the_records_of_large_batches() {
    let dev = start();
    dev.ok(&["topic", "create", "t"]);
    let producer = TransactionalProducer::start(dev.bootstrap(), "a").unwrap();
    producer.begin().unwrap();
    for _ in 0..200 {
        producer.write("t", 0, &"x".repeat(20_000)).unwrap();
    }
    producer.commit().unwrap();
    let bytes_read = || -> u64 {
        let counters = std::fs::read_to_string(format!("/proc/{}/io", dev.ready["pid"])).unwrap();
        counters.split_whitespace().nth(1).unwrap().parse().unwrap()
    };
    let before = bytes_read();
    commit(&dev, "g", "t", 0, 0);
    wait_until("the records are counted", || has_lag_sum(&dev, 200));
    assert!(bytes_read() - before < 2 << 20, "{} bytes", bytes_read() - before);
}
