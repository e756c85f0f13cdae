// SPDX-License-Identifier: Apache-2.0
//! Floors: what this machine needs for the work that no broker can avoid. For Produce it is a loop on one thread for each
//! replica, which receives, checksums, decompresses, forwards, writes and acknowledges. It reads no record and has no index.

use crate::machine::pin_this_thread;
use crate::raw::batch::{Codec, Decompressor, verify_checksum};
use crate::raw::messages::serve_produce;
use crate::raw::sockets::{Poller, Socket};
use anyhow::{Context, Result, anyhow, ensure};
use odradek_harness::ProcessUsage;
use std::fs::File;
use std::io::{IoSlice, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::ops::Range;
use std::path::Path;
use std::thread::JoinHandle;
use std::time::Instant;

/// Requests in a receive buffer: the most that a closed loop of the benchmark has in flight.
const BUFFERED_REQUESTS: usize = 32;

/// The requests that a floor serves.
#[derive(Clone, Debug)]
pub(crate) struct ProduceFloor {
    pub(crate) replicas: usize,
    pub(crate) partitions: i32,
    pub(crate) request_bytes: usize,
    /// Records of a batch.
    pub(crate) records: usize,
    pub(crate) codec: Codec,
    /// Whether each replica calls fsync before it acknowledges.
    pub(crate) flushes: bool,
    pub(crate) processors: Option<Range<usize>>,
}

impl ProduceFloor {
    /// Serves the connections, with files in `folder`, until `load` closes one. Returns the result of `load`, and the
    /// processor time of all replicas in seconds.
    pub(crate) fn serve<T>(
        &self,
        folder: &Path,
        clients: Vec<TcpStream>,
        load: impl FnOnce() -> Result<T>,
    ) -> Result<(T, f64)> {
        let (followers, inputs) = connect_pairs(self.replicas - 1)?;
        let mut replicas = vec![self.create_replica(&folder.join("0"), clients, followers, self.codec)?];
        for (id, input) in (1..).zip(inputs) {
            // Only a leader decompresses.
            replicas.push(self.create_replica(&folder.join(id.to_string()), vec![input], Vec::new(), Codec::None)?);
        }
        std::thread::scope(|scope| {
            let threads: Vec<_> = replicas.into_iter().map(|replica| scope.spawn(|| replica.run())).collect();
            let result = load();
            let seconds = threads.into_iter().map(|thread| thread.join().map_err(|_| anyhow!("a replica panicked"))?);
            let seconds = seconds.sum::<Result<f64>>()?;
            Ok((result?, seconds))
        })
    }

    fn create_replica(
        &self,
        folder: &Path,
        clients: Vec<TcpStream>,
        followers: Vec<TcpStream>,
        codec: Codec,
    ) -> Result<Replica<'_>> {
        let sockets = |streams: Vec<TcpStream>| -> Result<Vec<Socket>> {
            streams.into_iter().map(|stream| Socket::new(stream, BUFFERED_REQUESTS * self.request_bytes)).collect()
        };
        std::fs::create_dir(folder)?;
        let files = (0..self.partitions).map(|partition| File::create(folder.join(partition.to_string())));
        Ok(Replica {
            floor: self,
            clients: sockets(clients)?,
            followers: sockets(followers)?,
            files: files.collect::<Result<_, _>>()?,
            end_offsets: vec![0; self.partitions as usize],
            codec,
            decompressor: Decompressor::new()?,
        })
    }
}

/// The leader, or a follower, whose only client is the leader.
struct Replica<'a> {
    floor: &'a ProduceFloor,
    clients: Vec<Socket>,
    followers: Vec<Socket>,
    files: Vec<File>,
    end_offsets: Vec<i64>,
    codec: Codec,
    decompressor: Decompressor,
}

impl Replica<'_> {
    /// Returns its processor time in seconds.
    fn run(mut self) -> Result<f64> {
        if let Some(processors) = &self.floor.processors {
            pin_this_thread(processors)?;
        }
        // A single connection needs only a blocking read.
        let mut poller = (self.clients.len() > 1).then(|| Poller::new(self.clients.iter())).transpose()?;
        let mut readable = vec![0];
        let before = ProcessUsage::of_this_thread()?.cpu_seconds;
        loop {
            if let Some(poller) = &mut poller {
                readable.clear();
                readable.extend(poller.wait()?);
            }
            for index in &readable {
                if !self.clients[*index].receive()? {
                    return Ok(ProcessUsage::of_this_thread()?.cpu_seconds - before);
                }
            }
            self.serve_received(&readable)?;
        }
    }

    /// The requests that have arrived together share one write to each follower, file and client, and one fsync.
    fn serve_received(&mut self, readable: &[usize]) -> Result<()> {
        let (mut requests, mut batches, mut responses) = (Vec::new(), Vec::new(), Vec::new());
        for index in readable {
            for request in self.clients[*index].frames() {
                let response = serve_produce(request, |partition, batch| {
                    verify_checksum(batch)?;
                    std::hint::black_box(self.decompressor.decompress(batch, self.codec)?);
                    batches.push((partition, batch));
                    let end = self.end_offsets.get_mut(partition).context("no such partition")?;
                    Ok(std::mem::replace(end, *end + self.floor.records as i64))
                })?;
                requests.push(request);
                responses.push((*index, response));
            }
        }
        for follower in &self.followers {
            write_pieces(&follower.stream, requests.iter().copied())?;
        }
        batches.sort_by_key(|(partition, _)| *partition);
        for batches in batches.chunk_by(|left, right| left.0 == right.0) {
            let file = &self.files[batches[0].0];
            write_pieces(file, batches.iter().map(|(_, batch)| *batch))?;
            if self.floor.flushes {
                file.sync_data()?;
            }
        }
        for follower in &mut self.followers {
            let mut acknowledged = 0;
            while acknowledged < requests.len() {
                acknowledged += follower.receive_responses()?.count();
            }
        }
        for responses in responses.chunk_by(|left, right| left.0 == right.0) {
            write_pieces(&self.clients[responses[0].0].stream, responses.iter().map(|(_, bytes)| bytes.as_slice()))?;
        }
        Ok(())
    }
}

fn write_pieces<'a>(mut output: impl Write, mut pieces: impl ExactSizeIterator<Item = &'a [u8]>) -> Result<()> {
    if pieces.len() == 1 {
        return Ok(pieces.try_for_each(|piece| output.write_all(piece))?);
    }
    let mut slices: Vec<_> = pieces.map(IoSlice::new).collect();
    let mut rest = slices.as_mut_slice();
    while !rest.is_empty() {
        let written = output.write_vectored(rest)?;
        ensure!(written > 0, "a write made no progress");
        IoSlice::advance_slices(&mut rest, written);
    }
    Ok(())
}

/// Both ends of `count` connections over the loopback device: those of the clients, then those of the server.
pub(crate) fn connect_pairs(count: usize) -> Result<(Vec<TcpStream>, Vec<TcpStream>)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    (0..count).map(|_| Ok((TcpStream::connect(listener.local_addr()?)?, listener.accept()?.0))).collect()
}

/// The seconds in which one thread creates a folder and a small file for each replica, with one sync for all.
pub(crate) fn creation_seconds(parent: &Path, replicas: usize) -> Result<f64> {
    let volume = File::open(parent)?;
    rustix::fs::syncfs(&volume)?;
    let begun = Instant::now();
    for replica in 0..replicas {
        let replica = parent.join(replica.to_string());
        std::fs::create_dir(&replica)?;
        std::fs::write(replica.join("log"), [7; 100])?;
    }
    rustix::fs::syncfs(&volume)?;
    Ok(begun.elapsed().as_secs_f64())
}

/// The seconds in which one thread lists `folder` and all folders in it.
pub(crate) fn listing_seconds(folder: &Path) -> Result<f64> {
    let (begun, mut folders) = (Instant::now(), vec![folder.to_owned()]);
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder)? {
            let entry = entry?;
            folders.extend(entry.file_type()?.is_dir().then(|| entry.path()));
        }
    }
    Ok(begun.elapsed().as_secs_f64())
}

/// Starts a thread that sends `blocks` blocks over the loopback device. Returns the other end of its connection.
///
/// # Errors
/// There is no loopback device.
pub(crate) fn loopback_sender(blocks: u64, block_bytes: usize) -> Result<(TcpStream, JoinHandle<Result<()>>)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    let sender = std::thread::spawn(move || -> Result<()> {
        let mut stream = TcpStream::connect(address)?;
        let block = vec![7; block_bytes];
        for _ in 0..blocks {
            stream.write_all(&block)?;
        }
        Ok(())
    });
    let (stream, _) = listener.accept()?;
    Ok((stream, sender))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raw::batch::Batch;
    use crate::raw::messages::TIMEOUT;
    use crate::raw::producers::{self, Pace, Producer};
    use odradek_harness::TestFolder;

    /// Sends 20 requests for two partitions to three replicas, and returns the number of acknowledgements.
    fn produce(folder: &Path, batch: &Batch, codec: Codec) -> Result<usize> {
        let (clients, accepted) = connect_pairs(2)?;
        let clients = clients.into_iter().map(|stream| Producer::new(stream, "t", 0..2, batch));
        let mut clients = clients.collect::<Result<Vec<_>>>()?;
        let (request_bytes, records) = (clients[0].request_bytes(), batch.records);
        let floor = ProduceFloor {
            replicas: 3,
            partitions: 2,
            request_bytes,
            records,
            codec,
            flushes: false,
            processors: None,
        };
        let load = move || producers::run(&mut clients, Pace::InFlight(5), TIMEOUT, 20);
        Ok(floor.serve(folder, accepted, load)?.0.len())
    }

    #[test]
    fn each_replica_writes_each_acknowledged_batch() {
        let (folder, batch) = (TestFolder::create().unwrap(), Batch::new(600, 100, Codec::Lz4).unwrap());
        assert_eq!(produce(folder.path(), &batch, Codec::Lz4).unwrap(), 20);
        for file in ["0/0", "0/1", "1/0", "1/1", "2/0", "2/1"] {
            assert!(std::fs::read(folder.path().join(file)).unwrap() == batch.bytes.repeat(20), "{file}");
        }
    }

    #[test]
    fn the_floor_checksums_and_decompresses() {
        let error = |batch: &Batch, codec| produce(TestFolder::create().unwrap().path(), batch, codec).unwrap_err();
        let mut batch = Batch::new(1, 100, Codec::None).unwrap();
        assert_eq!(error(&batch, Codec::Gzip).to_string(), "invalid gzip");
        batch.bytes[100] ^= 1;
        assert_eq!(error(&batch, Codec::None).to_string(), "the batch has a wrong checksum");
    }
}
