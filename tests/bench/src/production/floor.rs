// SPDX-License-Identifier: Apache-2.0
//! The floor of the production workload: a thread for each replica of a topic, and one for the lagging reader. It decrypts,
//! checksums, decompresses, forwards, writes, reads and encrypts. It has no login, ACLs, producer state or groups.

use super::clients::{self, GROUPS, PARTITIONS, Reader, Round, TopicClients, Writer};
use crate::machine::{join, thread_cpu_seconds};
use crate::raw::batch::{Batch, Codec, Decompressor, verify_checksum};
use crate::raw::connection::{Connection, Tls};
use crate::raw::fetch::{FetchResponse, FloorLog};
use crate::raw::messages::serve_produce;
use crate::raw::sockets::Poller;
use anyhow::{Context, Result, ensure};
use odradek_harness::TestFolder;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::time::Duration;

/// Creates `folder` with a log of `count` batches for each partition.
pub(super) fn create_logs(folder: &Path, batch: &Batch, count: usize) -> Result<Vec<FloorLog>> {
    std::fs::create_dir(folder)?;
    (0..PARTITIONS).map(|partition| FloorLog::create(&folder.join(partition.to_string()), batch, count)).collect()
}

/// Runs one round. `history` contains the lagging reader's logs and its TLS. Also returns the replicas' processor time in seconds.
pub(super) fn run(
    topics: &[String],
    tls: &Tls,
    history: Option<(&[FloorLog], Option<&Tls>)>,
    batch: &Batch,
    duration: Duration,
) -> Result<(Round, f64)> {
    let folder = TestFolder::create()?;
    std::thread::scope(|scope| {
        let (mut all_clients, mut threads) = (Vec::new(), Vec::new());
        for topic in topics {
            let logs = |id: usize| create_logs(&folder.path().join(format!("{topic}-{id}")), batch, 0);
            let (mut clients, mut accepted, mut followers) = (TopicClients::default(), Vec::new(), Vec::new());
            for index in 0..PARTITIONS + GROUPS as i32 {
                let (client, server) = connect_pair(Some(tls))?;
                accepted.push(server);
                if index < PARTITIONS {
                    clients.writers.push(Writer::new(client, index.into(), topic, index, batch));
                } else {
                    clients.readers.push(Reader::new(client, topic));
                }
            }
            for id in 1..3 {
                let ((client, server), logs) = (connect_pair(Some(tls))?, logs(id)?);
                followers.push(client);
                threads.push(scope.spawn(move || follow(server, logs)));
            }
            let logs = logs(0)?;
            threads.push(scope.spawn(move || lead(accepted, followers, logs)));
            all_clients.push(clients);
        }
        let mut lagging = None;
        if let Some((logs, tls)) = history {
            let (client, server) = connect_pair(tls)?;
            threads.push(scope.spawn(move || serve_history(server, logs)));
            lagging = Some(Reader::new(client, "history"));
        }
        let round = clients::run(&mut all_clients, lagging, batch, duration, clients::INTERVAL);
        // Each thread ends when one of its connections is closed.
        drop(all_clients);
        let seconds = threads.into_iter().map(join).sum::<Result<f64>>()?;
        Ok((round?, seconds))
    })
}

/// Returns the client's end, then the server's.
fn connect_pair(tls: Option<&Tls>) -> Result<(Connection, Connection)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    std::thread::scope(|scope| {
        let server = scope.spawn(|| Connection::accept(listener.accept()?.0, tls));
        Ok((Connection::connect(listener.local_addr()?, tls)?, join(server)?))
    })
}

/// The first clients are the producers, and the others are consumers.
fn lead(mut clients: Vec<Connection>, mut followers: Vec<Connection>, mut logs: Vec<FloorLog>) -> Result<f64> {
    let (mut poller, mut decompressor) = (Poller::new(clients.iter())?, Decompressor::new()?);
    // The last request of each client. A consumer's request is cleared when it is answered.
    let mut requests = vec![Vec::new(); clients.len()];
    let (mut acknowledgement, mut frame) = (Vec::new(), Vec::new());
    loop {
        for index in poller.wait()? {
            let request = &mut requests[index];
            if !clients[index].receive(request)? {
                return thread_cpu_seconds();
            }
            if index < PARTITIONS as usize {
                followers.iter_mut().try_for_each(|follower| follower.send(request))?;
                let response = append(request, &mut logs, Some(&mut decompressor))?;
                for follower in &mut followers {
                    ensure!(follower.receive(&mut acknowledgement)?, "a follower closed its connection");
                }
                clients[index].send(&response)?;
            }
        }
        let consumers = clients.iter_mut().zip(&mut requests).skip(PARTITIONS as usize);
        for (consumer, request) in consumers.filter(|(_, request)| !request.is_empty()) {
            let response = FetchResponse::new(request, &logs)?;
            if !response.is_empty() {
                response.read_into(&mut frame)?;
                consumer.send(&frame)?;
                request.clear();
            }
        }
    }
}

fn follow(mut leader: Connection, mut logs: Vec<FloorLog>) -> Result<f64> {
    let mut request = Vec::new();
    while leader.receive(&mut request)? {
        leader.send(&append(&mut request, &mut logs, None)?)?;
    }
    thread_cpu_seconds()
}

/// Checks and writes the only batch of a Produce request, and returns the response.
fn append(request: &mut [u8], logs: &mut [FloorLog], mut decompressor: Option<&mut Decompressor>) -> Result<Vec<u8>> {
    let mut found = None;
    let response = serve_produce(request, |partition, batch| {
        verify_checksum(batch)?;
        if let Some(decompressor) = &mut decompressor {
            std::hint::black_box(decompressor.decompress(batch, Codec::Lz4)?);
        }
        found = Some((partition, request.len() - batch.len()));
        Ok(logs.get(partition).context("no such partition")?.end())
    })?;
    let (partition, start) = found.context("a request without a batch")?;
    logs[partition].append(&mut request[start..])?;
    Ok(response)
}

fn serve_history(mut reader: Connection, logs: &[FloorLog]) -> Result<f64> {
    let (mut request, mut frame) = (Vec::new(), Vec::new());
    while reader.receive(&mut request)? {
        FetchResponse::new(&request, logs)?.read_into(&mut frame)?;
        reader.send(&frame)?;
    }
    thread_cpu_seconds()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_group_reads_each_acknowledged_batch() {
        let batch = Batch::new(62, 1_024, Codec::Lz4).unwrap();
        let (round, _) = run(&["t".to_owned()], &Tls::new().unwrap(), None, &batch, clients::INTERVAL * 2).unwrap();
        assert_eq!((round.acknowledged.len(), round.delivered.len()), (8, 24));
    }
}
