// SPDX-License-Identifier: Apache-2.0
//! Removes the folders of many partitions. On a volume with the mount option `discard`, each removal can wait for the disk,
//! so that one thread needs many minutes for 100,000 partitions.

use anyhow::{Result, anyhow};
use odradek_harness::BrokerProcesses;
use std::path::Path;

/// Nine times as fast as one thread on such a volume; more threads gained nothing.
const THREADS: usize = 16;

/// Kills the brokers. Their data stays.
pub(crate) fn kill_all(brokers: &mut BrokerProcesses) -> Result<()> {
    brokers.running().into_iter().try_for_each(|id| brokers.kill(id))
}

/// Kills the brokers and removes their data.
pub(crate) fn remove_cluster(mut brokers: BrokerProcesses) -> Result<()> {
    kill_all(&mut brokers)?;
    brokers.ids().into_iter().try_for_each(|id| remove_subfolders(&brokers.data_dir(id)))
}

pub(crate) fn remove_subfolders(parent: &Path) -> Result<()> {
    let mut folders = std::fs::read_dir(parent)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    folders.retain(|path| path.is_dir());
    std::thread::scope(|scope| {
        let shares = folders.chunks(folders.len() / THREADS + 1);
        let threads: Vec<_> =
            shares.map(|share| scope.spawn(|| share.iter().try_for_each(std::fs::remove_dir_all))).collect();
        threads.into_iter().try_for_each(|thread| Ok(thread.join().map_err(|_| anyhow!("a removal panicked"))??))
    })
}
