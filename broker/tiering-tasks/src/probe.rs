// SPDX-License-Identifier: Apache-2.0
//! Tests the store periodically, so that a wrong credential shows before records depend on it.
//!
//! Each probe contains its time, by which a new cluster with the same name sees that this one is still running.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_model::{BrokerId, Timestamp};
use odradek_tiering::keys::{PROBE_PREFIX, probe_key};

use crate::backups::parallel::in_parallel;
use crate::bucket::{Bucket, RemoteError};
use crate::context::Context;
use crate::job_queue::BackOff;

/// The beginning of the content. Only this part is compared, because a PUT may take effect after a later one.
const TEXT: &str = "A broker writes this object to test its access to the bucket.\n";
/// The time follows with 20 digits and a line feed.
const CONTENT_BYTES: u64 = TEXT.len() as u64 + 21;
/// Removed brokers leave their probes. This is ten times the number of brokers that a cluster can have at once.
const MAX_PROBES: usize = 10_000;

/// The error is quoted in a condition of the Cluster resource, which people read.
const MAX_ERROR_CHARS: usize = 500;

/// Probes the store until the future is dropped.
pub(crate) async fn run(context: Arc<Context>, probes_when_unused: bool) {
    if !probes_when_unused {
        context.wait_until_used().await;
    }
    let (interval, back_off) = (context.settings.time("remote.log.probe.interval.ms"), BackOff::new(&context.settings));
    let mut retry_wait = Duration::ZERO;
    loop {
        let result = probe(&context.bucket, context.replicas.id, context.replicas.clock.now_ms()).await;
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

pub(crate) async fn probe(bucket: &Bucket, broker: BrokerId, now_ms: Timestamp) -> Result<(), RemoteError> {
    let key = probe_key(broker);
    bucket.put(&key, Bytes::from(format!("{TEXT}{now_ms:020}\n"))).await?;
    if bucket.get(&key, 0..TEXT.len() as u64).await? != TEXT {
        return Err(RemoteError::Damaged {
            key,
            reason: "the store returned other bytes than were written".to_owned(),
        });
    }
    bucket.list(key.trim_end_matches(|last: char| last != '/'), None).await?;
    Ok(())
}

/// The times in the probes of a cluster's brokers.
pub(crate) async fn read_times(bucket: &Bucket) -> Result<Vec<Timestamp>, RemoteError> {
    let mut listed = bucket.with_retries(|| bucket.list(PROBE_PREFIX, None)).await?;
    while let Some(last) = listed.last().filter(|_| listed.len() < MAX_PROBES) {
        let page = bucket.with_retries(|| bucket.list(PROBE_PREFIX, Some(&last.key))).await?;
        if page.is_empty() {
            break;
        }
        listed.extend(page);
    }
    listed.retain(|object| object.size == CONTENT_BYTES);
    let listed = &listed;
    let read = |index: usize| bucket.with_retries(move || bucket.get(&listed[index].key, 0..CONTENT_BYTES));
    let time = |content: Bytes| str::from_utf8(content.strip_prefix(TEXT.as_bytes())?).ok()?.trim().parse().ok();
    Ok(in_parallel(listed.len(), read).await?.into_iter().filter_map(time).collect())
}
