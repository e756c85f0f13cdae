// SPDX-License-Identifier: Apache-2.0
//! Tests the store periodically, so that a wrong credential shows before records depend on it.
//!
//! Each probe contains its time, by which a new cluster with the same name sees that this one is still running. Once the cluster has
//! snapshots, the probes also contain its name, so that missing snapshots are not taken for a cluster that never had a backup.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_model::{BrokerId, Timestamp};
use odradek_tiering::keys::{PROBE_PREFIX, probe_key};

use crate::bucket::{Bucket, RemoteError};
use crate::context::Context;
use crate::job_queue::BackOff;
use crate::parallel::in_parallel;

/// The beginning of the content. Only this part is compared, because a PUT may take effect after a later one.
const TEXT: &str = "A broker writes this object to test its access to the bucket.\n";
/// The text, a line with the time, and a line with a name of up to 255 bytes.
const MAX_CONTENT_BYTES: u64 = 512;
/// Removed brokers leave their probes. This is ten times the number of brokers that a cluster can have at once.
const MAX_PROBES: usize = 10_000;

/// The error is quoted in a condition of the Cluster resource, which people read.
const MAX_ERROR_CHARS: usize = 500;

/// What a probe says about its cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Probe {
    pub(crate) time_ms: Timestamp,
    /// The name of the cluster, if it had one, and had finished its restore and begun its snapshots.
    pub(crate) backup_of: Option<String>,
}

/// Probes the store until the future is dropped.
pub(crate) async fn run(context: Arc<Context>, probes_when_unused: bool, cluster_name: Option<String>) {
    if !probes_when_unused {
        context.wait_until_used().await;
    }
    let (interval, back_off) = (context.settings.time("remote.log.probe.interval.ms"), BackOff::new(&context.settings));
    let mut retry_wait = Duration::ZERO;
    loop {
        let image = context.replicas.metadata.image();
        let backup_of = cluster_name.clone().filter(|_| image.bucket().highest_number() > 0 && !image.is_restoring());
        drop(image);
        let content = Probe { time_ms: context.replicas.clock.now_ms(), backup_of };
        let result = probe(&context.bucket, context.replicas.id, content).await;
        let result = result.map_err(|error| error.to_string().chars().take(MAX_ERROR_CHARS).collect::<String>());
        match (&result, retry_wait.is_zero()) {
            (Err(error), true) => {
                tracing::warn!(%error, "the object store fails; uploads and remote reads wait for it");
            }
            (Ok(()), false) => tracing::info!("the object store works again"),
            _ => {}
        }
        retry_wait = if result.is_ok() { Duration::ZERO } else { back_off.after(retry_wait) };
        let pause = if result.is_ok() { interval } else { retry_wait.min(interval) };
        context.report.lock().probe = Some(result);
        tokio::time::sleep(pause).await;
    }
}

pub(crate) async fn probe(
    bucket: &Bucket,
    broker: BrokerId,
    Probe { time_ms, backup_of }: Probe,
) -> Result<(), RemoteError> {
    let key = probe_key(broker);
    bucket.put(&key, Bytes::from(format!("{TEXT}{time_ms}\n{}\n", backup_of.unwrap_or_default()))).await?;
    if bucket.get(&key, 0..TEXT.len() as u64).await? != TEXT {
        return Err(RemoteError::Damaged {
            key,
            reason: "the store returned other bytes than were written".to_owned(),
        });
    }
    bucket.list(key.trim_end_matches(|last: char| last != '/'), None).await?;
    Ok(())
}

/// The probes of a cluster's brokers.
pub(crate) async fn read_all(bucket: &Bucket) -> Result<Vec<Probe>, RemoteError> {
    let mut listed = bucket.with_retries(|| bucket.list(PROBE_PREFIX, None)).await?;
    while let Some(last) = listed.last().filter(|_| listed.len() < MAX_PROBES) {
        let page = bucket.with_retries(|| bucket.list(PROBE_PREFIX, Some(&last.key))).await?;
        if page.is_empty() {
            break;
        }
        listed.extend(page);
    }
    // The size of a probe can change after the listing. A shorter read then lacks the name or its line feed.
    listed.retain(|object| (1..=MAX_CONTENT_BYTES).contains(&object.size));
    let listed = &listed;
    let read = |index: usize| bucket.with_retries(move || bucket.get(&listed[index].key, 0..listed[index].size));
    Ok(in_parallel(listed.len(), read).await?.iter().filter_map(|content| parse(content)).collect())
}

fn parse(content: &[u8]) -> Option<Probe> {
    let (time, name) = str::from_utf8(content).ok()?.strip_prefix(TEXT)?.split_once('\n')?;
    let backup_of = name.strip_suffix('\n').filter(|name| !name.is_empty()).map(str::to_owned);
    Some(Probe { time_ms: time.parse().ok()?, backup_of })
}
