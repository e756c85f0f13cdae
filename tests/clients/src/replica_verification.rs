// SPDX-License-Identifier: Apache-2.0
//! Apache Kafka's `kafka-replica-verification`, which reads all replicas from their brokers and compares them
//! batch by batch. It has its own JVM, because it never exits by itself.

use anyhow::{Context, Result, bail, ensure};
use odradek_harness::jars::{apache_kafka_classpath, java};
use odradek_harness::tools::REPLICA_VERIFICATION;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

/// Timeout for the start of the JVM and the comparison of some megabytes.
const TIMEOUT: Duration = Duration::from_mins(1);

/// Compares all replicas of the topics that match the regular expression `topics`, up to the high watermark.
/// Returns the number of compared partitions.
///
/// # Errors
/// Replicas differ, the tool exits, or it has not compared everything within a minute.
pub fn replica_verification(bootstrap: &str, topics: &str) -> Result<u32> {
    let mut process = java(&apache_kafka_classpath()?)?
        .args([REPLICA_VERIFICATION, "--broker-list", bootstrap, "--topics-include", topics])
        .args(["--time", "-2", "--report-interval-ms", "100", "--max-wait-ms", "100"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .context("starting java")?;
    let stdout = process.stdout.take().context("stdout is a pipe")?;
    let (sender, lines) = channel();
    std::thread::spawn(move || {
        BufReader::new(stdout).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    let deadline = Instant::now() + TIMEOUT;
    let mut output = Vec::new();
    let outcome = loop {
        let Ok(line) = lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) else {
            break Err(anyhow::anyhow!("not all replicas were compared within {TIMEOUT:?}: {output:?}"));
        };
        output.push(line.clone());
        match parse_report(&line) {
            Ok(None) => {}
            Ok(Some(partitions)) => break Ok(partitions),
            Err(error) => break Err(error),
        }
    };
    // Both fail only if the process has exited already.
    let _ = process.kill();
    let _ = process.wait();
    outcome
}

/// The number of partitions in a report that no replica is behind; `None` for other lines. Fails if replicas differ.
fn parse_report(line: &str) -> Result<Option<u32>> {
    if line.contains("doesn't match") || line.contains("unmatched") {
        bail!("replicas differ: {line}");
    }
    let Some((_, rest)) = line.split_once(": max lag is 0 for partition ") else { return Ok(None) };
    let partitions: u32 =
        rest.strip_suffix(" partitions").and_then(|rest| rest.rsplit(' ').next()?.parse().ok()).unwrap_or_default();
    ensure!(partitions > 0, "unexpected format: {line}");
    Ok(Some(partitions))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_parsed() {
        let at = "2026-01-01 00:00:00,000: ";
        assert_eq!(parse_report(&format!("{at}verification process is started")).unwrap(), None);
        assert_eq!(
            parse_report(&format!("{at}max lag is 7 for partition t-0 at offset 3 among 4 partitions")).unwrap(),
            None
        );
        assert_eq!(
            parse_report(&format!("{at}max lag is 0 for partition t-0 at offset 3 among 4 partitions")).unwrap(),
            Some(4)
        );
        assert!(parse_report(&format!("{at}max lag is 0 for partition t-0 among none")).is_err());
        assert!(parse_report(&format!("{at}partition t-0 has unmatched checksum at offset 3")).is_err());
        assert!(
            parse_report(&format!("{at}partition t-0: replica 1's offset 3 doesn't match replica 2's offset 4"))
                .is_err()
        );
    }
}
