// SPDX-License-Identifier: Apache-2.0
//! Starts a capture: for `odradek capture`, and within `odradek dev`.
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use odradek_assembly::open_store;
use odradek_capture::{
    BadRecordPolicy, Capture, FileFormat, Maintenance, Mode, Options, Output, Restart, RestartFrom, Resume, State,
    Status, Storage, Supervision, TableOptions, ValueFormat, topic_directory,
};
use odradek_client::ClientConfig;
use odradek_objects::{StoreConfig, StoreUrl};
use odradek_registry_client::Registry;
use odradek_service::{Endpoints, Server};
use tokio::sync::watch;

use super::arguments::{self, Arguments, CapturedTopic, DEFAULT_GROUP, Format, OnBadRecord, ResumeAt, Values};
use super::catalog;
use crate::output::{self, UsageError};
use crate::service;

/// The interval of `odradek dev`, where a person waits for the rows.
const LOCAL_INTERVAL: Duration = Duration::from_secs(5);
/// How often the command looks whether any table is still running.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);

/// Two writers of one table would be safe, but would discard each other's work.
pub(crate) fn check_topics(topics: &[CapturedTopic]) -> Result<()> {
    let mut names = BTreeSet::new();
    let repeated = topics.iter().find(|topic| !names.insert(&topic.name));
    repeated.map_or(Ok(()), |topic| Err(UsageError(format!("topic {} is named twice", topic.name)).into()))
}

fn table(topic: &CapturedTopic, interval: Duration) -> TableOptions {
    let value = match topic.values {
        Values::Registry => ValueFormat::Registry,
        Values::Json => ValueFormat::Json,
        Values::Bytes => ValueFormat::Bytes,
    };
    TableOptions { value, interval, ..TableOptions::new(topic.name.clone()) }
}

fn choose_mode(arguments: &Arguments) -> Result<Mode> {
    let problem = match arguments.mode {
        arguments::Mode::Append if arguments.max_keys.is_some() => "--max-keys needs --mode latest",
        arguments::Mode::Append => return Ok(Mode::Append),
        arguments::Mode::Latest if arguments.format != Format::Iceberg => "--mode latest needs --format iceberg",
        arguments::Mode::Latest if arguments.retention.is_some() => {
            "--mode latest cannot be used with --retention, because only a tombstone removes the row of a key"
        }
        arguments::Mode::Latest => {
            return Ok(Mode::Latest {
                max_keys: arguments.max_keys.map_or(TableOptions::DEFAULT_MAX_KEYS, NonZeroUsize::get),
            });
        }
    };
    Err(UsageError(problem.to_owned()).into())
}

fn tables(arguments: &Arguments) -> Result<Vec<TableOptions>> {
    check_topics(&arguments.topics)?;
    if arguments.interval > TableOptions::MAX_INTERVAL {
        return Err(UsageError("--interval must be at most 12h".to_owned()).into());
    }
    let mode = choose_mode(arguments)?;
    let on_bad_record = match arguments.on_bad_record {
        OnBadRecord::Keep => BadRecordPolicy::Keep,
        OnBadRecord::Skip => BadRecordPolicy::Skip,
        OnBadRecord::Stop => BadRecordPolicy::Stop,
    };
    let restart = |&(topic_id, from)| match from {
        arguments::RestartFrom::Beginning => Restart { topic_id, from: RestartFrom::Beginning },
        arguments::RestartFrom::End => Restart { topic_id, from: RestartFrom::End },
        arguments::RestartFrom::Position => Restart { topic_id, from: RestartFrom::Position },
    };
    let restarts: Vec<Restart> = arguments.restart.iter().map(restart).collect();
    let is_captured = |resume: &&ResumeAt| arguments.topics.iter().any(|topic| topic.name == resume.topic);
    if let Some(ResumeAt { topic, .. }) = arguments.resume.iter().find(|resume| !is_captured(resume)) {
        return Err(UsageError(format!("--resume names the topic {topic}, which is not captured")).into());
    }
    let options = |topic: &CapturedTopic| {
        let own = arguments.resume.iter().filter(|resume| resume.topic == topic.name);
        let resumes = own.map(|&ResumeAt { partition, from, to, .. }| Resume { partition, from, to }).collect();
        TableOptions { mode, on_bad_record, restarts: restarts.clone(), resumes, ..table(topic, arguments.interval) }
    };
    Ok(arguments.topics.iter().map(options).collect())
}

fn choose_output(arguments: &Arguments) -> Result<Output> {
    let Arguments { format, retention, external_maintenance, .. } = *arguments;
    if format != Format::Iceberg && (arguments.catalog.url.is_some() || retention.is_some()) {
        return Err(UsageError("--catalog and --retention need --format iceberg".to_owned()).into());
    }
    let maintenance = if external_maintenance { Maintenance::External } else { Maintenance::Own { retention } };
    Ok(match format {
        Format::Iceberg => Output::Iceberg { catalog: catalog::config(&arguments.catalog)?, maintenance },
        Format::Parquet => Output::Files(FileFormat::Parquet),
        Format::JsonLines => Output::Files(FileFormat::JsonLines),
    })
}

fn open_storage(config: StoreConfig) -> Result<Storage> {
    config.validate().map_err(|error| UsageError(error.to_string()))?;
    Ok(Storage { store: open_store(&config)?, url: config.url })
}

/// Creates only the last component, since a missing parent is more likely a mistake, or a volume that is not mounted.
fn create_directory(url: &StoreUrl) -> Result<()> {
    let StoreUrl::Directory(path) = url else { return Ok(()) };
    match std::fs::create_dir(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        created => created.with_context(|| format!("cannot create the directory {}", path.display())),
    }
}

fn bind(arguments: &Arguments) -> Result<Endpoints> {
    let sockets = arguments.listen.map(|address| service::bind(address, "--listen")).transpose()?;
    let metrics = arguments.metrics_listen.map(|address| service::bind(address, "--metrics-listen")).transpose()?;
    let may_be_shared = arguments.allow_anonymous || arguments.status_token_file.is_some();
    if arguments.listen.is_some_and(|address| !address.ip().is_loopback()) && !may_be_shared {
        let problem = "/status has no login; listen on 127.0.0.1, pass --status-token-file, or accept that with --allow-anonymous";
        return Err(UsageError(problem.to_owned()).into());
    }
    for (socket, pages) in [(&sockets, "the status"), (&metrics, "probes and metrics")] {
        if let Some(socket) = socket {
            tracing::info!(address = %socket.local_addr()?, "serving {pages}");
        }
    }
    Ok(Endpoints { sockets: sockets.into_iter().collect(), tls: None, metrics })
}

async fn start(arguments: &Arguments) -> Result<(Server, Vec<Status>)> {
    let (tables, output, endpoints) = (tables(arguments)?, choose_output(arguments)?, bind(arguments)?);
    let storage = open_storage(StoreConfig {
        checksum: arguments.checksum,
        kms_key_id: arguments.kms_key_id.clone(),
        proxy: arguments.proxy.clone(),
        credentials_directory: arguments.credentials_dir.clone(),
        ..arguments.store.config()
    })?;
    let status_token = arguments.status_token_file.as_deref().map(catalog::read_secret).transpose()?;
    ensure!(status_token.as_ref().is_none_or(|token| !token.is_empty()), "--status-token-file: the file is empty");
    if !arguments.keep_running {
        // This waits for brokers that are still starting, and its errors name the options to check.
        drop(arguments.connection.connect().await?);
    }
    let (cluster, registry) =
        (arguments.connection.watch_config()?, arguments.registry.watch(&arguments.connection).await?);
    let (url, group) = (storage.url.clone(), arguments.group.clone());
    let capture = Capture::new(Options { cluster, registry, storage, output, tables, group })
        .map_err(|error| UsageError(error.message))?;
    if !arguments.keep_running {
        capture.check_services().await?;
    }
    create_directory(&url)?;
    Ok(capture.start(endpoints, Supervision { retries_checks: arguments.keep_running, status_token }).await?)
}

pub(crate) async fn run(arguments: &Arguments) -> Result<ExitCode> {
    let mut stop = service::start_process()?;
    let (server, tables) = tokio::select! {
        started = Box::pin(start(arguments)) => started?,
        _ = stop.requested() => return Ok(ExitCode::SUCCESS),
    };
    output::print(&format!("odradek capture is ready: {}\n", arguments.store.config().url))?;
    let outcome = tokio::select! {
        _ = stop.requested() => Ok(ExitCode::SUCCESS),
        () = server.failed() => Err(anyhow!("the capture has stopped, for the reason above")),
        reason = all_stopped(&tables), if !arguments.keep_running => Err(anyhow!(reason)),
    };
    server.stop().await;
    outcome
}

/// Waits until no table is left that could make progress without a person, and returns the first table's reason.
async fn all_stopped(tables: &[Status]) -> String {
    loop {
        let statuses: Vec<_> = tables.iter().map(Status::get).collect();
        if let Some(first) = statuses.first().filter(|_| statuses.iter().all(|table| table.state == State::Stopped)) {
            return format!(
                "the table of {} has stopped: {}",
                first.topic,
                first.reason.as_deref().unwrap_or_default()
            );
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

/// Starts the capture of `odradek dev`, whose topics need not exist yet. Also returns the path of each table.
pub(crate) async fn start_local(
    topics: &[CapturedTopic],
    directory: PathBuf,
    cluster: ClientConfig,
    registry: Option<Registry>,
) -> Result<(Server, Vec<String>)> {
    let path_of = |topic: &CapturedTopic| directory.join(topic_directory(topic.name.as_str())).display().to_string();
    let paths = topics.iter().map(path_of).collect();
    let storage = open_storage(StoreConfig::new(StoreUrl::Directory(directory)))?;
    create_directory(&storage.url)?;
    let capture = Capture::new(Options {
        cluster: watch::channel(cluster).1,
        registry: registry.map(|registry| watch::channel(registry).1),
        storage,
        output: Output::Iceberg { catalog: None, maintenance: Maintenance::Own { retention: None } },
        tables: topics.iter().map(|topic| table(topic, LOCAL_INTERVAL)).collect(),
        group: DEFAULT_GROUP.to_owned(),
    })?;
    capture.create_tables().await?;
    Ok((capture.start(Endpoints::plain(Vec::new()), Supervision::default()).await?.0, paths))
}
