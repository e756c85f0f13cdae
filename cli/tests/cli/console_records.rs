// SPDX-License-Identifier: Apache-2.0
//! Records in `odradek console` against real brokers, by plain HTTP requests.
use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use odradek_client_tests::transactional::TransactionalProducer;
use odradek_harness::http::Response;
use odradek_harness::{TIMEOUT, wait_until};
use serde_json::{Value, json};

use crate::http::{Console, NOTHING};
use crate::process::Dev;

/// A console with these options.
fn start(dev: &Dev, arguments: &[&str]) -> Console {
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("client.properties");
    std::fs::write(&config, format!("bootstrap.servers={}\n", dev.bootstrap())).unwrap();
    Console::start(&config, arguments, Stdio::null())
}

impl Console {
    fn status_of(&self, path: &str) -> u16 {
        self.get(path, NOTHING).status
    }

    fn text_of(&self, path: &str) -> String {
        let response = self.get(path, NOTHING);
        assert_eq!(response.status, 200, "{path}: {response:?}");
        response.body
    }

    /// Follows topic `t`. Returns the lines behind `start`, this number of records and the progress of twice [`TIMEOUT`].
    fn follow(&self, records: usize) -> impl Iterator<Item = Value> + use<> {
        let mut tail = BufReader::new(self.open("GET /api/v1/topics/t/tail", &[], "")).lines().map(Result::unwrap);
        assert!(tail.any(|line| line.starts_with(r#"{"type":"start""#)));
        // A progress line comes four times a second.
        tail.take(records + 2 * 4 * TIMEOUT.as_secs() as usize).map(|line| serde_json::from_str(&line).unwrap())
    }

    /// Calls an operation of the API for topic `t`.
    fn change_records(&self, operation: &str, body: &Value) -> Response {
        let request = format!("POST /api/v1/topics/t/{operation}");
        self.send(&request, &["Content-Type: application/json"], &body.to_string())
    }

    /// The values of the records of topic `t`, and the last line of the stream.
    fn values(&self, parameters: &str) -> (Vec<String>, Value) {
        let text = self.text_of(&format!("/api/v1/topics/t/records?{parameters}"));
        let mut lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        (lines.iter().filter_map(|line| Some(line["value"].as_str()?.to_owned())).collect(), lines.pop().unwrap())
    }

    /// The values of a request and of all that continue it.
    fn continued(&self, parameters: &str) -> Vec<String> {
        let (mut all, mut last) = self.values(parameters);
        while last["complete"] != true {
            let values;
            (values, last) = self.values(&format!("{parameters}&unread={}", last["unread"].as_str().unwrap()));
            all.extend(values);
        }
        all
    }

    /// The addresses of the records on a page and on all that continue it.
    fn rows(&self, path: &str) -> Vec<String> {
        let page = self.text_of(path);
        let quoted = |text: &str| text.split('"').next().unwrap().replace("&amp;", "&");
        let mut rows: Vec<_> = page.split("data-record=\"").skip(1).map(quoted).collect();
        let link = page.split_once("id=\"records-next\"").unwrap().1.split_once('>').unwrap().0;
        rows.extend(link.split_once("href=\"").map_or_default(|(_, url)| self.rows(&quoted(url))));
        rows
    }
}

fn produce(dev: &Dev, numbers: std::ops::Range<usize>) {
    let lines = numbers.map(|number| format!("k{number}:{number}\n")).collect::<Vec<_>>().concat();
    dev.ok_with(&["produce", "t", "--key-separator", ":"], lines.as_bytes());
}

fn sorted_numbers(values: &[String]) -> Vec<usize> {
    let mut numbers: Vec<usize> = values.iter().map(|value| value.parse().unwrap()).collect();
    numbers.sort_unstable();
    numbers
}

#[test]
fn lists_and_searches_continue_with_exactly_the_rest() {
    let dev = Dev::start(&[]);
    dev.ok(&["topic", "create", "t", "--partitions", "3"]);
    let console = start(&dev, &[]);
    assert!(console.text_of("/topics/t").contains("This topic has no records"));
    produce(&dev, 0..250);
    // The partition ends with a marker, an aborted record and another marker.
    let producer = TransactionalProducer::start(dev.bootstrap(), "billing").unwrap();
    producer.begin().unwrap();
    producer.write("t", 0, "250").unwrap();
    producer.commit().unwrap();
    producer.begin().unwrap();
    producer.write("t", 0, "aborted").unwrap();
    dev.ok(&["transaction", "abort", "billing", "--yes"]);

    wait_until("the commit is visible", || console.values("limit=1").0 == ["250"]);
    for parameters in ["limit=40", "from=beginning&limit=40", "filter=value%3E%3D0&limit=40"] {
        assert_eq!(sorted_numbers(&console.continued(parameters)), (0..=250).collect::<Vec<_>>(), "{parameters}");
    }
    for path in ["/topics/t", "/topics/t?from=0", "/topics/t?filter=-x"] {
        let rows = console.rows(path);
        assert_eq!((rows.len(), rows.iter().collect::<BTreeSet<_>>().len()), (251, 251), "{path}");
    }

    // Another partitioner has put the same key into each partition.
    for partition in ["0", "1", "2"] {
        dev.ok(&["produce", "t", "--key", "k7", "--value", "other", "--partition", partition]);
    }
    assert_eq!(console.values("filter=key%3Dk7").0, ["other", "7"]);
    assert_eq!(console.values("filter=key%3Dk7&allPartitions=true").0.len(), 4);
    assert!(console.text_of("/topics/t?filter=key%3Dk7").contains("Search all partitions"));
    for wrong in ["filter=id%3D1", "from=soon", "partition=3", "unread=x"] {
        assert_eq!(console.status_of(&format!("/api/v1/topics/t/records?{wrong}")), 400, "{wrong}");
    }
}

#[test]
fn a_search_has_the_newest_match_first_and_an_export_has_whole_records() {
    let dev = Dev::start(&[]);
    dev.ok(&["topic", "create", "t", "--set", "max.message.bytes=4000000"]);
    let console = start(&dev, &[]);
    produce(&dev, 0..3000);
    let expected: Vec<_> = (0..3000).rev().map(|number: i32| number.to_string()).collect();
    assert_eq!(console.continued("filter=key:k&limit=700"), expected);
    assert_eq!(console.values("filter=key:k").1["read"], 3000);

    let write = |size| dev.ok_with(&["produce", "t"], &vec![b'x'; size]);
    write(100_000);
    let printed = dev.ok(&["consume", "t", "-e", "-o", "json", "--from", "2990", "--filter", "value.a!=1"]);
    assert_eq!(console.text_of("/topics/t/export?filter=value.a!%3D1&unread=0:2990-3001"), printed);
    write(3_000_000);
    // Each byte becomes six in JSON.
    dev.ok_with(&["produce", "t"], &[vec![1; 1_500_000], vec![1; 1_500_000]].join(&b'\n'));
    for (from, reason) in [(3001, "record 0:3001 has more than 2.0 MiB"), (3002, "more than 16 MiB")] {
        let refused = console.get(&format!("/topics/t/export?from={from}"), NOTHING);
        assert!(refused.status == 400 && refused.body.contains(reason), "{refused:?}");
    }
}

#[test]
fn hidden_contents_leave_the_console_by_no_way() {
    let dev = Dev::start(&[]);
    dev.ok(&["topic", "create", "t"]);
    dev.ok(&["topic", "create", "copies"]);
    let masked = start(&dev, &["--allow-changes", "--mask", "t:value.card,header.token"]);
    let record = json!({"value": r#"{"card":"secret","id":1}"#, "headers": [{"key": "token", "value": "secret"}]});
    let chosen = json!({"target": "copies", "records": ["0:0"]});
    assert_eq!(masked.change_records("write", &record).body, r#"{"topic":"t","partition":0,"offset":0}"#);
    assert_eq!(masked.change_records("copy", &chosen).status, 200);
    let paths = [
        "/topics/t/records/0/0",
        "/topics/t/records/0/0/value",
        "/topics/t/export",
        "/api/v1/topics/t/records?filter=value.card!%3D1",
        "/api/v1/topics/t/records",
        "/api/v1/topics/t/records?filter=value.id%3D1",
        "/api/v1/topics/t/records/0/0",
        "/api/v1/topics/t/records/0/0/value",
        "/api/v1/topics/copies/records/0/0",
    ];
    for path in paths.into_iter().chain(["/topics/t"]) {
        let text = masked.text_of(path);
        assert!(text.contains("***") && text.contains("id") && !text.contains("secret"), "{path}: {text}");
    }
    assert!(masked.values("filter=secret").0.is_empty());
    assert_eq!(masked.status_of("/topics/t/records/0/1"), 404);

    let hiding = start(&dev, &["--allow-changes", "--no-records"]);
    for path in paths.into_iter().chain(["/api/v1/topics/t/tail"]) {
        assert_eq!(hiding.status_of(path), 403, "{path}");
    }
    assert_eq!((hiding.status_of("/topics/t"), hiding.change_records("copy", &chosen).status), (303, 403));
    let reading = start(&dev, &[]);
    assert_eq!(reading.change_records("write", &record).status, 403);
    assert_eq!(reading.change_records("copy", &chosen).status, 403);
}

#[test]
fn a_tail_has_each_record_once_although_a_broker_is_killed() {
    let dev = Dev::start(&["--brokers", "3"]);
    dev.ok(&["topic", "create", "t", "--partitions", "6", "--replicas", "3"]);
    produce(&dev, 9000..9010);
    let console = start(&dev, &[]);
    let tail = console.follow(1000);
    produce(&dev, 0..500);
    dev.brokers(&["kill", "1"]);
    // This search starts while some leaders are gone.
    assert_eq!(console.continued("from=beginning").len(), 510);
    produce(&dev, 500..1000);
    let lines = tail.take_while(|line| line["matched"] != 1000);
    let values: Vec<_> = lines.filter_map(|line| Some(line["value"].as_str()?.to_owned())).collect();
    assert_eq!(sorted_numbers(&values), (0..1000).collect::<Vec<_>>());
}

#[test]
#[cfg(target_os = "linux")]
fn many_tails_of_large_records_share_one_bound_of_memory() {
    const SIZE: usize = 20_000_000;
    let dev = Dev::start(&[]);
    dev.ok(&["topic", "create", "t", "--set", "max.message.bytes=21000000"]);
    let console = start(&dev, &[]);
    let mut tails: Vec<_> = (0..24).map(|_| console.follow(3)).collect();
    let before = console.peak_mebibytes();
    let write = |codec, size| dev.ok_with(&["produce", "t", "--compression", codec], &vec![b'x'; size]);
    for codec in ["zstd", "none"] {
        write(codec, SIZE);
        for tail in &mut tails {
            assert_eq!(tail.find(|line| line["type"] == "record").unwrap()["valueSize"], SIZE, "{codec}");
        }
    }
    // Responses and their decompression have 144 MiB.
    let growth = console.peak_mebibytes() - before;
    assert!(growth < 144, "{growth} MiB");
    drop(tails);

    write("zstd", 2 * SIZE);
    assert_eq!(console.text_of("/topics/t/records/0/0/value").len(), SIZE);
    let refused = console.get("/api/v1/topics/t/records/0/2", NOTHING).body;
    assert!(refused.contains("offset 2 has more than 32 MiB") && refused.contains("start at offset 3"), "{refused}");
}

#[test]
fn a_partition_without_a_leader_delays_no_other_one() {
    let dev = Dev::start(&["--brokers", "3"]);
    dev.ok(&["topic", "create", "t", "--partitions", "3", "--replicas", "1"]);
    let states = dev.brokers(&["list"]);
    let victim = (0..3).find(|id: &usize| states[*id]["controller"] == false).unwrap();
    let partitions = || dev.json(&["topic", "describe", "t"])["partitions"].take();
    let leaders = partitions();
    let lost = (0..3).find(|index: &usize| leaders[*index]["leader"] == victim).unwrap();
    let other = (lost + 1) % 3;
    let console = start(&dev, &[]);
    let mut tail = console.follow(6);
    let write_to_lost = |value: &str| dev.ok(&["produce", "t", "--partition", &lost.to_string(), "--value", value]);
    let write_to_other = |value: &str| dev.ok(&["produce", "t", "--partition", &other.to_string(), "--value", value]);
    let next_value = |tail: &mut dyn Iterator<Item = Value>| loop {
        let mut line = tail.next().expect("the tail has no further record");
        if line["type"] == "record" {
            break line["value"].take();
        }
    };
    write_to_other("0");
    assert_eq!(next_value(&mut tail), "0");
    write_to_lost("1");
    assert_eq!(next_value(&mut tail), "1");

    // The partition has no other replica, so no election ends this.
    dev.brokers(&["kill", &victim.to_string()]);
    wait_until("the partition has no leader", || partitions()[lost]["leader"] != victim);
    assert!(tail.any(|line| line["waiting"] == true));
    for value in ["2", "3"] {
        write_to_other(value);
        assert_eq!(next_value(&mut tail), value);
    }
    dev.brokers(&["restart", &victim.to_string()]);
    write_to_lost("4");
    assert_eq!(next_value(&mut tail), "4");
    write_to_other("5");
    assert_eq!(next_value(&mut tail), "5");
}

#[test]
#[cfg(target_os = "linux")]
fn the_lag_in_time_of_large_records_counts_in_the_bound_of_memory() {
    let dev = Dev::start(&[crate::ONE_OFFSETS_PARTITION]);
    dev.ok(&["topic", "create", "t", "--set", "max.message.bytes=21000000"]);
    dev.ok_with(&["produce", "t"], &vec![b'x'; 20_000_000]);
    let console = start(&dev, &[]);
    // The history would keep the time of the record, and pages would not fetch it.
    wait_until("the first sample", || console.text_of("/api/v1/topics").contains(r#""groups":[]"#));
    let before = console.peak_mebibytes();
    for group in 0..16 {
        dev.ok(&["group", "reset", &format!("g{group}"), "--topic", "t", "--to", "beginning"]);
    }
    let path = |group: usize| format!("/api/v1/group?name=g{group}");
    std::thread::scope(|scope| {
        for group in 0..16 {
            let console = &console;
            scope.spawn(move || console.text_of(&path(group)));
        }
    });
    let growth = console.peak_mebibytes() - before;
    assert!(growth < 64, "{growth} MiB");
    wait_until("the time of the record", || console.text_of(&path(0)).contains(r#""source":"record""#));
}
