// SPDX-License-Identifier: Apache-2.0
//! `odradek support-bundle`: collects the state of a cluster into one file that can be given to others.
//!
//! Three layers keep secrets and records out of the file. `kafka.rs` and `kubernetes.rs` never ask for Secrets, records
//! or the logs of foreign programs. `allow_list.rs` keeps only the texts of Kubernetes objects that it knows. Finally,
//! `archive.rs` passes every remaining text through `redaction.rs`. `docs/guides/support-bundle.md` lists the content.
mod allow_list;
mod archive;
mod collector;
mod kafka;
mod kubernetes;
mod metrics;
mod redaction;

use std::convert::Infallible;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use http::Uri;
use odradek_assembly::signals::StopSignals;
use serde::Serialize;

use crate::connection::ClusterOptions;
use crate::kubectl::KubectlOptions;
use crate::output::{self, Output, UsageError, count, size};
use archive::{Archive, Summary};
use collector::Collector;
use kubernetes::Kubernetes;

const EXAMPLES: &str = "\
Examples:
  Collect what the brokers report through Kafka's protocol:
    odradek support-bundle

  Collect the resources, events, logs and metrics of the Cluster orders on Kubernetes:
    odradek support-bundle orders --namespace shop

  Collect both into a file of your choice:
    odradek support-bundle orders -n shop --command-config admin.properties --file case.tar.gz

The bundle names topics, groups, users and hosts, so look through it before you share it. Parts that
cannot be collected are listed, and the exit code is 1 only if nothing could be collected.";

/// Collect the state of a cluster into one file, without secrets or records.
///
/// The file contains versions, settings, health and metrics. With the name of a Cluster on Kubernetes, it also contains
/// resources, events and logs, which needs kubectl. The command changes nothing in the cluster.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Name of a Cluster on Kubernetes. Kafka's protocol is then used only if a connection option is given too.
    #[arg(value_name = "CLUSTER", value_parser = parse_name)]
    name: Option<String>,
    /// The file to create; by default odradek-support-TIME.tar.gz. An existing file is never replaced.
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// A broker's metrics outside of Kubernetes, such as `http://kafka-0:9404/metrics`; may be repeated.
    #[arg(long = "metrics-url", value_name = "URL")]
    metrics_urls: Vec<Uri>,
    /// How many of the last lines to collect from each log.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    log_lines: u32,
    /// Namespace of the operator; by default all namespaces are searched.
    #[arg(long, value_name = "NAMESPACE", requires = "name")]
    operator_namespace: Option<String>,
    /// Stop collecting after this time, and write what is there. Ctrl-C does the same.
    #[arg(long, value_name = "DURATION", default_value = "3m", value_parser = crate::duration::parse_ms)]
    timeout: i64,
    #[command(flatten)]
    kubectl: KubectlOptions,
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Format of the result.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

impl Arguments {
    /// Beside the name of a Cluster, the selected profile and the default address may belong to another cluster.
    fn asks_brokers(&self) -> bool {
        self.name.is_none() || self.cluster.names_cluster()
    }
}

/// What the command prints.
#[derive(Debug, Serialize)]
struct Report {
    file: String,
    bytes: u64,
    #[serde(flatten)]
    summary: Summary,
}

fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_valid = text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.chars().all(|character| character.is_ascii_alphanumeric() || ".-".contains(character));
    is_valid.then(|| text.to_owned()).ok_or("expected the name of a Cluster, such as orders")
}

pub(crate) async fn run(arguments: Arguments) -> Result<ExitCode> {
    if arguments.name.is_none() && (arguments.kubectl.namespace().is_some() || arguments.kubectl.names_kubeconfig()) {
        let message = "--namespace, --context and --kubeconfig need the name of a Cluster, as in `odradek \
                       support-bundle orders`";
        return Err(UsageError(message.to_owned()).into());
    }
    let mut stop = StopSignals::listen()?;
    let name = jiff::Timestamp::now().strftime("odradek-support-%Y%m%dT%H%M%SZ").to_string();
    let path = arguments.file.clone().unwrap_or_else(|| format!("{name}.tar.gz").into());
    let archive = Archive::create(&path, name)?;

    let collector = Collector::default();
    let variables =
        std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let settings = if arguments.asks_brokers() { arguments.cluster.file_settings() } else { Vec::new() };
    for (name, value) in settings.into_iter().chain(variables) {
        collector.secrets.borrow_mut().learn(&name, &value);
    }
    let limit = Duration::from_millis(arguments.timeout.unsigned_abs());
    let end_early = async {
        collector.end(tokio::select! {
            () = tokio::time::sleep(limit) => "--timeout was reached",
            _ = stop.requested() => "the command was interrupted",
        });
        std::future::pending::<Infallible>().await
    };
    tokio::select! {
        () = Box::pin(collect(&arguments, &collector)) => {}
        never = end_early => match never {},
    }

    let (summary, bytes) = archive.write(collector.finish()?)?;
    let code = if summary.files.is_empty() { ExitCode::FAILURE } else { ExitCode::SUCCESS };
    output::print_result(arguments.output, &Report { file: path.display().to_string(), bytes, summary }, text)?;
    Ok(code)
}

async fn collect(arguments: &Arguments, collector: &Collector) {
    let brokers = async {
        if arguments.asks_brokers() {
            kafka::collect(collector, &arguments.cluster).await;
        } else {
            collector.note_missing("kafka", "no --profile, --command-config or --bootstrap-server was given");
        }
    };
    let platform = async {
        if let Some(cluster) = &arguments.name {
            let Arguments { kubectl, operator_namespace, log_lines, .. } = arguments;
            let operator_namespace = operator_namespace.as_deref();
            Kubernetes { collector, kubectl, cluster, operator_namespace, log_lines: *log_lines }.collect().await;
        } else if arguments.metrics_urls.is_empty() {
            collector.note_missing("metrics", "neither a Cluster on Kubernetes nor --metrics-url was given");
        }
    };
    tokio::join!(Box::pin(brokers), Box::pin(platform), metrics::collect(collector, &arguments.metrics_urls));
}

fn text(report: &Report) -> String {
    let files = count(report.summary.files.len(), "file");
    let mut text = format!("Wrote {} ({}) with a summary and {files}.\n", report.file, size(report.bytes as i64));
    if !report.summary.missing.is_empty() {
        text.push_str("\nMissing or incomplete:\n");
    }
    for missing in &report.summary.missing {
        let _ = writeln!(text, "  {}: {}", missing.part, missing.reason);
    }
    text + "\nThe bundle names topics, groups, users and hosts. Look through it before you share it.\n"
}
