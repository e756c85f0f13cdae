// SPDX-License-Identifier: Apache-2.0
//! Measures the floor of the brokers' processor time: what it takes to receive the same bytes over TCP, to checksum
//! them as brokers do it, and to write them to a file. Must not depend on Kafka.

use crate::machine::pin_this_thread;
use anyhow::{Context, Result, anyhow};
use crc_fast::CrcAlgorithm;
use odradek_harness::ProcessUsage;
use std::fs::File;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;

/// The size of a full batch of the producers (`batch.size`).
const BATCH_BYTES: usize = 65_536;

/// The processor time of one receiver for each of `files`, in seconds for all together. Each receives `bytes` bytes, at
/// the same time as the others, and on `processors` if there are any. Removes the files.
///
/// # Errors
/// A file cannot be written.
pub(crate) fn cpu_seconds(files: &[PathBuf], bytes: u64, processors: Option<&Range<usize>>) -> Result<f64> {
    std::thread::scope(|scope| {
        let receivers: Vec<_> =
            files.iter().map(|file| scope.spawn(move || receive(file, bytes, processors))).collect();
        receivers.into_iter().map(|receiver| receiver.join().map_err(|_| anyhow!("a receiver panicked"))?).sum()
    })
}

fn receive(file: &Path, bytes: u64, processors: Option<&Range<usize>>) -> Result<f64> {
    let mut written = File::create(file).with_context(|| format!("creating {}", file.display()))?;
    let batches = bytes.div_ceil(BATCH_BYTES as u64);
    let (mut stream, sender) = loopback_sender(batches, BATCH_BYTES)?;
    if let Some(processors) = processors {
        pin_this_thread(processors)?;
    }
    let mut batch = vec![0; BATCH_BYTES];
    let before = ProcessUsage::of_this_thread()?.cpu_seconds;
    for _ in 0..batches {
        stream.read_exact(&mut batch)?;
        std::hint::black_box(crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, &batch));
        written.write_all(&batch)?;
    }
    let seconds = ProcessUsage::of_this_thread()?.cpu_seconds - before;
    sender.join().map_err(|_| anyhow!("the sender panicked"))??;
    std::fs::remove_file(file)?;
    Ok(seconds)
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

    #[test]
    fn each_receiver_costs_processor_time_and_leaves_no_file() {
        let file = |number: u32| std::env::temp_dir().join(format!("odradek-floor-{}-{number}", std::process::id()));
        let files = [file(1), file(2)];
        // At least 20 ms, two clock ticks.
        let seconds = cpu_seconds(&files, 100_000_000, None).unwrap();
        assert!(seconds > 0.0, "{seconds}");
        assert!(files.iter().all(|file| !file.exists()));
    }
}
