// SPDX-License-Identifier: Apache-2.0
//! What a single request costs the broker: its processor time, its memory, and the size of its response.

use crate::accounts::Account;
use crate::check::watch_memory;
use crate::cluster::Cluster;
use crate::connection::Connection;
use crate::requests::{EncodedRequests, encoded_requests, request_names};
use anyhow::{Context, Result};
use odradek_wire::{ApiKey, frame};
use serde::Serialize;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Timeout of a login, and of each read and write. The largest requests take some seconds.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Cost {
    pub(crate) name: String,
    /// Time from the first byte of the request to the last one of the response.
    pub(crate) seconds: f64,
    /// Processor time of the broker.
    pub(crate) cpu_seconds: f64,
    pub(crate) request_bytes: usize,
    pub(crate) response_bytes: u64,
    /// By how much the broker's resident memory grew, in MiB.
    pub(crate) memory_mib: u64,
    /// Why there is no response.
    pub(crate) failure: Option<String>,
}

/// Sends each request of an API once.
///
/// # Errors
/// A broker does not start.
pub(crate) fn measure(key: ApiKey, account: Account, start: fn() -> Result<Cluster>) -> Result<Vec<Cost>> {
    let mut costs: Vec<Cost> = Vec::new();
    let mut cluster = start()?;
    for name in request_names(key) {
        // The broker may be dead, or still busy with a request that has timed out.
        if costs.last().is_some_and(|cost| cost.failure.is_some()) {
            cluster = start()?;
        }
        let requests = encoded_requests(key, Some(&name))?;
        let EncodedRequests { bytes, count } = requests.first().context("a request of this name")?;
        let name = format!("{}/{}/{name}", key.name(), account.name());
        costs.push(one(&cluster, account, name, &bytes[..bytes.len() / count])?);
    }
    Ok(costs)
}

fn one(cluster: &Cluster, account: Account, name: String, request: &[u8]) -> Result<Cost> {
    let connection = Connection::scram(Ipv4Addr::LOCALHOST, cluster.endpoints.scram, account, STEP_TIMEOUT)?;
    let stream = connection.into_socket().context("a connection without TLS")?;
    let (before, has_ended, begun) = (cluster.usage()?, AtomicBool::new(false), Instant::now());
    let (response, memory) = std::thread::scope(|scope| {
        let memory = scope.spawn(|| watch_memory(cluster, &has_ended));
        let response = exchange(&stream, request);
        has_ended.store(true, Ordering::Relaxed);
        (response, memory.join().expect("reading the memory does not panic"))
    });
    let seconds = begun.elapsed().as_secs_f64();
    Ok(Cost {
        name,
        seconds,
        cpu_seconds: cluster.usage().map_or(0.0, |after| after.cpu_seconds - before.cpu_seconds),
        request_bytes: request.len(),
        response_bytes: *response.as_ref().unwrap_or(&0),
        memory_mib: memory.saturating_sub(before.resident_bytes) >> 20,
        failure: response.err().map(|error| match cluster.usage() {
            Ok(_) if error.kind() == io::ErrorKind::WouldBlock => format!("no response within {STEP_TIMEOUT:?}"),
            Ok(_) => error.to_string(),
            Err(_) => "the broker used too much memory and was killed".to_owned(),
        }),
    })
}

/// Returns the size of the response.
fn exchange(mut stream: &TcpStream, request: &[u8]) -> io::Result<u64> {
    stream.write_all(request)?;
    let mut size = [0; frame::SIZE_LENGTH];
    stream.read_exact(&mut size)?;
    io::copy(&mut stream.take(u64::from(u32::from_be_bytes(size))), &mut io::sink())
}
