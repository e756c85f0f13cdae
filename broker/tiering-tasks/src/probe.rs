// SPDX-License-Identifier: Apache-2.0
//! Tests the store periodically, so that a wrong credential shows before records depend on it.
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_model::BrokerId;
use odradek_tiering::keys::probe_key;

use crate::bucket::{Bucket, RemoteError};
use crate::context::Context;
use crate::job_queue::BackOff;

/// The content never changes, because a PUT may take effect after a later one.
const CONTENT: &[u8] = b"A broker writes this object to test its access to the bucket.\n";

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
        let result = probe(&context.bucket, context.replicas.id).await;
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

async fn probe(bucket: &Bucket, broker: BrokerId) -> Result<(), RemoteError> {
    let key = probe_key(broker);
    bucket.put(&key, Bytes::from_static(CONTENT)).await?;
    if bucket.get(&key, 0..CONTENT.len() as u64).await? != CONTENT {
        return Err(RemoteError::Damaged {
            key,
            reason: "the store returned other bytes than were written".to_owned(),
        });
    }
    bucket.list(key.trim_end_matches(|last: char| last != '/'), None).await?;
    Ok(())
}
