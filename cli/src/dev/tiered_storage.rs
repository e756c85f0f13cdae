// SPDX-License-Identifier: Apache-2.0
//! Chooses the object store of `odradek dev`: the bucket that the options name, or else a local directory.
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use odradek_assembly::config::{self, BrokerSettings, StoreConfig, StoreUrl};
use odradek_assembly::{find_other_format, open_backups};
use odradek_model::TIERED_STORAGE_ENABLE;
use odradek_objects::AddressingStyle;

use super::PRIVATE_MODE;
use crate::output::UsageError;

/// Name of the default store within the data directory. It must not be beside the data directory, which may be the only
/// volume of a container. A single broker ignores it, since it is not the name of a partition.
const DIRECTORY_NAME: &str = "bucket";

/// Name of the file within the data directory that records the URL of `--tiered-storage`.
const URL_FILE: &str = "bucket.url";

/// Name of the empty file within the data directory that records that the cluster backs up all topics.
const BACKUP_FILE: &str = "bucket.backup";

/// Default settings with the default store. It shares its disk with the logs, so a full disk is no reason to move
/// segments into it, and the space of deleted objects should become free within minutes.
const DIRECTORY_DEFAULTS: [(&str, &str); 3] = [
    ("remote.log.early.deletion.percent", "100"),
    ("remote.log.delete.delay.ms", "60000"),
    ("remote.log.snapshot.interval.ms", "60000"),
];

/// How long the check of a given store's format may delay the first start. The brokers repeat the check before they use
/// the store, so giving up only postpones the message.
const FORMAT_CHECK_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
pub(super) struct TieredStorageOptions {
    /// Bucket for topics with remote.storage.enable=true: `s3://BUCKET/PREFIX`, or a URL with `gs://`, `az://` or
    /// `file://`. Credentials come from the environment. By default the directory `bucket` in the data directory.
    #[arg(id = "tiered_storage", long = "tiered-storage", value_name = "URL")]
    url: Option<StoreUrl>,
    /// Server of the bucket, such as `http://localhost:9000` for MinIO; by default the cloud's own server.
    #[arg(long = "tiered-storage-endpoint", value_name = "URL", requires = "tiered_storage")]
    endpoint: Option<String>,
    /// Region of an S3 bucket; by default `AWS_REGION`, or us-east-1.
    #[arg(long = "tiered-storage-region", value_name = "NAME", requires = "tiered_storage")]
    region: Option<String>,
    /// Where requests to an S3 server name the bucket: `path` (the default), or `virtual-hosted` for the host name.
    #[arg(long = "tiered-storage-addressing-style", value_name = "STYLE", requires = "tiered_storage")]
    addressing_style: Option<AddressingStyle>,
    /// Also back up the topics that are not tiered to the bucket, so that --restore-from brings back the whole cluster.
    #[arg(long)]
    pub(super) all_topics: bool,
    /// Tier each new topic that can be tiered, without a local retention. This is for `make check-tiered`.
    #[arg(long, hide = true)]
    pub(super) tier_new_topics: bool,
}

/// The object store that all brokers share.
#[derive(Debug, Clone)]
pub(super) enum Store {
    /// The default store, with its absolute path.
    Directory(PathBuf),
    /// The store of `--tiered-storage`, which must exist.
    Given(StoreConfig),
}

impl TieredStorageOptions {
    /// Chooses the store for the data directory `folder`. Returns `None` if `settings` switch tiered storage off.
    pub(super) fn choose(&self, folder: &Path, settings: &BrokerSettings) -> Result<Option<Store>> {
        let is_disabled = settings.configured_number(TIERED_STORAGE_ENABLE) == Some(0);
        match (&self.url, is_disabled) {
            (None, true) => Ok(None),
            (None, false) => Ok(Some(Store::Directory(std::path::absolute(folder.join(DIRECTORY_NAME))?))),
            (Some(_), true) => {
                Err(UsageError(format!("--tiered-storage cannot be used with {TIERED_STORAGE_ENABLE}=false")).into())
            }
            (Some(url), false) => {
                let given = self.given_store(url);
                given.validate().map_err(|error| UsageError(format!("--tiered-storage: {error}")))?;
                Ok(Some(Store::Given(given)))
            }
        }
    }

    /// Whether the brokers get the directory in the data directory as their store, with these values of `--set`. The demo
    /// uploads only to that store, since a user's bucket would keep its objects after the exit.
    pub(super) fn uses_default_store(&self, set: &[String]) -> bool {
        let mut settings = set.iter().filter_map(|pair| pair.split_once('='));
        let enabled = settings.rfind(|(name, _)| *name == TIERED_STORAGE_ENABLE);
        self.url.is_none() && enabled.is_none_or(|(_, value)| !value.trim().eq_ignore_ascii_case("false"))
    }

    /// Fails if the store that a new cluster would get holds data in another format. All other problems of the store are
    /// left to the brokers.
    pub(super) async fn check_format(&self) -> Result<()> {
        let Some(url) = &self.url else { return Ok(()) };
        let Ok(backups) = open_backups(&self.given_store(url)) else { return Ok(()) };
        match tokio::time::timeout(FORMAT_CHECK_TIMEOUT, Box::pin(find_other_format(&backups, url))).await {
            Ok(Some(refusal)) => bail!("--tiered-storage: {refusal}"),
            Ok(None) | Err(_) => Ok(()),
        }
    }

    fn given_store(&self, url: &StoreUrl) -> StoreConfig {
        StoreConfig {
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
            addressing_style: self.addressing_style,
            ..StoreConfig::new(url.clone())
        }
    }
}

impl Store {
    /// The store as a broker's configuration describes it.
    pub(super) fn config(&self) -> StoreConfig {
        match self {
            Self::Directory(path) => StoreConfig::new(StoreUrl::Directory(path.clone())),
            Self::Given(given) => given.clone(),
        }
    }

    /// Adds the defaults for this store to a broker's settings. Values that the user has set take precedence.
    pub(super) fn add_defaults(&self, settings: &mut BrokerSettings) -> Result<()> {
        if matches!(self, Self::Directory(_)) {
            let defaults = DIRECTORY_DEFAULTS.map(|(name, value)| (name.to_owned(), value.to_owned()));
            *settings = config::settings(defaults.into_iter().chain(settings.configured.clone()))?;
        }
        Ok(())
    }

    /// Fails if an earlier run on the data directory `folder` has used another store. The brokers could not read their older
    /// records, and would spread each partition over two stores.
    pub(super) fn check_unchanged(&self, folder: &Path) -> Result<()> {
        let (file, default) = (folder.join(URL_FILE), std::path::absolute(folder.join(DIRECTORY_NAME))?);
        let url = self.config().url;
        match unless_missing(fs::read_to_string(&file), &file)?.as_deref().map(str::trim_end) {
            Some(earlier) if earlier.parse::<StoreUrl>().as_ref() == Ok(&url) => Ok(()),
            Some(earlier) => bail!(
                "--data-dir {} keeps its older records in another store: set --tiered-storage {earlier}; if no topic uses \
                 that store, or if you have copied its objects, delete {} instead",
                folder.display(),
                file.display()
            ),
            None if url == StoreUrl::Directory(default.clone()) => Ok(()),
            // The default store stays empty until a topic uses it.
            None if unless_missing(fs::read_dir(&default), &default)?.into_iter().flatten().next().is_none() => Ok(()),
            None => bail!(
                "--data-dir {} keeps its older records in {}: omit --tiered-storage, or move the content of that directory \
                 to the new store and delete the directory",
                folder.display(),
                default.display()
            ),
        }
    }

    /// Creates the default store, or records the URL of a given one, unless an earlier run has done so. Call this only once
    /// a broker has written its identity, because a single broker formats the data directory `folder` only while that
    /// is empty.
    pub(super) fn set_up(&self, folder: &Path) -> Result<()> {
        let file = folder.join(URL_FILE);
        let (path, created) = match self {
            Self::Directory(path) if !path.is_dir() => (path, DirBuilder::new().mode(PRIVATE_MODE).create(path)),
            Self::Given(given) if !file.exists() => (&file, write_url(&file, &given.url)),
            Self::Directory(_) | Self::Given(_) => return Ok(()),
        };
        // Without the fsync, a loss of power could remove the directory with the only copy of some records.
        let synced = created.and_then(|()| File::open(folder)?.sync_all());
        synced.with_context(|| format!("cannot create {}", path.display()))
    }
}

/// Fails if an earlier run on the data directory `folder` has backed up all topics. Brokers without that option would
/// delete the backup.
pub(super) fn check_no_backup(folder: &Path) -> Result<()> {
    let file = folder.join(BACKUP_FILE);
    ensure!(
        unless_missing(fs::metadata(&file), &file)?.is_none(),
        "--data-dir {} has a backup, which this start would delete: set --all-topics; to give the backup up, delete {} \
         instead",
        folder.display(),
        file.display()
    );
    Ok(())
}

/// Records that the cluster backs up all topics. Like [`Store::set_up`], this has to wait for a broker's identity.
pub(super) fn record_backup(folder: &Path) -> Result<()> {
    let file = folder.join(BACKUP_FILE);
    let synced = File::create(&file).and_then(|_| File::open(folder)?.sync_all());
    synced.with_context(|| format!("cannot create {}", file.display()))
}

/// Writes the file completely or not at all, since a part of the URL would prevent the next start.
fn write_url(file: &Path, url: &StoreUrl) -> io::Result<()> {
    let temporary = file.with_extension("new");
    fs::write(&temporary, format!("{url}\n"))?;
    File::open(&temporary)?.sync_all()?;
    fs::rename(&temporary, file)
}

fn unless_missing<T>(result: io::Result<T>, path: &Path) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some).with_context(|| format!("cannot read {}", path.display())),
    }
}
