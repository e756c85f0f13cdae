// SPDX-License-Identifier: Apache-2.0
//! Estimates whether the volumes have enough space for a restore, before it copies anything.
use std::collections::BTreeMap;

use odradek_model::BrokerId;
use odradek_tiering::bucket_manager::is_expired;
use odradek_tiering::keys::{ParsedKey, parse_key};
use odradek_wire::private::BackupStepRequest;

use super::{MAX_SILENT_ROUNDS, POLL_INTERVAL};
use crate::backups::walk::{PartitionChain, Target};
use crate::bucket::RemoteError;
use crate::bucket_manager::requests::Listing;
use crate::bucket_manager::{ManagerError, ManagerParts};
use crate::parallel::in_parallel;

/// A restore may take this share of the free space. The rest is for indexes, an uneven placement and the first new records.
const MAX_USED_PERCENT: u64 = 80;

/// Describes the lack of space, if there is any. `replicas` contains the wanted number of replicas for each of the chains.
pub(super) async fn find_shortage(
    parts: &ManagerParts,
    target: Target<'_>,
    chains: &[PartitionChain],
    replicas: &[usize],
) -> Result<Option<String>, ManagerError> {
    let brokers: Vec<BrokerId> = parts
        .metadata
        .image()
        .brokers()
        .filter(|broker| broker.is_active() && !broker.cordoned)
        .map(|broker| broker.id)
        .collect();
    let reports = in_parallel(brokers.len(), |index| ask_for_free_bytes(parts, brokers[index])).await?;
    let Some((free, broker)) = reports.into_iter().flatten().min() else { return Ok(None) };
    let (mut all_replicas, mut largest) = (0_u64, 0_u64);
    for (chain, replicas) in chains.iter().zip(replicas) {
        // The records of tiered partitions stay in the bucket.
        if chain.state.phase.is_backup() {
            let bytes = chain.state.remote_bytes();
            all_replicas = all_replicas.saturating_add(bytes.saturating_mul(brokers.len().min(*replicas) as u64));
            largest = largest.max(bytes);
        }
    }
    let needed = if parts.restore.as_ref().is_some_and(|source| source.shares_volume) {
        all_replicas.saturating_add(bytes_to_copy(parts, target, chains).await?)
    } else {
        all_replicas.div_ceil(brokers.len() as u64).max(largest)
    };
    let wanted = needed.saturating_mul(100).div_ceil(MAX_USED_PERCENT);
    Ok((wanted > free).then(|| {
        format!(
            "the restore needs {} MiB of free space on the volume of broker {broker}, but only {} MiB are free; \
             enlarge the volume",
            wanted.div_ceil(1 << 20),
            free >> 20
        )
    }))
}

/// Returns `None` if the broker's file system does not report its free space.
async fn ask_for_free_bytes(parts: &ManagerParts, broker: BrokerId) -> Result<Option<(u64, BrokerId)>, ManagerError> {
    let failure = |reason: String| {
        ManagerError::Other(format!("cannot check the free space: {reason}; check the log of broker {broker}"))
    };
    for _ in 0..MAX_SILENT_ROUNDS {
        let response = parts.steps.ask(broker, BackupStepRequest::DOWNLOADED, &[]).await.map_err(failure)?;
        // A broker that is still starting reports neither its epoch nor its space.
        if response.broker_epoch >= 0 {
            return Ok(u64::try_from(response.free_bytes).ok().map(|free| (free, broker)));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(failure("a broker is still starting".to_owned()))
}

/// The size of the objects that earlier attempts have not copied yet.
async fn bytes_to_copy(
    parts: &ManagerParts,
    target: Target<'_>,
    chains: &[PartitionChain],
) -> Result<u64, RemoteError> {
    let states: BTreeMap<_, _> = chains.iter().map(|chain| (target.key(chain.key), &*chain.state)).collect();
    let mut bytes = chains.iter().map(|chain| chain.state.remote_bytes()).fold(0, u64::saturating_add);
    let mut listing = Listing::new(parts, "");
    while let Some(page) = listing.next_page().await? {
        for listed in page {
            if let ParsedKey::Object(key, name) = parse_key(&listed.key)
                && states.get(&key).is_some_and(|state| !is_expired(state, &name))
            {
                bytes = bytes.saturating_sub(listed.size);
            }
        }
    }
    Ok(bytes)
}
