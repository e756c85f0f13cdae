// SPDX-License-Identifier: Apache-2.0
//! Measures the cost of idle connections and incomplete requests. The figures are those of the whole process.
#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::disallowed_methods, reason = "tests may panic")]

use std::time::{Duration, Instant};

use crate::support::{BY_NAME, batch, connect, create, fetch_request, now_ms, produce, start, usage};
use odradek_harness::TIMEOUT;
use odradek_wire::client::{ClientOptions, Connection};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

const MIB: u64 = 1 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_and_incomplete_requests_are_cheap() {
    measure_alone(false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "compares processor time with a goal, so it needs an optimised build"]
async fn waiting_fetches_need_no_processor_time() {
    measure_alone(true).await;
}

/// nextest starts a process for each test, with `--exact`. Under `cargo test` the test starts that process itself.
async fn measure_alone(has_cpu_goal: bool) {
    if std::env::args().any(|argument| argument == "--exact") {
        return measure(has_cpu_goal).await;
    }
    let test = std::thread::current();
    let mut command = std::process::Command::new(std::env::current_exe().unwrap());
    let output = command.args(["--exact", "--include-ignored", test.name().unwrap()]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}

async fn measure(has_cpu_goal: bool) {
    let folder = tempfile::tempdir().unwrap();
    let (broker, address) = start(folder.path()).await;
    let mut good = connect(address).await;
    create(&mut good, "t", 1, &[]).await;
    assert_eq!(produce(&mut good, "t", batch(&[b"warm"], now_ms())).await.error_code, 0);

    // 1,000 idle connections. First, since memory that is freed late would hide their cost.
    let (before, _) = usage();
    let mut idle = Vec::new();
    for _ in 0..1000 {
        idle.push(TcpStream::connect(address).await.unwrap());
    }
    tokio::time::sleep(Duration::from_millis(300)).await;
    let (after, _) = usage();
    println!("1,000 idle connections cost {} KiB", after.saturating_sub(before) / 1024);
    assert!(after.saturating_sub(before) < 32 * MIB);
    assert_eq!(produce(&mut good, "t", batch(&[b"served"], now_ms())).await.error_code, 0);
    drop(idle);

    // 200 connections announce 90 MB and send 1 KB.
    let (before, _) = usage();
    let mut claims = Vec::new();
    for _ in 0..200 {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(&(90_000_000i32).to_be_bytes()).await.unwrap();
        stream.write_all(&[0; 1020]).await.unwrap();
        claims.push(stream);
    }
    tokio::time::sleep(Duration::from_millis(500)).await;
    let (claimed, _) = usage();
    let cost = claimed.saturating_sub(before);
    println!("200 incomplete requests of 90 MB cost {} KiB", cost / 1024);
    assert!(cost < 64 * MIB, "{} MiB", cost / MIB);
    for _ in 0..20 {
        assert_eq!(produce(&mut good, "t", batch(&[b"not affected"], now_ms())).await.error_code, 0);
    }
    drop(claims);

    // 1,000 waiting fetches.
    let end = produce(&mut good, "t", batch(&[b"end"], now_ms())).await.base_offset + 1;
    let mut waiting = Vec::new();
    for _ in 0..1000 {
        let options = ClientOptions { request_timeout: 2 * TIMEOUT, ..ClientOptions::default() };
        let mut connection = Connection::connect(address, options).await.unwrap();
        waiting.push(tokio::spawn(async move {
            connection.call_version(&fetch_request("t", end, 600_000, 1 << 20), BY_NAME).await.unwrap()
        }));
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    if has_cpu_goal {
        let (_, ticks) = usage();
        tokio::time::sleep(Duration::from_secs(5)).await;
        let spent = usage().1 - ticks;
        println!("1,000 waiting fetches cost {} ms of processor time in 5 s", spent * 10);
        assert!(spent < 5, "1 % of a core for 5 s is 50 ms, it was {} ms", spent * 10);
    }
    // One append wakes them all.
    assert_eq!(produce(&mut good, "t", batch(&[b"wake"], now_ms())).await.error_code, 0);
    let begun = Instant::now();
    for fetch in waiting {
        let fetched = fetch.await.unwrap();
        assert!(!fetched.responses[0].partitions[0].records.as_ref().unwrap().is_empty());
    }
    println!("and were woken in {:?}", begun.elapsed());
    broker.shutdown().await;
}
