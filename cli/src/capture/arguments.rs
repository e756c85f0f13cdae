// SPDX-License-Identifier: Apache-2.0
//! The options of `odradek capture`.
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, ValueEnum};
use odradek_model::{TopicId, TopicName};
use odradek_objects::{StoreUrl, UploadChecksum};

use crate::connection::ClusterOptions;
use crate::connection::registry::RegistryAddress;
use crate::duration::parse_timeout;
use crate::store_options::StoreOptions;

const EXAMPLES: &str = "\
Examples:
  Write an Iceberg table to ./lake/orders, with a commit each minute:
    odradek capture orders --storage lake

  Write files by date and hour; the values of logs are JSON without a schema:
    odradek capture orders logs:json --storage files --format parquet --interval 5m

  Keep only the latest row of each key, as for a compacted topic or for change data:
    odradek capture orders --storage state --mode latest

  Write to a bucket, and register the table in a catalog:
    odradek capture orders --storage s3://lake/shop --catalog https://catalog.example.com --namespace shop

The bucket's credentials come from the environment, or from --credentials-dir.

Exit codes:
  0  A signal has stopped the capture.
  1  A check at the start has failed, or all tables have stopped.
  2  The arguments are wrong.";

const STORAGE: &str = "Storage";
const CATALOG: &str = "Catalog";
const STATUS: &str = "Status";

/// Write topics to Iceberg tables or plain files, each record exactly once.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_arg("url", as_storage_option))]
pub(crate) struct Arguments {
    /// The topics. Values are decoded with the schema registry; `TOPIC:json` and `TOPIC:bytes` store them in the single
    /// column `value` instead.
    #[arg(required = true, value_name = "TOPIC")]
    pub(super) topics: Vec<CapturedTopic>,
    /// What to write.
    #[arg(long, value_enum, default_value_t = Format::Iceberg)]
    pub(super) format: Format,
    /// Which records have a row: all, or the latest one of each key, unless that is a tombstone. A table keeps its mode.
    #[arg(long, value_enum, default_value_t = Mode::Append)]
    pub(super) mode: Mode,
    /// With `--mode latest`, a table stops instead of getting more keys than this; by default 2000000. Each key takes up to
    /// 140 bytes of memory.
    #[arg(long, value_name = "N")]
    pub(super) max_keys: Option<NonZeroUsize>,
    /// Time between two commits, at most 12h.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_timeout)]
    pub(super) interval: Duration,
    /// What happens to a record that cannot be decoded: it becomes a row with its error and its bytes, it is left out, or
    /// its table stops before it.
    #[arg(long, value_enum, value_name = "ACTION", default_value_t = OnBadRecord::Keep)]
    pub(super) on_bad_record: OnBadRecord,
    /// Continue a table with the topic that has replaced its earlier topic: `ID=beginning`, `ID=end`, or `ID=position` for a
    /// restored copy, with the id of the new topic; may be repeated.
    #[arg(long, value_name = "ID=WHERE", value_parser = parse_restart, allow_hyphen_values = true)]
    pub(super) restart: Vec<(TopicId, RestartFrom)>,
    /// Continue a table that has stopped at a divergence: in this partition, go from offset FROM to the first offset that
    /// the table lacks; may be repeated.
    #[arg(long, value_name = "TOPIC:PARTITION:FROM=TO")]
    pub(super) resume: Vec<ResumeAt>,
    /// Leave the merging of files and the expiry of snapshots to the catalog, or to another program.
    #[arg(long, requires = "catalog")]
    pub(super) external_maintenance: bool,
    /// Drop the days of an Iceberg table that are older than this; by default all rows stay.
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout, conflicts_with = "external_maintenance")]
    pub(super) retention: Option<Duration>,
    #[command(flatten, next_help_heading = STORAGE)]
    pub(super) store: StoreOptions,
    /// Directory with one file for each credential of the bucket, such as a mounted Secret.
    #[arg(long, value_name = "DIR")]
    pub(super) credentials_dir: Option<PathBuf>,
    /// Checksum of uploads to an S3 server: `crc64nvme` or `sha256`; by default the first that the server verifies.
    #[arg(long, value_name = "NAME")]
    pub(super) checksum: Option<UploadChecksum>,
    /// Id, alias or ARN of the KMS key with which S3 encrypts the objects.
    #[arg(long, value_name = "KEY")]
    pub(super) kms_key_id: Option<String>,
    /// URL of an HTTP proxy for requests to the bucket, in place of `HTTPS_PROXY` and `HTTP_PROXY`.
    #[arg(long, value_name = "URL")]
    pub(super) proxy: Option<String>,
    #[command(flatten, next_help_heading = CATALOG)]
    pub(super) catalog: CatalogOptions,
    /// The consumer group whose offsets show the lag. Each capture of a topic needs its own.
    #[arg(long, value_name = "NAME", default_value = DEFAULT_GROUP, help_heading = STATUS)]
    pub(super) group: String,
    /// Address and port for /status, which describes each table in JSON; off by default.
    #[arg(long, value_name = "ADDR", help_heading = STATUS)]
    pub(super) listen: Option<SocketAddr>,
    /// Serve /status to other machines without a token. The reason of a bad record may quote a part of it.
    #[arg(long, requires = "listen", help_heading = STATUS)]
    pub(super) allow_anonymous: bool,
    /// File with a bearer token that /status requires.
    #[arg(long, value_name = "FILE", requires = "listen", conflicts_with = "allow_anonymous", help_heading = STATUS)]
    pub(super) status_token_file: Option<PathBuf>,
    /// Do not exit if a check at the start fails or all tables have stopped, but report it in /status, and retry.
    #[arg(long, help_heading = STATUS)]
    pub(super) keep_running: bool,
    /// Address and port for /metrics, /livez and /readyz.
    #[arg(long, value_name = "ADDR", help_heading = STATUS)]
    pub(super) metrics_listen: Option<SocketAddr>,
    #[command(flatten)]
    pub(super) connection: ClusterOptions,
    #[command(flatten)]
    pub(super) registry: RegistryAddress,
}

pub(super) const DEFAULT_GROUP: &str = "odradek-capture";

#[derive(Debug, Args)]
pub(super) struct CatalogOptions {
    /// URL of a catalog with Iceberg's REST API, without /v1. Without a catalog, no other program may write the tables.
    #[arg(id = "catalog", long = "catalog", value_name = "URL", requires = "namespace")]
    pub(super) url: Option<String>,
    /// The namespace of the tables, with dots between its levels. It is created if it does not exist.
    #[arg(long, value_name = "NAME", requires = "catalog")]
    pub(super) namespace: Option<String>,
    /// Selects one of several catalogs of the server.
    #[arg(long, value_name = "NAME", requires = "catalog")]
    pub(super) warehouse: Option<String>,
    /// File with a bearer token. It is read for each request.
    #[arg(long, value_name = "FILE", requires = "catalog", conflicts_with = "catalog_client_id")]
    pub(super) catalog_token_file: Option<PathBuf>,
    /// Log in with OAuth client credentials, as this client.
    #[arg(long, value_name = "ID", requires_all = ["catalog", "catalog_client_secret_file"])]
    pub(super) catalog_client_id: Option<String>,
    /// File with the client's secret.
    #[arg(long, value_name = "FILE", requires = "catalog_client_id")]
    pub(super) catalog_client_secret_file: Option<PathBuf>,
    /// The token endpoint; by default /v1/oauth/tokens of the catalog.
    #[arg(long, value_name = "URL", requires = "catalog_client_id")]
    pub(super) catalog_token_url: Option<http::Uri>,
    /// The scope of the tokens; by default `catalog`.
    #[arg(long, value_name = "SCOPE", requires = "catalog_client_id")]
    pub(super) catalog_scope: Option<String>,
    /// A PEM file with the CAs of the catalog and its token endpoint, in place of the system's.
    #[arg(long, value_name = "FILE", requires = "catalog")]
    pub(super) catalog_ca_file: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    Iceberg,
    Parquet,
    JsonLines,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Mode {
    Append,
    Latest,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum OnBadRecord {
    Keep,
    Skip,
    Stop,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum RestartFrom {
    Beginning,
    End,
    Position,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Values {
    Registry,
    Json,
    Bytes,
}

/// `TOPIC`, `TOPIC:json` or `TOPIC:bytes`.
#[derive(Clone, Debug)]
pub(crate) struct CapturedTopic {
    pub(super) name: TopicName,
    pub(super) values: Values,
}

impl FromStr for CapturedTopic {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, values) = text.split_once(':').unwrap_or((text, "registry"));
        let values = Values::from_str(values, true).map_err(|_| "expected TOPIC, TOPIC:json or TOPIC:bytes")?;
        Ok(Self { name: TopicName::new(name).map_err(|error| error.to_string())?, values })
    }
}

/// `TOPIC:PARTITION:FROM=TO`.
#[derive(Clone, Debug)]
pub(super) struct ResumeAt {
    pub(super) topic: TopicName,
    pub(super) partition: i32,
    pub(super) from: i64,
    pub(super) to: i64,
}

impl FromStr for ResumeAt {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (topic, rest) = text.split_once(':')?;
            let (partition, offsets) = rest.split_once(':')?;
            let (from, to) = offsets.split_once('=')?;
            let (partition, from, to) = (partition.parse().ok()?, from.parse().ok()?, to.parse().ok()?);
            Some(Self { topic: TopicName::new(topic).ok()?, partition, from, to })
        };
        let resume = parse().filter(|resume| resume.partition >= 0 && resume.from >= 0 && resume.to >= 0);
        resume.ok_or("expected TOPIC:PARTITION:FROM=TO, such as orders:2:1500=1200")
    }
}

/// Other commands take the store as their first argument, and here the topics come first.
fn as_storage_option(url: clap::Arg) -> clap::Arg {
    url.long("storage").value_name("DIR|URL").value_parser(parse_storage).help(
        "Where the tables go: a directory, `s3://BUCKET/PREFIX`, or a URL with `gs://` or `az://`. Each topic gets a \
         subdirectory",
    )
}

fn parse_storage(text: &str) -> Result<StoreUrl, String> {
    if text.contains("://") {
        return text.parse().map_err(|error: odradek_objects::InvalidConfig| error.to_string());
    }
    let path = std::path::absolute(text).map_err(|error| error.to_string())?;
    // The path becomes a part of each table's metadata, and must not end with a slash.
    Ok(StoreUrl::Directory(path.components().collect()))
}

fn parse_restart(text: &str) -> Result<(TopicId, RestartFrom), &'static str> {
    let parse = |(id, from): (&str, &str)| Some((id.parse().ok()?, RestartFrom::from_str(from, true).ok()?));
    text.split_once('=').and_then(parse).ok_or("expected the id of a topic, followed by =beginning, =end or =position")
}
