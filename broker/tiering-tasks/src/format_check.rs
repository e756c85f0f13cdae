// SPDX-License-Identifier: Apache-2.0
//! Keeps a cluster out of a store that holds data in another format (docs/protocol/tiered-storage.md, "The format version").
//!
//! Without this check, a cluster would mix its objects with objects that it cannot read, would report these as damaged,
//! and might delete them. Only data with a correct checksum counts as evidence, so damage never leads to a refusal.
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::Image;
use odradek_model::{BrokerId, ClusterId, FORMAT_VERSION, MonotonicTime, check_format};
use odradek_objects::StoreUrl;
use odradek_platform::clock::Clock;
use odradek_platform::threads::on_blocking_thread;
use odradek_tiering::bucket_manager::{
    SNAPSHOT_HEADER_BYTES, decode_snapshot_header, max_snapshot_bytes, snapshot_format,
};
use odradek_tiering::keys::{PROBE_PREFIX, ParsedKey, SNAPSHOT_PREFIX, parse_key};
use odradek_tiering::{FooterHeader, TRAILER_BYTES};
use parking_lot::Mutex;

use crate::backups::{Backups, MAX_PREFIXES};
use crate::bucket::{Bucket, ListedKey, Precondition, RemoteError};
use crate::parallel::in_parallel;

/// The number of snapshots, and of objects, that are examined. The first intact one decides.
const MAX_SAMPLES: usize = 5;
/// How long a refusal is remembered. Callers retry much sooner, and each check may read a whole snapshot.
const REFUSAL_EXPIRY_MS: i64 = 60_000;
/// The largest snapshot of another cluster that is read whole. Others control these objects, and 32 are read at a time.
const MAX_NEIGHBOUR_BYTES: u64 = 256 << 10;
/// How long the other clusters in the store may delay a new cluster's first upload.
const NEIGHBOURS_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
enum Verdict {
    Unknown,
    Accepted,
    Refused { message: String, at: MonotonicTime },
}

/// The check that precedes a broker's first listing, upload or deletion.
#[derive(Debug)]
pub(crate) struct FormatCheck {
    backups: Backups,
    url: StoreUrl,
    cluster: ClusterId,
    clock: Arc<dyn Clock>,
    verdict: Mutex<Verdict>,
}

impl FormatCheck {
    pub(crate) fn new(backups: Backups, url: StoreUrl, cluster: ClusterId, clock: Arc<dyn Clock>) -> Self {
        Self { backups, url, cluster, clock, verdict: Mutex::new(Verdict::Unknown) }
    }

    fn known_outcome(&self) -> Option<Result<(), RemoteError>> {
        match &*self.verdict.lock() {
            Verdict::Accepted => Some(Ok(())),
            Verdict::Refused { message, at } if self.clock.monotonic().millis_since(*at) < REFUSAL_EXPIRY_MS => {
                Some(Err(RemoteError::Unavailable(message.clone())))
            }
            Verdict::Unknown | Verdict::Refused { .. } => None,
        }
    }
}

impl Precondition for FormatCheck {
    /// Fails until the store is known to hold no other format. Concurrent callers do not wait for each other, so that a
    /// store that hangs costs each of them only its own timeouts.
    fn check(&self) -> Pin<Box<dyn Future<Output = Result<(), RemoteError>> + Send + '_>> {
        Box::pin(async move {
            if let Some(known) = self.known_outcome() {
                return known;
            }
            let bucket = self.backups.reader(&self.cluster).bucket;
            let format = own_format(&bucket).await?;
            let refusal = if let Some(format) = format {
                describe_refusal(&self.url, &self.cluster, format)
            } else if bucket.list(PROBE_PREFIX, None).await?.is_empty() {
                find_other_format(&self.backups, &self.url).await
            } else {
                // A broker of this cluster has passed the check before. Neighbours that came later must not stop it.
                None
            };
            let at = self.clock.monotonic();
            *self.verdict.lock() =
                refusal.clone().map_or(Verdict::Accepted, |message| Verdict::Refused { message, at });
            refusal.map_or(Ok(()), |message| Err(RemoteError::Unavailable(message)))
        })
    }
}

/// Explains why a new cluster must not use the store at `url`, if any cluster there has snapshots in another format.
///
/// Failed requests are ignored, since credentials may be limited to a cluster's own prefix. So are large snapshots and a
/// slow store. That endangers no data, because a cluster writes only below its own prefix.
pub async fn find_other_format(backups: &Backups, url: &StoreUrl) -> Option<String> {
    tokio::time::timeout(NEIGHBOURS_TIMEOUT, examine_clusters(backups, url)).await.ok()?
}

async fn examine_clusters(backups: &Backups, url: &StoreUrl) -> Option<String> {
    let prefixes = backups.root().list_prefixes(MAX_PREFIXES).await.ok()??;
    let refusals = in_parallel(prefixes.len(), |index| examine_cluster(backups, url, &prefixes[index])).await.ok()?;
    refusals.into_iter().flatten().next()
}

async fn examine_cluster(
    backups: &Backups,
    url: &StoreUrl,
    prefix: &str,
) -> Result<Option<String>, std::convert::Infallible> {
    let Ok(cluster) = ClusterId::new(prefix.trim_end_matches('/')) else { return Ok(None) };
    let bucket = backups.reader(&cluster).bucket;
    let format = stored_format(&bucket, &[SNAPSHOT_PREFIX], MAX_NEIGHBOUR_BYTES).await.ok().flatten();
    Ok(format.and_then(|format| describe_refusal(url, &cluster, format)))
}

fn describe_refusal(url: &StoreUrl, cluster: &ClusterId, format: u32) -> Option<String> {
    let other = check_format(format.into()).err()?;
    Some(format!("cannot use the bucket {url} with the data of cluster {cluster}: {other}"))
}

/// The format below a cluster's prefix; `None` if nothing there is intact. The first objects may precede the first snapshot.
async fn own_format(bucket: &Bucket) -> Result<Option<u32>, RemoteError> {
    stored_format(bucket, &[SNAPSHOT_PREFIX, ""], max_snapshot_bytes(&Image::empty(), BrokerId(0))).await
}

/// The format of the first intact sample below these prefixes. The store may deny single objects permanently, for example after
/// it has archived them, so a failed read is an error only if no other sample decides.
async fn stored_format(bucket: &Bucket, prefixes: &[&str], max_bytes: u64) -> Result<Option<u32>, RemoteError> {
    let mut failure = None;
    for prefix in prefixes {
        for sample in samples(bucket, prefix).await? {
            match format_of_sample(bucket, sample, max_bytes).await {
                Ok(Some(format)) => return Ok(Some(format)),
                Ok(None) | Err(RemoteError::Missing { .. } | RemoteError::Damaged { .. }) => {}
                Err(error @ RemoteError::Unavailable(_)) => failure = Some(error),
            }
        }
    }
    failure.map_or(Ok(None), Err)
}

/// Returns `None` if the sample is damaged, or is a snapshot of more than `max_bytes` without a header in this format.
async fn format_of_sample(bucket: &Bucket, sample: ListedKey, max_bytes: u64) -> Result<Option<u32>, RemoteError> {
    let ListedKey { key, size } = sample;
    if !key.starts_with(SNAPSHOT_PREFIX) {
        let trailer = bucket.get(&key, size.saturating_sub(TRAILER_BYTES as u64)..size).await?;
        return Ok(FooterHeader::format_of(&trailer));
    }
    let header = bucket.get(&key, 0..size.min(SNAPSHOT_HEADER_BYTES as u64)).await?;
    if decode_snapshot_header(&header).is_ok() {
        return Ok(Some(FORMAT_VERSION));
    }
    // Only the checksum of the whole snapshot tells another format from a damaged header.
    if size > max_bytes {
        return Ok(None);
    }
    let bytes = bucket.get(&key, 0..size).await?;
    Ok(on_blocking_thread(move || snapshot_format(&bytes)).await)
}

/// The last snapshots or objects on the first page of a listing.
async fn samples(bucket: &Bucket, prefix: &str) -> Result<Vec<ListedKey>, RemoteError> {
    let page = bucket.list(prefix, None).await?;
    let is_wanted = |listed: &ListedKey| match parse_key(&listed.key) {
        ParsedKey::Object(..) | ParsedKey::Substitute(..) => true,
        ParsedKey::Snapshot(_) => prefix == SNAPSHOT_PREFIX,
        ParsedKey::Probe | ParsedKey::Unknown => false,
    };
    Ok(page.into_iter().rev().filter(is_wanted).take(MAX_SAMPLES).collect())
}
