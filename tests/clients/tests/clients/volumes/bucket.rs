// SPDX-License-Identifier: Apache-2.0
//! Follows the uploads of a cluster with tiered topics, and lists the objects that the sweep can damage.

use super::client::Client;
use super::cluster::{Cluster, OBJECT_BYTES};
use super::files::{BUCKET, list_tree, position_name};
use super::ledger::{CONSUMED_TOPIC, LOCAL_BYTES, Ledger};
use super::wire::valid_batches;
use anyhow::{Context, Result, ensure};
use odradek_client_tests::tiered::{Object, check_only_in_bucket, live_objects, local_segments};
use odradek_harness::{TIMEOUT, eventually};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The timestamp with which ListOffsets asks for the last offset in the bucket (KIP-1005).
const LATEST_TIERED: i64 = -5;

fn tiered_end(client: &mut Client, topic: &str) -> Result<i64> {
    let (error, last) = client.list_offset(topic, LATEST_TIERED)?;
    ensure!(error == 0, "ListOffsets: error code {error}");
    Ok(last + 1)
}

/// The base offset and the content of each local segment of a topic, oldest first.
fn read_segments(data: &Path, topic: &str) -> Result<Vec<(i64, Vec<u8>)>> {
    local_segments(data, topic, 0)?.into_iter().map(|(base, path)| Ok((base, std::fs::read(path)?))).collect()
}

/// Waits until no upload and no deletion of a local segment is due. Afterwards only new records change the files.
pub(super) fn wait_for_uploads(cluster: &Cluster, ledger: &Ledger, timeout: Duration) -> Result<()> {
    let mut client = cluster.client();
    for topic in &ledger.topics {
        eventually(timeout, || check_nothing_due(cluster, &mut client, &topic.name)).context(topic.name.clone())?;
    }
    Ok(())
}

fn check_nothing_due(cluster: &Cluster, client: &mut Client, topic: &str) -> Result<()> {
    let (leader, end) = (client.leader(topic)?, tiered_end(client, topic)?);
    for broker in client.brokers() {
        let segments = read_segments(&cluster.brokers.data_dir(broker), topic)?;
        if broker == leader {
            let (base, active) = segments.last().context("the log has no segment")?;
            let waiting = valid_batches(active).filter(|batch| batch.next_offset > end);
            let waiting_bytes: usize = waiting.map(|batch| batch.bytes.len()).sum();
            ensure!(
                *base <= end && waiting_bytes < OBJECT_BYTES,
                "broker {broker} has uploaded only up to offset {end}"
            );
        }
        let later_bytes: usize = segments.iter().skip(1).map(|(_, bytes)| bytes.len()).sum();
        ensure!(later_bytes < LOCAL_BYTES, "broker {broker} keeps a segment beyond the local retention");
    }
    Ok(())
}

/// The live objects as targets, with paths that are relative to any data directory. `plain.isr1-0/first.object` contains the
/// log start of that partition, and `last.object` is its newest object.
pub(super) fn object_targets(cluster: &Cluster, ledger: &Ledger) -> Result<BTreeMap<String, Vec<PathBuf>>> {
    check_only_in_bucket(&cluster.brokers, CONSUMED_TOPIC, 0, 1).context("the workload is too small")?;
    let (mut client, keys) = (cluster.client(), list_tree(&cluster.bucket())?);
    let mut targets: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
    for topic in &ledger.topics {
        let id = eventually(TIMEOUT, || client.topic_id(&topic.name))?;
        let end = eventually(TIMEOUT, || tiered_end(&mut client, &topic.name))?;
        let mut objects: Vec<Object> = keys.iter().filter_map(|key| Object::parse(key.to_str()?)).collect();
        objects.retain(|object| object.topic_id == id);
        let live = live_objects(&objects, topic.start, end).context(topic.name.clone())?;
        for (index, object) in live.iter().enumerate() {
            let target = format!("{}-0/{}.object", topic.name, position_name(index, live.len()));
            targets.entry(target).or_default().push(Path::new("..").join(BUCKET).join(&object.key));
        }
    }
    Ok(targets)
}

/// Fails unless the local segments of a topic contain each batch of `original`. Reads cannot show that a segment was repaired,
/// because a broker serves damaged offsets from the bucket.
pub(super) fn check_repaired(data: &Path, topic: &str, original: &[u8]) -> Result<()> {
    let segments = read_segments(data, topic)?;
    let local: Vec<&[u8]> =
        segments.iter().flat_map(|(_, bytes)| valid_batches(bytes)).map(|batch| batch.bytes).collect();
    // A repair may split the oldest segment, and the local retention may then delete its first part. This excuses no missing
    // repair, because the fixture has less than `LOCAL_BYTES` without that segment.
    let has_enough = local.iter().map(|batch| batch.len()).sum::<usize>() >= LOCAL_BYTES;
    let local_start = segments.first().filter(|_| has_enough).map_or(0, |(base, _)| *base);
    for batch in valid_batches(original).filter(|batch| batch.next_offset > local_start) {
        ensure!(
            local.contains(&batch.bytes),
            "{topic}: the batch before offset {} was not repaired",
            batch.next_offset
        );
    }
    Ok(())
}
