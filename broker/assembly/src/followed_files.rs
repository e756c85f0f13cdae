// SPDX-License-Identifier: Apache-2.0
//! Reloads small files whenever they change while the broker runs: certificates, keys, the cluster secret and log
//! levels.
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use odradek_disk::Disk;

use crate::config::ConfigError;

/// The content of a file of at most `max_bytes`.
///
/// # Errors
/// Returns the reason as text if the file is missing, unreadable or too large.
pub(crate) fn read(path: &Path, max_bytes: usize, disk: &dyn Disk) -> Result<Vec<u8>, String> {
    let bytes = odradek_disk::read_small_file(disk, path, max_bytes).map_err(|error| error.to_string())?;
    bytes.ok_or_else(|| "no such file".to_owned())
}

/// Reads files in an interval, and uses them after each change. Files that are invalid, or being written, leave the
/// present ones in use. Never returns.
pub(crate) async fn follow<T: PartialEq + Send + 'static>(
    what: &str,
    interval: Duration,
    disk: &Arc<dyn Disk>,
    read: impl Fn(&dyn Disk) -> Result<T, ConfigError> + Clone + Send + 'static,
    replace: impl Fn(&T) -> Result<(), String>,
) {
    let mut last = None;
    loop {
        let (disk, read) = (Arc::clone(disk), read.clone());
        let present = tokio::task::spawn_blocking(move || read(disk.as_ref()).map_err(|error| error.to_string()));
        let present = present.await.unwrap_or_else(|error| Err(error.to_string()));
        if last.as_ref() != Some(&present) {
            match present.as_ref().map_err(Clone::clone).and_then(&replace) {
                // The first files are those of the start.
                Ok(()) if last.is_none() => {}
                Ok(()) => tracing::info!(what, "files replaced; using the new ones"),
                Err(error) => tracing::warn!(what, %error, "cannot use the new files; keeping the present ones"),
            }
            last = Some(present);
        }
        tokio::time::sleep(interval).await;
    }
}
