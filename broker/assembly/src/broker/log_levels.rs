// SPDX-License-Identifier: Apache-2.0
//! Changes the log levels while the broker runs.
//!
//! The configured levels come from two sources, and the most recent change wins. The operator's settings arrive at once,
//! but need an active controller. The file in `log.levelFile` reaches even a broker that cannot register.
//! Administrators can override the configured levels through [`Loggers`].
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use odradek_disk::Disk;
use odradek_metadata::BrokerSettingsScope;
use odradek_model::LOG_LEVEL;
use odradek_server::broker::Broker;
use odradek_server::loggers::Loggers;

use super::process::Process;
use crate::config::ConfigError;
use crate::{followed_files, logging};

/// Interval between reads of the file. The kubelet needs up to a minute to update it.
const READ_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum size of the file, as that of the operator's settings.
const MAX_FILE_BYTES: usize = 16 * 1024;

/// Creates the loggers of the broker, and ends their temporary levels until the broker has stopped.
pub(super) fn start_loggers(process: &Process) -> Arc<Loggers> {
    let loggers = Arc::new(Loggers::new(Box::new(logging::BrokerFilter::of_this_thread())));
    let (expiring, clock, stopped) = (Arc::clone(&loggers), Arc::clone(&process.clock), process.stopped.clone());
    process.spawn("expiry of log levels", async move {
        stopped.run_until_cancelled(expiring.run_expiry(&*clock)).await;
    });
    loggers
}

/// Applies `log.levelFile` and its changes, until the broker has stopped.
pub(super) fn follow_file(process: &Process) {
    let Some(path) = process.config.log.level_file.clone() else { return };
    let (disk, stopped) = (Arc::clone(&process.disk), process.stopped.clone());
    process.spawn("file with log levels", async move {
        let read = move |disk: &dyn Disk| read_levels(&path, disk);
        let replace =
            |levels: &Option<String>| logging::set_levels(levels.as_deref()).map_err(|error| error.to_string());
        stopped.run_until_cancelled(followed_files::follow("log levels", READ_INTERVAL, &disk, read, replace)).await;
    });
}

/// The filter in the file; `None` if the file is missing or empty.
fn read_levels(path: &Path, disk: &dyn Disk) -> Result<Option<String>, ConfigError> {
    let bytes = odradek_disk::read_small_file(disk, path, MAX_FILE_BYTES)
        .map_err(|error| ConfigError::Value { key: "log.levelFile".to_owned(), problem: error.to_string() })?;
    let levels = bytes.map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned());
    Ok(levels.filter(|levels| !levels.is_empty()))
}

/// Applies changes of the levels in the operator's settings, until the broker has stopped.
pub(super) fn follow_metadata(process: &Process, broker: &Broker) {
    let (metadata, stopped) = (Arc::clone(&broker.replicas.metadata), process.stopped.clone());
    let mut applied = metadata.applied();
    let follow = async move {
        let mut last = None;
        while applied.changed().await.is_ok() {
            let image = metadata.image();
            let levels = image.broker_settings(BrokerSettingsScope::Operator).and_then(|all| all.get(LOG_LEVEL));
            if levels == last.as_ref() {
                continue;
            }
            if let Err(error) = logging::set_levels(levels.map(String::as_str)) {
                tracing::warn!(%error, "invalid log levels in the operator's settings; keeping the present ones");
            }
            last = levels.cloned();
        }
    };
    process.spawn("log levels", async move {
        stopped.run_until_cancelled(follow).await;
    });
}
