// SPDX-License-Identifier: Apache-2.0
//! Keeps the last keys of a provider in a file, for a broker that restarts while the provider is unreachable.
//!
//! The file is only a cache. If it is missing, damaged, old or from another provider, logins wait for the provider.
use std::path::Path;

use odradek_disk::{Disk, DiskError, read_small_file, write_file_durably};
use odradek_model::Timestamp;
use serde_json::{Value, json};

use super::{MAX_BYTES, ProviderKeys};

/// An older copy of the volume must not bring back a key that the provider has withdrawn long ago. No token of a ServiceAccount is
/// valid for this long, so older keys would be of no use.
const MAX_AGE_MS: i64 = 3 * 24 * 3_600_000;
/// Keys that have not changed are stored again after this time, which keeps them well below their maximum age.
pub(super) const REWRITE_AFTER_MS: i64 = 12 * 3_600_000;

/// `source` identifies the provider.
pub(super) fn write(
    disk: &dyn Disk,
    path: &Path,
    source: &str,
    keys: &ProviderKeys,
    now_ms: Timestamp,
) -> Result<(), DiskError> {
    let stored = json!({"source": source, "fetchedMs": now_ms, "issuer": keys.issuer, "keySet": keys.key_set});
    write_file_durably(disk, path, stored.to_string().as_bytes())
}

pub(super) fn read(disk: &dyn Disk, path: &Path, source: &str, now_ms: Timestamp) -> Option<ProviderKeys> {
    // Escaping can double the size of the keys.
    let stored: Value = serde_json::from_slice(&read_small_file(disk, path, 3 * MAX_BYTES).ok()??).ok()?;
    let is_current =
        stored["source"] == source && now_ms.abs_diff(stored["fetchedMs"].as_i64()?) <= MAX_AGE_MS.unsigned_abs();
    let (issuer, key_set) = (stored["issuer"].as_str().map(str::to_owned), stored["keySet"].as_str()?.to_owned());
    is_current.then_some(ProviderKeys { issuer, key_set })
}
