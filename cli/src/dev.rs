// SPDX-License-Identifier: Apache-2.0
//! `odradek dev`: runs brokers in this process, for application developers and for tests. This file defines the options
//! and the steps of a run.
mod balancing;
mod broker;
mod broker_access;
mod capture;
mod certificates;
mod cluster;
mod command;
mod console;
mod control;
mod demo;
mod environment;
mod files;
mod login;
mod mirror;
mod plan;
mod ports;
mod ready;
mod reconciler;
mod registry;
mod reserved_port;
mod rest_proxy;
mod restore;
mod restore_options;
mod security;
mod service_port;
mod tiered_storage;

use std::ffi::OsString;
use std::fs::Permissions;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use odradek_assembly::config::{KERNEL_BOOT_ID, LogConfig};
use odradek_assembly::{logging, signals};
use odradek_client::ClientConfig;
use odradek_console::CHANGE_LOG_TARGET;

use balancing::{Balancer, RebalanceMode};
use capture::CaptureOptions;
use cluster::Cluster;
use console::{Console, ConsoleOptions};
use control::ControlSocket;
use demo::Demo;
use environment::{Environment, Node};
use files::{FileOptions, Files, Overrides};
use mirror::MirrorOptions;
use plan::Plan;
use ports::{ExtraListener, ListenAddress};
use ready::Ready;
use reconciler::Reconciler;
use registry::{Registry, RegistryOptions};
use rest_proxy::RestProxyOptions;
use restore_options::RestoreOptions;
use security::{ClientFiles, SecurityOptions};
use tiered_storage::TieredStorageOptions;

use crate::connection::read_config;
use crate::connection::registry::own_registry;
use crate::output::{Output, UsageError};
use crate::runtime;

/// Broker settings that differ from Kafka's defaults. Each test of a developer waits for this delay, so it is short. It
/// still lets members that start together join the same generation.
const BROKER_DEFAULTS: [(&str, &str); 1] = [("group.initial.rebalance.delay.ms", "100")];

/// Maximum number of brokers in one process. Each has its own threads and memory budgets. Only five brokers vote on
/// metadata, so larger clusters behave alike.
const MAX_BROKERS: u16 = 16;

/// Mode of new data directories: records and credentials are for this user only.
const PRIVATE_MODE: u32 = 0o700;

const EXAMPLES: &str = "\
Examples:
  Run a broker on localhost:9092 with temporary data; console on 9080, registry 8081, REST 8082:
    odradek dev

  Explore a small shop with live orders, a compacted topic and lagging groups:
    odradek dev --demo

  Query the topic orders with SQL; prints a query for DuckDB:
    odradek dev --capture orders

  Keep the data, and use another port:
    odradek dev --data-dir ./kafka-data --listen 127.0.0.1:19092

  Run an application's tests with BOOTSTRAP_SERVERS set, and exit with their code:
    odradek dev --listen 127.0.0.1:0 --exec -- ./gradlew test

  Run three brokers in three racks, on ports 9092 to 9094:
    odradek dev --brokers 3 --racks a,b,c

  Move leaders away from busy brokers, 60 times sooner than usual and at any traffic:
    odradek dev --brokers 3 --rebalance --set balance.time.divisor=60 --set balance.min.load=0

  In a container named kafka; the host uses localhost:9092, other containers kafka:19092:
    odradek dev --listen 0.0.0.0:9092 --extra-listener kafka:19092

  Try an application's secured configuration; prints what clients need, such as the CA file:
    odradek dev --security-protocol SASL_SSL --sasl-mechanism SCRAM-SHA-512 --user alice:secret
    odradek dev --security-protocol SSL --client-certificate

  Read the password from a file, since other users of this machine can see the command line:
    odradek dev --security-protocol SASL_SSL --user alice --password-file alice.txt

  Run the Cluster, Topics and Users of the files for Kubernetes; later edits are applied too:
    odradek dev -f manifests/samples

  Work with a copy of a cluster, restored from its backup; the bucket is only read:
    odradek dev --restore-from s3://backups/kafka --data-dir ./copy

  Work with a live, read-only copy of some topics of another cluster:
    odradek dev --mirror kafka.example.com:9092 --mirror-topic orders --mirror-topic 'shop.*'

  In another terminal, test how an application handles the failure of a broker:
    odradek dev broker list
    odradek dev broker kill 1
    odradek dev broker restart 1

  Print the ready line as JSON, for scripts:
    odradek dev --output json | head -n 1";

/// Run a local Kafka-compatible cluster for development and tests.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    subcommand: Option<DevCommand>,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, Subcommand)]
enum DevCommand {
    /// List, stop, kill, pause and restart the brokers of a running `odradek dev`.
    Broker(broker::Arguments),
}

// The headings of `--help`. An option without one gets the last `next_help_heading` above it.
const CLUSTER: &str = "Cluster";
const ADDRESSES: &str = "Addresses";
const SERVICES: &str = "Console, schema registry and REST proxy";
const SCRIPTS: &str = "Scripts and tests";

#[derive(Debug, Args)]
#[command(next_help_heading = CLUSTER)]
struct Options {
    /// Run a demo shop: live orders, a compacted and a tiered topic, Avro records, a queue with dead letters, lagging groups, client metrics and a backup.
    #[arg(long, conflicts_with_all = ["files", "data_dir"])]
    demo: bool,
    /// Number of brokers; by default 1, or the number in the Cluster resource of --file.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(MAX_BROKERS)))]
    brokers: Option<u16>,
    #[command(flatten)]
    files: FileOptions,
    /// Racks, assigned to the brokers in turn (`broker.rack`).
    #[arg(long, value_name = "RACK,...", value_delimiter = ',')]
    racks: Vec<String>,
    /// Balance the load of the brokers as the operator does, and print each move. Without a value, only leaders move,
    /// unless the Cluster of --file says otherwise.
    #[arg(long, value_enum, value_name = "WHAT", num_args = 0..=1, require_equals = true, default_missing_value = "spec")]
    rebalance: Option<RebalanceMode>,
    /// Address and port for Kafka clients; by default from `KAFKA_LISTENERS`, or localhost:9092. `localhost`
    /// is 127.0.0.1 and ::1. Further brokers use the following ports. Port 0 selects free ports.
    #[arg(long, value_name = "ADDR", help_heading = ADDRESSES)]
    listen: Option<ListenAddress>,
    /// Advertised host and port, if clients cannot use the listen address, such as 0.0.0.0. Further brokers
    /// advertise the following ports.
    #[arg(long, value_name = "HOST:PORT", help_heading = ADDRESSES)]
    advertise: Option<String>,
    /// A second listener for clients that know this machine by another name, such as other containers. It has this
    /// port on the address of --listen, and advertises this host. Further brokers use the following ports.
    #[arg(long, value_name = "HOST:PORT", help_heading = ADDRESSES)]
    extra_listener: Option<ExtraListener>,
    #[command(flatten, next_help_heading = "Security")]
    security: SecurityOptions,
    /// Address and port for probes and metrics; off by default. Further brokers use the following ports.
    #[arg(long, value_name = "ADDR", help_heading = ADDRESSES)]
    http: Option<SocketAddr>,
    #[command(flatten, next_help_heading = SERVICES)]
    console: ConsoleOptions,
    #[command(flatten)]
    registry: RegistryOptions,
    #[command(flatten)]
    rest_proxy: RestProxyOptions,
    #[command(flatten, next_help_heading = "Topics as tables")]
    capture: CaptureOptions,
    /// Directory for data. Several brokers use the subdirectories broker-0, broker-1, ... By default data is
    /// temporary and removed at exit.
    #[arg(long, value_name = "DIR", help_heading = CLUSTER)]
    data_dir: Option<PathBuf>,
    #[command(flatten, next_help_heading = "Tiered storage and backup")]
    tiered_storage: TieredStorageOptions,
    #[command(flatten, next_help_heading = "Restore from a backup")]
    restore: RestoreOptions,
    #[command(flatten, next_help_heading = "Topics of another cluster")]
    mirror: MirrorOptions,
    /// A Kafka broker setting; may be repeated. If `KAFKA_LISTENERS` is set, variables such as `KAFKA_NUM_PARTITIONS`
    /// are settings too.
    #[arg(long = "set", value_name = "NAME=VALUE", help_heading = CLUSTER)]
    set: Vec<String>,
    /// Log level on stderr: error, warn, info, debug, trace, or a filter such as odradek_log=debug.
    #[arg(long, value_name = "LEVEL", default_value = "warn", help_heading = CLUSTER)]
    log_level: String,
    /// Keep an audit log of all changes, logins, reads and writes in a topic, for `odradek audit` and the console.
    #[arg(long, help_heading = CLUSTER)]
    audit: bool,
    /// File with the machine's boot id. Tests change it to simulate a loss of power.
    #[arg(long, value_name = "PATH", default_value = KERNEL_BOOT_ID, hide = true)]
    boot_id_file: PathBuf,
    /// Path of the control socket for `odradek dev broker`; by default in a directory where that command finds it.
    #[arg(long, value_name = "PATH", help_heading = SCRIPTS)]
    control: Option<PathBuf>,
    /// Format of the ready line.
    #[arg(short, long, value_enum, default_value_t = Output::Text, help_heading = SCRIPTS)]
    output: Output,
    /// Run the command after `--` when the brokers are ready, and exit with its exit code. After a signal the code is
    /// never 0.
    #[arg(long, requires = "command", help_heading = SCRIPTS)]
    exec: bool,
    /// The command for --exec.
    #[arg(last = true, requires = "exec", value_name = "CMD", help_heading = SCRIPTS)]
    command: Vec<OsString>,
    /// The broker of the `KAFKA_*` variables.
    #[arg(skip)]
    node: Option<Node>,
}

impl Options {
    fn listen(&self) -> ListenAddress {
        self.listen.clone().unwrap_or_else(|| ListenAddress::localhost(9092))
    }

    /// Adds what the `KAFKA_*` variables say. Options and files take precedence.
    fn with_environment(mut self) -> anyhow::Result<Self> {
        let mut environment = Environment::of_process();
        if !self.files.is_used() && environment.describes_broker() {
            let settings = environment.take_settings(&plan::given_settings(&self.set)?)?;
            self.set.extend(settings.iter().map(|(name, value)| format!("{name}={value}")));
            let has_address = self.listen.is_some() || self.advertise.is_some() || self.extra_listener.is_some();
            if !has_address && self.brokers.is_none() && self.security.is_plaintext() {
                self.node = environment.take_node(self.data_dir.is_none() && !self.demo)?;
                self.data_dir = self.data_dir.or(self.node.as_mut().and_then(|node| node.data_dir.take()));
            }
        }
        if let Some(line) = environment.ignored() {
            files::print(&line);
        }
        Ok(self)
    }

    /// Adds the broker settings of `--demo`. The user's own settings take precedence.
    fn with_demo_settings(mut self) -> Self {
        if self.demo {
            let has_backup = self.tiered_storage.uses_default_store(&self.set);
            self.set.splice(..0, demo::settings(has_backup));
        }
        self
    }
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    match arguments.subcommand {
        Some(DevCommand::Broker(arguments)) => runtime()?.block_on(broker::run(arguments)),
        None => {
            let options = arguments.options.with_environment().map_err(|error| UsageError(format!("{error:#}")))?;
            options.capture.check()?;
            run_brokers(&options.with_demo_settings())
        }
    }
}

fn run_brokers(options: &Options) -> anyhow::Result<ExitCode> {
    let level = format!("{CHANGE_LOG_TARGET}=info,odradek_service::login=info,{}", options.log_level);
    logging::start(&LogConfig { level: Some(level), ..LogConfig::default() })
        .map_err(|error| UsageError(format!("--log-level: {error}")))?;
    let runtime = runtime()?;
    // Installed first, so that a signal during the start does not leave the temporary directory behind.
    let mut stop = runtime.block_on(async { signals::StopSignals::listen() })?;
    let temporary = match &options.data_dir {
        Some(_) => None,
        None => Some(
            tempfile::Builder::new()
                .prefix("odradek-dev-")
                .permissions(Permissions::from_mode(PRIVATE_MODE))
                .tempdir()
                .context("cannot create the temporary data directory")?,
        ),
    };
    let folder = match (&options.data_dir, &temporary) {
        (Some(folder), _) => folder.clone(),
        (None, Some(temporary)) => temporary.path().join("data"),
        (None, None) => bail!("no data directory"),
    };
    let files = options.files.is_used().then(|| {
        let settings = plan::given_settings(&options.set)?;
        let overrides = Overrides {
            brokers: options.brokers,
            settings,
            port: options.listen().port(),
            rebalances: options.rebalance.is_some(),
        };
        options.files.read(&folder, overrides)
    });
    let files = files.transpose()?;
    let brokers = files.as_ref().map_or(options.brokers.unwrap_or(1), |files| files.cluster.brokers);
    plan::check_folder(&folder, brokers)?;
    let source = options.restore.source(usize::from(brokers))?;
    let outcome = runtime.block_on(async {
        let checks = async {
            if !plan::has_data(&folder) {
                options.tiered_storage.check_format().await?;
            }
            restore::check_source(source, &folder).await
        };
        tokio::select! {
            checked = Box::pin(checks) => checked?,
            signal = stop.requested() => return Ok(stopped_early(options, signal)),
        }
        Box::pin(serve(options, files, &folder, temporary.is_some(), stop)).await
    });
    if let Some(temporary) = temporary {
        temporary.close().context("cannot remove the temporary data directory")?;
    }
    outcome
}

async fn serve(
    options: &Options,
    mut files: Option<Files>,
    folder: &Path,
    temporary: bool,
    mut stop: signals::StopSignals,
) -> anyhow::Result<ExitCode> {
    let (plan, sockets) = Plan::new(options, folder, files.as_ref().map(|files| &files.cluster)).await?;
    let console = if options.exec { None } else { options.console.bind(&options.listen()).await? };
    let registry =
        options.registry.bind(&options.listen(), &plan, files.as_mut().map(|files| &mut files.cluster)).await?;
    let proxy =
        options.rest_proxy.bind(&options.listen(), &plan, files.as_mut().map(|files| &mut files.cluster)).await?;
    let cluster = Arc::new(Cluster::new(&plan));
    let balancer = options.rebalance.map(|mode| Balancer::new(mode, &plan, files.as_ref(), &cluster)).transpose()?;
    let reconciler = files.map(|files| Reconciler::new(files, &plan, Arc::clone(&cluster)));
    let mut reconciler = reconciler.transpose()?;
    let is_new_restore = tokio::select! {
        started = restore::start_brokers(&cluster, &plan, sockets) => started?,
        signal = stop.requested() => return Ok(stopped_early(options, signal)),
    };
    if let Some(signal) = restore::wait(&cluster, &plan, is_new_restore, temporary, &mut stop).await? {
        return Ok(stopped_early(options, signal));
    }
    let bootstrap = plan.bootstrap();
    let client_files = plan.security.write_client_files(&bootstrap)?;
    let properties = client_files.as_ref().map(|files| files.properties.clone());
    let populated = tokio::select! {
        demo = Box::pin(populate(options, &plan, &cluster, reconciler.as_mut(), client_files.as_ref())) => demo.map_err(Err),
        signal = stop.requested() => Err(Ok(stopped_early(options, signal))),
    };
    let demo = match populated {
        Ok(demo) => demo.map(|demo| tokio::spawn(demo.run())),
        Err(outcome) => {
            cluster.stop().await;
            return outcome;
        }
    };
    let control = ControlSocket::open(options.control.as_deref(), &plan, Arc::clone(&cluster))?;
    let (clients, resources) = (client_files.as_ref(), reconciler.as_ref());
    let registry =
        start_service("schema registry", registry, |bound| Registry::start(bound, &plan, clients, resources));
    let schemas = registry.as_ref();
    Box::pin(populate_registry(options, &plan, properties.as_deref(), schemas)).await;
    let console = start_service("console", console, |bound| Console::start(bound, &plan, clients, resources, schemas));
    let proxy = start_service("REST proxy", proxy, |bound| bound.start(&plan, clients, resources, schemas));
    let capture = options.capture.start(&plan, clients, resources, schemas).await;
    let ready = Ready {
        plan: &plan,
        cluster: &cluster,
        temporary,
        files: client_files,
        control: control.as_ref(),
        reconciler: reconciler.as_ref(),
        console: console.as_ref(),
        registry: schemas,
        proxy: proxy.as_ref(),
        queries: capture.as_ref().map_or(&[], |capture| &capture.queries),
    };
    ready::announce(options.output, ready)?;
    if let Some(node) = &options.node {
        files::print(&node.ready_line());
    }
    let outcome = {
        let end = async {
            if options.exec {
                let urls = command::ServiceUrls {
                    registry: schemas.map(|registry| registry.url.as_str()),
                    proxy: proxy.as_ref().map(|proxy| proxy.url.as_str()),
                };
                let properties = properties.as_deref();
                command::run(&options.command, &bootstrap, urls, properties, folder, control.as_ref(), &mut stop).await
            } else {
                stop.requested().await;
                Ok(ExitCode::SUCCESS)
            }
        };
        tokio::select! {
            code = end => code,
            error = run_if_present(reconciler.as_mut().map(Reconciler::follow_files).map(Box::pin)) => Err(error),
            never = run_if_present(balancer.map(Balancer::run).map(Box::pin)) => match never {},
            error = cluster.failed() => Err(error),
        }
    };
    drop(control);
    if let Some(demo) = demo {
        demo.abort();
    }
    if let Some(proxy) = proxy {
        proxy.stop().await;
    }
    let servers = [capture.map(|one| one.server), console.map(|one| one.server), registry.map(|one| one.server)];
    for server in servers.into_iter().flatten() {
        server.stop().await;
    }
    cluster.stop().await;
    outcome
}

/// Never completes if there is no task.
async fn run_if_present<F: Future>(task: Option<F>) -> F::Output {
    match task {
        Some(task) => task.await,
        None => std::future::pending().await,
    }
}

/// Only reports a failure, since the brokers are of use without the service.
fn start_service<B, S>(name: &str, bound: Option<B>, start: impl FnOnce(B) -> anyhow::Result<S>) -> Option<S> {
    start(bound?).inspect_err(|error| files::print(&format!("no {name}: {error:#}"))).ok()
}

/// Creates the user, the resources of the files, the mirror and the demo. `files` have the clients' settings.
/// The schema registry starts later, so it finds a mirrored `_schemas`.
async fn populate(
    options: &Options,
    plan: &Plan,
    cluster: &Cluster,
    mut reconciler: Option<&mut Reconciler>,
    files: Option<&ClientFiles>,
) -> anyhow::Result<Option<Demo>> {
    if let Some(user) = &plan.security.user {
        cluster.create_user(user).await?;
    }
    if let Some(reconciler) = &mut reconciler {
        reconciler.apply(options.exec).await?;
    }
    if let Some(mirror) = options.mirror.read()? {
        let account = registry::service_account(plan, files, reconciler.as_deref())?;
        Box::pin(mirror.apply(account)).await.context("--mirror")?;
    }
    if !options.demo {
        return Ok(None);
    }
    let has_tiered_topic = options.tiered_storage.uses_default_store(&options.set);
    let properties = files.map(|files| files.properties.as_path());
    Demo::prepare(demo_config(plan, properties)?, has_tiered_topic).await.map(Some).context("cannot start the demo")
}

/// Adds the part of the demo that needs the registry. Only reports a failure, as [`start_service`] does.
async fn populate_registry(options: &Options, plan: &Plan, properties: Option<&Path>, registry: Option<&Registry>) {
    let Some(registry) = registry.filter(|_| options.demo) else { return };
    let written = async {
        let client = own_registry(&registry.url, properties)?;
        Box::pin(demo::write_reviews(demo_config(plan, properties)?, &client)).await
    };
    if let Err(error) = written.await {
        files::print(&format!("no reviews in the demo: {error:#}"));
    }
}

fn demo_config(plan: &Plan, properties: Option<&Path>) -> anyhow::Result<ClientConfig> {
    match properties {
        Some(path) => read_config(path),
        None => Ok(ClientConfig::plaintext(plan.brokers.iter().map(|broker| broker.advertised.clone()).collect())),
    }
}

/// The exit code after a signal before the command of `--exec` was started.
fn stopped_early(options: &Options, signal: rustix::process::Signal) -> ExitCode {
    if options.exec { command::signal_code(signal) } else { ExitCode::SUCCESS }
}
