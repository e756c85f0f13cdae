// SPDX-License-Identifier: Apache-2.0
//! One account floods a proxy, while another one writes and reads from the same address.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{HttpConnection, ProxyApi, TIMEOUT, eventually};
use serde_json::json;

use super::cluster::{PASSWORD, SecuredCluster};

const MAX_P99: Duration = Duration::from_millis(250);
/// The memory limit of a pod of the proxy.
const MAX_RESIDENT_BYTES: u64 = 1 << 30;
/// After each request of a thread. The test shares its processors with the proxy.
const PAUSE: Duration = Duration::from_millis(10);
/// The pause of the many threads for instances, once their limit is reached.
const REFUSAL_PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Attack {
    LargeBodies,
    TinyRecords,
    UnfinishedBodies,
    Polls,
    UnreadStreams,
    CompressedBatches,
    Instances,
    WrongPasswords,
}

/// Each attack with its threads, and the connections that each thread leaves open. Together these stay below the usual
/// limit of 1,024 open files.
const ATTACKS: [(Attack, u32, usize); 8] = [
    (Attack::LargeBodies, 4, 0),
    (Attack::TinyRecords, 2, 0),
    (Attack::UnfinishedBodies, 1, 40),
    (Attack::Polls, 2, 300),
    (Attack::UnreadStreams, 1, 50),
    (Attack::CompressedBatches, 8, 0),
    (Attack::Instances, 64, 0),
    (Attack::WrongPasswords, 16, 0),
];

struct Flood {
    api: ProxyApi,
    large_body: String,
    requests: AtomicUsize,
    /// The number of requests by attack and status; 0 stands for a response that was not read.
    statuses: Mutex<BTreeMap<(Attack, u16), usize>>,
    has_ended: AtomicBool,
}

impl Flood {
    fn statuses(&self) -> MutexGuard<'_, BTreeMap<(Attack, u16), usize>> {
        self.statuses.lock().expect("no thread panics")
    }

    fn run(&self, attack: Attack, connections: usize, pause: Duration) {
        let mut open = VecDeque::new();
        while !self.has_ended.load(Ordering::Relaxed) {
            // The proxy may close the attacker's connections.
            let status = self.send(attack, &mut open).unwrap_or(0);
            open.truncate(connections);
            *self.statuses().entry((attack, status)).or_default() += 1;
            thread::sleep(pause);
        }
    }

    fn send(&self, attack: Attack, open: &mut VecDeque<HttpConnection>) -> Result<u16> {
        let (api, number) = (&self.api, self.requests.fetch_add(1, Ordering::Relaxed));
        let mut leave_open = |request: &str, length: usize, body: &str| {
            let mut connection = api.connect()?;
            connection.write_head(request, &format!("Content-Length: {length}"))?;
            connection.write_bytes(body.as_bytes())?;
            open.push_front(connection);
            Ok(0)
        };
        match attack {
            Attack::LargeBodies => Ok(api.send("POST /topics/mallory-full", &self.large_body)?.status),
            Attack::TinyRecords => {
                let api = api.with_type("application/x-ndjson");
                Ok(api.send("POST /api/v1/topics/mallory-full/records", "1\n".repeat(20_000))?.status)
            }
            Attack::UnfinishedBodies => leave_open("POST /topics/mallory-full", 600_000, &self.large_body[..500_000]),
            Attack::Polls => leave_open("GET /topics/mallory-empty/partitions/0/records?offset=0&timeout=30000", 0, ""),
            Attack::UnreadStreams => leave_open("GET /api/v1/topics/mallory-full/events?from=beginning", 0, ""),
            Attack::CompressedBatches => {
                Ok(api.send("GET /api/v1/topics/mallory-compressed/partitions/0/records?filter=absent", "")?.status)
            }
            Attack::Instances => {
                let group = format!("POST /consumers/mallory-{}", number % 50);
                let (status, _) = api.call(&group, &json!({"name": number.to_string()}))?;
                let subscription = json!({"topics": ["mallory-empty"]});
                api.call(&format!("{group}/instances/{number}/subscription"), &subscription)?;
                if status == 429 {
                    thread::sleep(REFUSAL_PAUSE);
                }
                Ok(status)
            }
            Attack::WrongPasswords => {
                let user = ["alice", "mallory", &format!("user-{number}")][number % 3].to_owned();
                Ok(api.with_password(&user, &format!("guess-{number}")).send("GET /topics", "")?.status)
            }
        }
    }

    /// Whether each of these attacks has got this status.
    fn has_seen(&self, expected: &[(Attack, u16)]) -> bool {
        expected.iter().all(|key| self.statuses().contains_key(key))
    }
}

/// One batch of a few KB, whose records have 15 MB.
fn write_compressed_batch(bootstrap: &str) -> Result<()> {
    let size = "16000000";
    let settings =
        [("compression.type", "zstd"), ("linger.ms", "300"), ("batch.size", size), ("message.max.bytes", size)];
    let (producer, value) = (native::RecordingProducer::new(bootstrap, &settings)?, vec![b'x'; 100_000]);
    for number in 0..150 {
        producer.send("mallory-compressed", number, b"", &value)?;
    }
    producer.flush()?;
    ensure!(producer.deliveries().failed.is_empty(), "the compressed batch was refused");
    Ok(())
}

/// The sorted durations of the requests of each kind.
type Latencies = BTreeMap<&'static str, Vec<Duration>>;

/// Writes records and reads each in two ways. Each request has a new connection, and must succeed.
fn work(alice: &ProxyApi, is_done: impl Fn() -> Result<bool>) -> Result<Latencies> {
    let mut latencies = Latencies::new();
    let mut measure = |kind, request: &str, body| {
        let started = Instant::now();
        let response = alice.succeed(request, &body);
        latencies.entry(kind).or_default().push(started.elapsed());
        response
    };
    let mut offset = 0;
    while offset == 0 || !is_done()? {
        measure("write", "POST /topics/alice", json!({"records": [{"value": "x".repeat(1000)}]}))?;
        let read = format!("GET /topics/alice/partitions/0/records?offset={offset}&timeout=30000");
        for (kind, request) in
            [("read", &*read), ("poll", "GET /consumers/alice/instances/first/records?timeout=30000")]
        {
            let records = measure(kind, request, json!(null))?;
            ensure!(records[0]["offset"] == offset, "{request} lacks offset {offset}: {records}");
        }
        offset += 1;
        thread::sleep(PAUSE);
    }
    alice.succeed("POST /consumers/alice", &json!({"name": "second"}))?;
    for durations in latencies.values_mut() {
        durations.sort();
    }
    Ok(latencies)
}

/// Floods for `duration`, and until the attacker has got the `expected` statuses. Returns the highest 99th percentile among
/// the kinds of the other account's requests. `divisor` reduces the threads and their rates.
#[expect(clippy::print_stderr, reason = "shows the figures with --nocapture")]
fn flood(duration: Duration, divisor: u32, expected: &[(Attack, u16)]) -> Result<Duration> {
    let cluster = SecuredCluster::start(&["alice", "mallory"])?;
    for user in ["alice", "mallory"] {
        cluster.allow(user, &format!("read,write --topic {user} --prefixed"))?;
        cluster.allow(user, &format!("read --group {user} --prefixed"))?;
    }
    for topic in ["alice", "mallory-full", "mallory-empty", "mallory-compressed"] {
        native::create_topic(
            &cluster.open,
            topic,
            1,
            &[("segment.bytes", "50000000"), ("retention.bytes", "100000000")],
        )?;
    }
    write_compressed_batch(&cluster.open)?;
    let proxy = cluster.start_proxy(&[])?;
    let [alice, mallory] = ["alice", "mallory"].map(|user| proxy.api.with_password(user, PASSWORD));
    alice.succeed("POST /consumers/alice", &json!({"name": "first", "auto.offset.reset": "earliest"}))?;
    alice.succeed("POST /consumers/alice/instances/first/subscription", &json!({"topics": ["alice"]}))?;
    let flood = Flood {
        api: mallory.clone(),
        large_body: json!({"records": vec![json!({"value": "x".repeat(100_000)}); 40]}).to_string(),
        requests: AtomicUsize::new(0),
        statuses: Mutex::default(),
        has_ended: AtomicBool::new(false),
    };
    let write_large_body = || {
        let response = mallory.send("POST /topics/mallory-full", &flood.large_body)?;
        ensure!(response.status == 200, "{response:?}");
        Ok(())
    };
    write_large_body()?;
    let started = Instant::now();
    let latencies = thread::scope(|scope| {
        let flood = &flood;
        for (attack, threads, connections) in ATTACKS {
            for _ in 0..threads.div_ceil(divisor) {
                scope.spawn(move || flood.run(attack, connections, PAUSE * divisor));
            }
        }
        let latencies = work(&alice, || {
            ensure!(started.elapsed() < duration + 2 * TIMEOUT, "the attacker has not got all of {expected:?}");
            Ok(started.elapsed() > duration && flood.has_seen(expected))
        });
        flood.has_ended.store(true, Ordering::Relaxed);
        latencies
    });
    let peak = proxy.process.usage()?.peak_resident_bytes;
    eprintln!("at most {} MB; statuses of the flood: {:?}", peak / 1_000_000, flood.statuses());
    let mut highest = Duration::ZERO;
    for (kind, durations) in latencies? {
        let [median, p99] = [50, 99].map(|percent| durations[durations.len() * percent / 100]);
        eprintln!("{kind}: {} requests, median {median:.1?}, 99th percentile {p99:.1?}", durations.len());
        highest = highest.max(p99);
    }
    ensure!(peak < MAX_RESIDENT_BYTES, "the proxy has used {peak} bytes");
    ensure!(!flood.has_seen(&[(Attack::WrongPasswords, 200)]), "a wrong password was accepted");
    for limit in ["bodies", "records", "responses", "polls", "streams"] {
        eventually(TIMEOUT, || {
            let used = proxy.metric(&format!("odradek_rest_proxy_limit_used{{limit=\"{limit}\"}}"))?;
            ensure!(used == 0.0, "after the flood, {used} of the limit {limit} are still in use");
            Ok(())
        })?;
    }
    write_large_body().context("after the flood")?;
    Ok(highest)
}

#[test]
fn no_request_of_another_account_fails() -> Result<()> {
    // Other tests run beside this one.
    flood(Duration::from_secs(2), 8, &[(Attack::Instances, 200), (Attack::WrongPasswords, 401)]).map(drop)
}

#[test]
#[ignore = "measures: make check-rest-proxy"]
fn the_99th_percentile_of_another_account_stays_under_250_ms() -> Result<()> {
    let expected = [(Attack::LargeBodies, 200), (Attack::Instances, 429), (Attack::WrongPasswords, 429)];
    let p99 = flood(Duration::from_secs(30), 1, &expected)?;
    ensure!(p99 < MAX_P99, "the 99th percentile is {p99:?}");
    Ok(())
}
