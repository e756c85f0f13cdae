// SPDX-License-Identifier: Apache-2.0
//! Chooses the adapters and the threads for a broker's object store, and for the backup from which it restores. Sends no
//! request, so a failing store delays no start.
use std::sync::Arc;

use odradek_objects::{DirectoryStore, ObjectStore};
use odradek_tiering_tasks::TieringOptions;
use odradek_tiering_tasks::backups::{Backups, RestoreSource};
use tokio::runtime::Handle;

use super::process::Process;
use crate::config::{BrokerSettings, ConfigError, RestoreFrom, StoreConfig, StoreUrl, TieredStorage};
use crate::error::StartError;
use crate::system::SystemClock;

/// Gives read access to the backups in a store, without a broker.
///
/// # Errors
/// Fails if the store's settings are invalid, or if this program was built without the client for its URL.
pub fn open_backups(config: &StoreConfig) -> Result<Backups, StartError> {
    Ok(Backups::new(open_store(config)?, &BrokerSettings::default(), Arc::new(SystemClock)))
}

/// Creates the adapter that a broker would use for a store.
///
/// # Errors
/// Fails if the store's settings are invalid, or if this program was built without the client for its URL.
pub fn open_store(config: &StoreConfig) -> Result<Arc<dyn ObjectStore>, StartError> {
    Ok(open(&TieredStorage::Configured(config.clone()), "store")?)
}

/// The options of tiered storage, or `None` if the broker has no store.
pub(super) fn options(process: &Process) -> Result<Option<TieringOptions>, StartError> {
    let Some(own) = &process.config.tiered_storage else { return Ok(None) };
    let store = open(own, "tieredStorage")?;
    let restore = process.config.restore_from.as_ref().map(|restore| restore_source(own, restore)).transpose()?;
    let is_cloud = matches!(own, TieredStorage::Configured(StoreConfig { url: StoreUrl::Bucket(_), .. }));
    // Wrong credentials should show before a topic depends on them. A store without any stays idle until it is used.
    // A new cluster with the same name looks for the probes, to see whether this one is still running.
    let probes_when_unused = is_cloud
        || process.config.cluster_name.is_some()
        || matches!(own, TieredStorage::Configured(config) if config.credentials_directory.is_some());
    let runtime = if is_cloud { start_cloud_threads(process)? } else { process.runtime.clone() };
    let url = match own {
        TieredStorage::Configured(config) => Some(config.url.clone()),
        TieredStorage::Injected(_) => None,
    };
    let (memory_bytes, cluster_name) = (process.memory.tiering, process.config.cluster_name.clone());
    Ok(Some(TieringOptions { store, url, memory_bytes, probes_when_unused, runtime, cluster_name, restore }))
}

fn restore_source(own: &TieredStorage, restore: &RestoreFrom) -> Result<RestoreSource, ConfigError> {
    let copy_url = match (own, &restore.store) {
        (TieredStorage::Configured(own), TieredStorage::Configured(source)) if own.can_copy_from(source) => {
            Some(source.url.clone())
        }
        // An injected store has no URL. It ignores this one, and copies its own objects.
        (TieredStorage::Injected(own), TieredStorage::Injected(source)) if Arc::ptr_eq(own, source) => {
            Some(StoreUrl::Directory("/injected".into()))
        }
        _ => None,
    };
    Ok(RestoreSource {
        store: open(&restore.store, "restoreFrom.store")?,
        copy_url,
        choice: restore.choice.clone(),
        policy: restore.policy.clone(),
        brokers: restore.brokers,
        shares_volume: matches!(own, TieredStorage::Configured(StoreConfig { url: StoreUrl::Directory(_), .. })),
    })
}

/// Creates the adapter of a store. Errors name the `key` under which it is configured.
fn open(storage: &TieredStorage, key: &str) -> Result<Arc<dyn ObjectStore>, ConfigError> {
    let config = match storage {
        TieredStorage::Injected(store) => return Ok(Arc::clone(store)),
        TieredStorage::Configured(config) => config,
    };
    config.validate().map_err(|error| ConfigError::Value { key: key.to_owned(), problem: error.to_string() })?;
    match &config.url {
        StoreUrl::Directory(path) => Ok(Arc::new(DirectoryStore::new(path))),
        #[cfg(feature = "cloud")]
        StoreUrl::Bucket(_) => Ok(Arc::new(odradek_objects_cloud::CloudStore::new(config.clone()))),
        #[cfg(not(feature = "cloud"))]
        StoreUrl::Bucket(_) => {
            let problem = format!(
                "this program was built without the client for {}; use a released program, or build one with \
                 `cargo build -p odradek --features cloud`",
                config.url
            );
            Err(ConfigError::Value { key: format!("{key}.url"), problem })
        }
    }
}

/// A cloud store gets its own threads, so that TLS and the hashing of objects delay neither clients nor replication.
fn start_cloud_threads(process: &Process) -> Result<Handle, StartError> {
    /// Ends the threads without waiting for them, which a task must not do.
    struct Threads(Option<tokio::runtime::Runtime>);

    impl Drop for Threads {
        fn drop(&mut self) {
            if let Some(runtime) = self.0.take() {
                runtime.shutdown_background();
            }
        }
    }

    // Half of the cores, but at least two threads, so that reads continue while an object is hashed.
    let workers = (process.runtime.metrics().num_workers() / 2).clamp(2, 8);
    let built = crate::threads::builder(Some(workers)).thread_name("object-store").build();
    let built =
        built.map_err(|error| StartError::Thread(format!("cannot start the threads of the object store: {error}")))?;
    let runtime = built.handle().clone();
    let (threads, stopped) = (Threads(Some(built)), process.stopped.clone());
    // A kill drops this task, and so ends the threads too.
    process.spawn("threads of the object store", async move {
        stopped.cancelled().await;
        drop(threads);
    });
    Ok(runtime)
}
