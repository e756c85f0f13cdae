// SPDX-License-Identifier: Apache-2.0
//! Runs the writers of all tables with the real adapters, and serves their status.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use odradek_admin::table_report::{TableFormat, TableReport};
use odradek_capture_iceberg::{
    Catalog, Environment as _, Error, ErrorKind, Maintenance, RestCatalog, RestConfig, Storage, StoreCatalog,
};
use odradek_client::{ClientConfig, RecordMemory};
use odradek_objects::probe_conditional_writes;
use odradek_records::RecordPart;
use odradek_registry_client::{Loader, Registry, subject_of};
use odradek_service::{Endpoints, Guard, Server, Service, Settings, StartError};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::errors::stopped;
use crate::kafka_source::KafkaSource;
use crate::memory::Memory;
use crate::metrics;
use crate::options::{Destination, FileFormat, TableOptions, ValueFormat};
use crate::planted::Planted;
use crate::ports::{Ports, Source as _};
use crate::registry_lookup::RegistryLookup;
use crate::reporter::Reporter;
use crate::sink;
use crate::status::{State, Status, TableStatus};
use crate::system::System;
use crate::writer::Writer;

/// Writers decode and compress on these threads. With two, one expensive batch does not delay all other tables; each further
/// one can hold a decompressed batch and an encoded file.
const THREADS: std::ops::RangeInclusive<usize> = 2..=4;
/// Connections to the status page, which only people and scripts read.
const MAX_CONNECTIONS: usize = 64;
/// The time for the last commits. Kubernetes kills a pod after 30 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// The pause before a failed check is repeated. It keeps a wrong password from locking its account.
const CHECK_PAUSE: Duration = Duration::from_secs(10);

/// What a capture writes.
pub enum Output {
    /// One Iceberg table for each topic.
    Iceberg {
        /// Without a catalog, the store has the tables' metadata.
        catalog: Option<RestConfig>,
        /// Whether the capture maintains its tables.
        maintenance: Maintenance,
    },
    /// Plain files by date and hour.
    Files(FileFormat),
}

impl Output {
    fn report(&self) -> TableReport {
        let (format, namespace) = match self {
            Self::Iceberg { catalog, .. } => {
                (TableFormat::Iceberg, catalog.as_ref().map(|rest| rest.namespace.clone()))
            }
            Self::Files(FileFormat::Parquet) => (TableFormat::Parquet, None),
            Self::Files(FileFormat::JsonLines) => (TableFormat::JsonLines, None),
        };
        TableReport { started_ms: System.now_ms(), format, namespace, ..TableReport::default() }
    }
}

/// The settings of a capture.
pub struct Options {
    /// The brokers and the account. A new value applies to new connections.
    pub cluster: watch::Receiver<ClientConfig>,
    /// The schema registry, if one is known.
    pub registry: Option<watch::Receiver<Registry>>,
    /// The store of all tables.
    pub storage: Storage,
    /// What is written to it.
    pub output: Output,
    /// The tables, each for another topic.
    pub tables: Vec<TableOptions>,
    /// The consumer group that shows the lag and the reports. Its offsets have no effect on the tables.
    pub group: String,
}

/// How a capture behaves under a supervisor that reads its status, such as the operator.
#[derive(Default)]
pub struct Supervision {
    /// Whether a failed check of the store or the registry is repeated, and meanwhile shows in the status of the tables.
    pub retries_checks: bool,
    /// The bearer token that `GET /status` requires.
    pub status_token: Option<String>,
}

/// A capture that has not started yet.
pub struct Capture {
    cluster: watch::Receiver<ClientConfig>,
    registry: Option<watch::Receiver<Registry>>,
    storage: Storage,
    destination: Destination,
    has_rest_catalog: bool,
    tables: Vec<TableOptions>,
    group: String,
    /// What the reports of all tables have in common.
    report: TableReport,
    /// Shared by the sources of all tables.
    responses: RecordMemory,
    /// Shared by all tables, so that only one large schema is parsed at a time.
    loader: Loader,
}

impl Capture {
    /// Does no I/O.
    ///
    /// # Errors
    /// Fails if the settings of the catalog are invalid.
    pub fn new(options: Options) -> Result<Self, Error> {
        let Options { cluster, registry, storage, output, tables, group } = options;
        let has_rest_catalog = matches!(output, Output::Iceberg { catalog: Some(_), .. });
        let report = output.report();
        let destination = match output {
            Output::Files(format) => Destination::Files { storage: storage.clone(), format },
            Output::Iceberg { catalog, maintenance } => {
                let catalog: Arc<dyn Catalog> = match catalog {
                    Some(config) => Arc::new(RestCatalog::new(config)?),
                    None => Arc::new(StoreCatalog::new(storage.clone(), Arc::new(System))),
                };
                Destination::Iceberg { storage: storage.clone(), catalog, maintenance }
            }
        };
        let (responses, loader) = (RecordMemory::default(), Loader::default());
        Ok(Self { cluster, registry, storage, destination, has_rest_catalog, tables, group, report, responses, loader })
    }

    fn source(&self, table: &TableOptions) -> KafkaSource {
        KafkaSource::new(table.topic.clone(), self.cluster.clone(), self.responses.clone())
    }

    fn lookup(&self, table: &TableOptions) -> RegistryLookup {
        let subject = subject_of(&table.topic, RecordPart::Value);
        RegistryLookup { registry: self.registry.clone(), loader: self.loader.clone(), subject }
    }

    /// Finds wrong settings of the cluster, the registry and the catalog. Writes nothing.
    ///
    /// # Errors
    /// Fails if one of them is unavailable or rejects the login, or if none of the topics can be read.
    pub async fn check_services(&self) -> Result<(), Error> {
        let mut outcome = Ok(());
        for table in &self.tables {
            let described = self.source(table).describe().await.map(drop);
            if described.is_ok() {
                outcome = described;
                break;
            }
            outcome = outcome.and(described);
        }
        outcome?;
        if let Some(table) = self.tables.iter().find(|table| table.value == ValueFormat::Registry) {
            self.lookup(table).probe().await?;
        }
        if let (Destination::Iceberg { catalog, .. }, true) = (&self.destination, self.has_rest_catalog) {
            // It is none of our tables, so that a damaged table cannot keep the others from starting.
            catalog.load("odradek_probe").await?;
        }
        Ok(())
    }

    /// Creates the missing Iceberg tables without rows, so that a query works even before its topic exists.
    ///
    /// # Errors
    /// Fails if the store or the catalog cannot be written. A table that exists but cannot be used is left to its writer.
    pub async fn create_tables(&self) -> Result<(), Error> {
        self.check_store().await?;
        for table in &self.tables {
            match sink::open(&self.destination, table, Arc::new(System), Planted::default()).await {
                Err(error) if error.kind != ErrorKind::Stopped => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Writes and deletes one object.
    async fn check_store(&self) -> Result<(), Error> {
        let (store, key) = (&*self.storage.store, format!("_probe-{:016x}", System.random()));
        if !self.has_rest_catalog {
            return Ok(probe_conditional_writes(store, &key).await?);
        }
        store.put(&key, vec!["probe".into()]).await?;
        Ok(store.delete(&[key]).await?)
    }

    /// Probes the store, and starts the writers on threads of their own. The stop of the server commits what they have read.
    /// `GET /status` on the sockets of `endpoints` returns the same statuses as this call.
    ///
    /// # Errors
    /// Fails if the store cannot be written, if it ignores conditional writes although exactly-once depends on them, or if no
    /// thread can be started. With [`Supervision::retries_checks`], only the last of these is an error.
    pub async fn start(self, endpoints: Endpoints, supervision: Supervision) -> Result<(Server, Vec<Status>), Error> {
        let Supervision { retries_checks, status_token } = supervision;
        if !retries_checks {
            self.check_store().await?;
        }
        let memory = Memory::default();
        let writer = |table: &TableOptions| {
            let (source, schemas) = (Box::new(self.source(table)), Box::new(self.lookup(table)));
            let ports = Ports { source, schemas, environment: Arc::new(System) };
            Writer::new(table.clone(), self.destination.clone(), ports, memory.clone())
        };
        let writers: Vec<Writer> = self.tables.iter().map(writer).collect();
        let tables: Vec<Status> = writers.iter().map(Writer::status).collect();
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = cores.clamp(*THREADS.start(), *THREADS.end());
        let settings =
            Settings { name: "capture", threads, max_connections: MAX_CONNECTIONS, stop_timeout: STOP_TIMEOUT };
        let (guard, shown, probed) = (Guard::new(&endpoints, Vec::new()), tables.clone(), tables.clone());
        let metrics = metrics::registry(tables.clone(), memory);
        let reported = self.tables.iter().cloned().zip(tables.clone());
        let reporter = Reporter::new(self.cluster.clone(), self.group.clone(), self.report.clone(), reported);
        let server = Server::start(settings, endpoints, move |stop| {
            let ended = tokio::spawn(reporter.run(self.run(writers, retries_checks, stop)));
            let status = move |headers: HeaderMap| {
                std::future::ready(show_status(&guard, status_token.as_deref(), &headers, &shown))
            };
            Service {
                readiness: Box::new(move || readiness(&probed)),
                metrics,
                shutdown: Box::pin(async move { drop(ended.await) }),
                ..Service::new(Router::new().route("/status", get(status)))
            }
        });
        Ok((server.map_err(|error: StartError| stopped(error.to_string()))?, tables))
    }

    async fn run(self, writers: Vec<Writer>, has_checks: bool, stop: CancellationToken) {
        let (mut tasks, statuses) = (JoinSet::new(), writers.iter().map(Writer::status).collect::<Vec<_>>());
        if has_checks && !until_passed(|| self.check_store(), &statuses, &stop).await {
            return;
        }
        for (writer, table) in writers.into_iter().zip(&self.tables) {
            let lookup = (has_checks && table.value == ValueFormat::Registry).then(|| self.lookup(table));
            let stop = stop.clone();
            tasks.spawn(async move {
                // Otherwise a table would seem to work until its topic gets a record.
                if let Some(lookup) = &lookup
                    && !until_passed(|| lookup.probe(), &[writer.status()], &stop).await
                {
                    return;
                }
                supervise(writer, stop).await;
            });
        }
        tasks.join_all().await;
    }
}

/// Repeats a check, and reports its failures as the problem of these tables. Returns false if the stop comes first.
async fn until_passed<F>(check: impl Fn() -> F, tables: &[Status], stop: &CancellationToken) -> bool
where
    F: Future<Output = Result<(), Error>>,
{
    let repeated = async move {
        while let Err(error) = check().await {
            for table in tables {
                table.set_problem(Some(&error));
            }
            tokio::time::sleep(CHECK_PAUSE).await;
        }
    };
    stop.run_until_cancelled(repeated).await.is_some()
}

/// A panic stops only its own table, and shows in the status.
async fn supervise(writer: Writer, stop: CancellationToken) {
    let status = writer.status();
    if let Err(error) = tokio::spawn(writer.run(stop)).await
        && error.is_panic()
    {
        status.set_problem(Some(&stopped(format!("the writer has crashed ({error}); please report this bug"))));
    }
}

/// The time of the comparison does not depend on where the tokens differ.
fn has_token(headers: &HeaderMap, token: &str) -> bool {
    let given = headers.get(header::AUTHORIZATION).and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
    let difference = |given: &[u8]| given.iter().zip(token.as_bytes()).fold(0, |all, (one, other)| all | (one ^ other));
    given.is_some_and(|given| given.len() == token.len() && difference(given) == 0)
}

fn show_status(guard: &Guard, token: Option<&str>, headers: &HeaderMap, tables: &[Status]) -> Response {
    if token.is_some_and(|token| !has_token(headers, token)) {
        return (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Bearer")], "send the status token\n")
            .into_response();
    }
    if let Err(refusal) = guard.admit_anonymous(headers) {
        return (refusal.status, "use localhost, and send the request from a program or the address bar\n")
            .into_response();
    }
    let tables: Vec<TableStatus> = tables.iter().map(Status::get).collect();
    ([(header::CONTENT_TYPE, "application/json")], format!("{:#}\n", serde_json::json!({"tables": tables})))
        .into_response()
}

/// The reason of a stop may quote a record, and a probe needs no login, so only the topic is named.
fn readiness(tables: &[Status]) -> Result<(), String> {
    tables.iter().map(Status::get).try_for_each(|table| match table.state {
        State::Starting => Err(format!("the table of {} is starting", table.topic)),
        State::Stopped => Err(format!("the table of {} has stopped", table.topic)),
        State::Running | State::Waiting => Ok(()),
    })
}
