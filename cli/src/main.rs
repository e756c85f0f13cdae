// SPDX-License-Identifier: Apache-2.0
//! The `odradek` command-line tool. It runs brokers on a developer's machine, is a client for any Kafka-compatible
//! cluster, serves the HTTP services, and sends requests to the operator.
//!
//! This file parses the command line and turns errors into exit codes. Each subcommand has its own module, so start
//! reading at the `run` function of the module that interests you. The subcommands do the terminal and file I/O, and
//! leave most other work to library crates.
mod acl;
#[cfg(feature = "jemalloc")]
#[path = "../../broker/src/allocator.rs"]
mod allocator;
mod audit;
mod backup;
mod broker;
mod capture;
mod client;
mod client_files;
mod cluster;
mod completion;
mod connection;
mod connector;
mod console;
mod consume;
mod convert;
mod copy;
mod dev;
mod download_plugins;
mod duration;
mod group;
mod health;
mod help;
mod hints;
mod kubectl;
mod login;
mod manifest_files;
mod mirror;
mod next_steps;
mod output;
mod perf;
mod plugin;
mod produce;
mod profile;
mod progress;
mod queue;
mod quota;
mod registry;
mod request;
mod rest_proxy;
mod schema;
mod service;
mod settings;
#[cfg(test)]
mod shown_commands;
mod status;
mod store_options;
mod support_bundle;
mod tiered_storage;
mod top;
mod topic;
mod transaction;
mod user;
mod volume;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use output::{ClosedOutput, UsageError};

/// Exit code for wrong arguments, as of the argument parser.
const USAGE: u8 = 2;

/// Kafka-compatible streaming for Kubernetes.
#[derive(Debug, Parser)]
#[command(name = "odradek", version, about)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a local Kafka-compatible cluster for development and tests.
    Dev(Box<dev::Arguments>),
    /// Show whether all partitions are available, and otherwise what is wrong.
    Health(health::Arguments),
    /// Show the busiest partitions, topics and brokers.
    Top(top::Arguments),
    /// Show the id, the features and the controller of a cluster, and raise its feature level.
    Cluster(cluster::Arguments),
    /// List and describe brokers, and change their settings and log levels.
    #[command(alias = "brokers")]
    Broker(broker::Arguments),
    /// List, describe, create, change, delete and restore topics.
    #[command(alias = "topics")]
    Topic(topic::Arguments),
    /// List, describe, reset and delete consumer groups.
    #[command(alias = "groups")]
    Group(group::Arguments),
    /// List the connected clients, with their libraries and latencies.
    #[command(alias = "clients")]
    Client(client::Arguments),
    /// List, describe and abort transactions.
    Transaction(transaction::Arguments),
    /// List, create and delete users with a password (SCRAM).
    User(user::Arguments),
    /// List, create and delete access control lists (ACLs), and show what they allow.
    Acl(acl::Arguments),
    /// List, set and remove the quotas of users, client ids and IP addresses.
    #[command(alias = "quotas")]
    Quota(quota::Arguments),
    /// Save the connection settings of clusters, and select the one that commands use.
    #[command(alias = "profiles")]
    Profile(profile::Arguments),
    #[command(flatten)]
    Login(login::Command),
    /// Show who has changed, read or written what.
    Audit(audit::Arguments),
    /// Check the data directory of a broker.
    Volume(volume::Arguments),
    /// Check a bucket, show the state of tiered storage, and end a bucket conflict.
    TieredStorage(tiered_storage::Arguments),
    /// Show the state of the backup, and list, describe and verify its snapshots.
    #[command(alias = "backups")]
    Backup(backup::Arguments),
    /// Copy topics from another cluster with their offsets, and promote them or fail them over.
    #[command(alias = "mirrors")]
    Mirror(mirror::Arguments),
    /// Write lines from the standard input to a topic.
    Produce(produce::Arguments),
    /// Read the records of a topic.
    Consume(consume::Arguments),
    /// Copy selected records to another topic.
    Copy(copy::Arguments),
    /// Measure the throughput and the latency of any Kafka-compatible cluster.
    Perf(perf::Arguments),
    /// Create, inspect, purge and redrive queues, and post their jobs to a URL.
    #[command(alias = "queues")]
    Queue(queue::Arguments),
    /// List, register, check, import and delete schemas, and set their compatibility.
    #[command(alias = "schemas")]
    Schema(schema::Arguments),
    /// Serve web pages that show and search a cluster.
    Console(Box<console::Arguments>),
    /// Serve a schema registry with Confluent's API.
    Registry(Box<registry::Arguments>),
    /// Serve a REST proxy, which writes and reads records over HTTP.
    RestProxy(Box<rest_proxy::Arguments>),
    /// Write topics to Iceberg tables or plain files, each record exactly once.
    Capture(Box<capture::Arguments>),
    /// Write Odradek's resources for a cluster of Strimzi or Apache Kafka.
    Convert(Box<convert::Arguments>),
    /// Show the state of a Cluster or another resource on Kubernetes. Needs kubectl.
    Status(status::Arguments),
    #[command(flatten)]
    Request(request::Command),
    /// List, describe and restart Connectors on Kubernetes, and change their offsets. Needs kubectl.
    #[command(alias = "connectors")]
    Connector(connector::Arguments),
    /// Download the plugins of a Connect. The init container of its pods runs this.
    #[command(hide = true)]
    DownloadPlugins(download_plugins::Arguments),
    /// Write the client files of a User on Kubernetes to a directory. Needs kubectl.
    ClientFiles(client_files::Arguments),
    /// Collect the state of a cluster into one file, without secrets or records.
    SupportBundle(Box<support_bundle::Arguments>),
    /// Print a completion script for a shell.
    Completion(completion::Arguments),
}

/// The runtime of the commands. Brokers of `odradek dev` have their own threads.
fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    match arguments.command {
        Command::Dev(arguments) => dev::run(*arguments),
        Command::Health(arguments) => runtime()?.block_on(health::run(arguments)),
        Command::Top(arguments) => runtime()?.block_on(top::run(arguments)),
        Command::Cluster(arguments) => runtime()?.block_on(cluster::run(arguments)),
        Command::Broker(arguments) => runtime()?.block_on(broker::run(arguments)),
        Command::Topic(arguments) => runtime()?.block_on(topic::run(arguments)),
        Command::Group(arguments) => runtime()?.block_on(group::run(arguments)),
        Command::Client(arguments) => runtime()?.block_on(client::run(arguments)),
        Command::Transaction(arguments) => runtime()?.block_on(transaction::run(arguments)),
        Command::User(arguments) => runtime()?.block_on(user::run(arguments)),
        Command::Acl(arguments) => runtime()?.block_on(acl::run(arguments)),
        Command::Quota(arguments) => runtime()?.block_on(quota::run(arguments)),
        Command::Profile(arguments) => runtime()?.block_on(profile::run(arguments)),
        Command::Login(command) => runtime()?.block_on(login::run(command)),
        Command::Audit(arguments) => runtime()?.block_on(audit::run(arguments)),
        Command::Volume(arguments) => volume::run(arguments),
        Command::TieredStorage(arguments) => runtime()?.block_on(tiered_storage::run(arguments)),
        Command::Backup(arguments) => runtime()?.block_on(backup::run(arguments)),
        Command::Mirror(arguments) => runtime()?.block_on(mirror::run(arguments)),
        Command::Produce(arguments) => runtime()?.block_on(produce::run(arguments)),
        Command::Consume(arguments) => runtime()?.block_on(consume::run(arguments)),
        Command::Copy(arguments) => runtime()?.block_on(copy::run(arguments)),
        Command::Perf(arguments) => perf::run(&arguments),
        Command::Queue(arguments) => runtime()?.block_on(queue::run(arguments)),
        Command::Schema(arguments) => runtime()?.block_on(schema::run(arguments)),
        Command::Console(arguments) => runtime()?.block_on(console::run(*arguments)),
        Command::Registry(arguments) => runtime()?.block_on(registry::run(*arguments)),
        Command::RestProxy(arguments) => runtime()?.block_on(rest_proxy::run(*arguments)),
        Command::Capture(arguments) => runtime()?.block_on(capture::run(&arguments)),
        Command::Convert(arguments) => runtime()?.block_on(convert::run(&arguments)),
        Command::Status(arguments) => runtime()?.block_on(status::run(arguments)),
        Command::Request(command) => runtime()?.block_on(request::run(command)),
        Command::Connector(arguments) => runtime()?.block_on(connector::run(arguments)),
        Command::DownloadPlugins(arguments) => runtime()?.block_on(download_plugins::run(arguments)),
        Command::ClientFiles(arguments) => runtime()?.block_on(client_files::run(arguments)),
        Command::SupportBundle(arguments) => runtime()?.block_on(support_bundle::run(*arguments)),
        Command::Completion(arguments) => completion::run(&arguments, Arguments::command()),
    }
}

/// Parses the command line. Ends the process after `--help`, or with wrong arguments for which there is no hint.
fn parse() -> anyhow::Result<Arguments> {
    let mut command = help::arrange(plugin::adapt_help(Arguments::command()));
    let words = connection::command_first(std::env::args_os().collect());
    let matches = match command.try_get_matches_from_mut(&words) {
        Ok(matches) => matches,
        Err(error) => {
            return Err(UsageError(hints::find(&command, &error, &words).unwrap_or_else(|| error.exit())).into());
        }
    };
    Ok(Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut command).exit()))
}

fn main() -> ExitCode {
    let error = match parse().and_then(run) {
        Err(error) if !error.is::<ClosedOutput>() => error,
        outcome => {
            odradek_assembly::logging::finish(None);
            return outcome.unwrap_or(ExitCode::SUCCESS);
        }
    };
    odradek_assembly::logging::finish(Some(&format!("odradek: {}\n", plugin::adapt(next_steps::message(&error)))));
    let is_invalid = matches!(error.downcast_ref(), Some(odradek_admin::Error::Invalid { .. }));
    if is_invalid || error.is::<UsageError>() { ExitCode::from(USAGE) } else { ExitCode::FAILURE }
}
