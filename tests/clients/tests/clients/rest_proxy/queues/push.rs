// SPDX-License-Identifier: Apache-2.0
//! `odradek queue push`, with the test as its target.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use odradek_harness::{DevCluster, Process, TIMEOUT, eventually, ports, program};
use rustix::process::Signal;

use super::{await_jobs, odradek, receive, start};

/// A request that waits for its response.
struct Posted {
    stream: BufReader<TcpStream>,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

impl Posted {
    /// Skips the connections with which the command probes its target.
    fn next(target: &TcpListener) -> Result<Self> {
        target.set_nonblocking(true)?;
        eventually(TIMEOUT, || {
            let mut stream = BufReader::new(target.accept()?.0);
            stream.get_ref().set_nonblocking(false)?;
            stream.get_ref().set_read_timeout(Some(TIMEOUT))?;
            let lines: Vec<_> =
                (&mut stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            ensure!(lines.first().is_some_and(|line| line == "POST /jobs?a=b HTTP/1.1"), "{lines:?}");
            let headers = lines.iter().filter_map(|line| line.split_once(": "));
            let headers: BTreeMap<_, _> = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            let mut body = vec![0; headers["content-length"].parse()?];
            stream.read_exact(&mut body)?;
            Ok(Self { stream, headers, body })
        })
    }

    /// Returns the delivery count.
    fn respond(mut self, status: &str) -> Result<u8> {
        let response = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
        self.stream.get_mut().write_all(response.as_bytes())?;
        Ok(self.headers["odradek-delivery-count"].parse()?)
    }
}

fn start_push(dev: &DevCluster, port: u16, arguments: &[&str]) -> Result<Process> {
    let mut command = Command::new(program("odradek", "ODRADEK_BIN")?);
    command.args(["queue", "push", "q", "--topic=t", "-b", &dev.bootstrap()]).args(arguments);
    command.arg(format!("--url=http://127.0.0.1:{port}/jobs?a=b"));
    Process::start("odradek queue push", command, &dev.folder().join(format!("push-{port}.log")))
}

fn await_message(push: &mut Process, text: &str, times: usize) -> Result<()> {
    let log = push.log().to_owned();
    push.eventually(TIMEOUT, || {
        ensure!(std::fs::read_to_string(&log)?.matches(text).count() >= times, "no message {text:?}");
        Ok(())
    })
}

#[test]
fn a_cloud_event_arrives_as_it_was_posted_and_a_producer_sets_no_other_header() -> Result<()> {
    let (dev, target) = (start(1, 60_000)?, TcpListener::bind("127.0.0.1:0")?);
    let _push = start_push(&dev, target.local_addr()?.port(), &["-H", "X-Token: own"])?;
    let sent = [
        ("content-type", "image/png; a=\"b\""),
        ("ce-specversion", "1.0"),
        ("ce-id", "1"),
        ("ce-source", "/shop"),
        ("ce-type", "made"),
        ("ce-subject", "5%20%E2%82%AC%25"),
        ("ce-partitionkey", "k"),
    ];
    let api = sent.iter().fold(dev.rest_proxy(), |api, (name, value)| api.with_header(&format!("{name}: {value}")));
    assert_eq!(api.send("POST /api/v1/topics/t/records", b"\xff\0")?.status, 200);
    let event = Posted::next(&target)?;
    for (name, value) in sent.into_iter().chain([("odradek-key", "k"), ("odradek-offset", "0"), ("x-token", "own")]) {
        assert_eq!(event.headers[name], value);
    }
    assert_eq!(event.body, b"\xff\0");

    odradek(&dev.bootstrap(), "produce t --header=Authorization=a\r\nb --header=(=c", "a\n")?;
    let forged = Posted::next(&target)?.headers;
    assert!(!forged.contains_key("authorization"));
    assert_eq!([&forged["odradek-header-authorization"], &forged["odradek-omitted-headers"]], ["a%0D%0Ab", "1"]);
    Ok(())
}

#[test]
fn slow_jobs_keep_their_locks_and_finish_before_the_stop() -> Result<()> {
    let (dev, target) = (start(1, 4000)?, TcpListener::bind("127.0.0.1:0")?);
    odradek(&dev.bootstrap(), "produce t", "a\nb\n")?;
    let mut push = start_push(&dev, target.local_addr()?.port(), &["--concurrency=2"])?;
    let running = [Posted::next(&target)?, Posted::next(&target)?];
    assert!(receive(&dev.rest_proxy(), 1, 5000)?.is_empty(), "a lock has expired");
    odradek(&dev.bootstrap(), "produce t", "c\n")?;
    push.signal(Signal::TERM)?;
    await_message(&mut push, "stopping after 2 running jobs", 1)?;
    for job in running {
        job.respond("202 Accepted")?;
    }
    assert!(push.wait(TIMEOUT)?.success());
    await_jobs(&dev, [1, 0, 0])?;
    assert_eq!(receive(&dev.rest_proxy(), 1, 30_000)?[0]["deliveryCount"], 1);
    Ok(())
}

#[test]
fn a_target_that_is_down_uses_no_attempt_and_a_failing_one_gets_pauses() -> Result<()> {
    const WAITING: &str = "taking no jobs";
    let (dev, [port]) = (start(1, 60_000)?, ports::free()?);
    let mut push = start_push(&dev, port, &[])?;
    // The target is down at the start, and then again while the command waits for a job.
    for outage in 1..=2 {
        odradek(&dev.bootstrap(), "produce t", "a\n")?;
        await_message(&mut push, WAITING, outage)?;
        assert_eq!(Posted::next(&TcpListener::bind(("127.0.0.1", port))?)?.respond("200 OK")?, 1);
    }
    await_jobs(&dev, [0; 3])?;
    assert!(push.terminate(TIMEOUT)?.0.success());
    assert_eq!(await_jobs(&dev, [0; 3])?, "Empty");

    let target = TcpListener::bind("127.0.0.1:0")?;
    let _push = start_push(&dev, target.local_addr()?.port(), &["--concurrency=1", "--timeout=3s"])?;
    odradek(&dev.bootstrap(), "produce t", "a\n")?;
    let _unanswered = Posted::next(&target)?;
    let (second, refused) = (Posted::next(&target)?, Instant::now());
    assert_eq!(second.respond("503 Busy\r\nretry-after: 1")?, 2);
    assert_eq!(Posted::next(&target)?.respond("200 OK")?, 3);
    assert!(refused.elapsed() >= Duration::from_secs(1));
    await_jobs(&dev, [0; 3]).map(drop)
}
