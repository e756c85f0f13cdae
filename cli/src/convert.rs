// SPDX-License-Identifier: Apache-2.0
//! `odradek convert`: writes Odradek's resources for another Kafka cluster, and reports what could not be converted.
mod bootstrap;
mod input;

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, ValueEnum};
use odradek_convert::resource::Target;
use odradek_convert::{Conversion, Severity, names, strimzi};

use crate::output::{self, ClosedOutput, UsageError, count};

#[derive(Debug, Args)]
#[command(after_help = "\
Each field that is lost gets a line on the standard error.
The exit code is 1 if a loss concerns security.

Examples:
  odradek convert strimzi/ --namespace events > odradek.yaml
  odradek convert strimzi/ --namespace events --output commands > copy-secrets.sh
  odradek convert --from-bootstrap kafka:9093 --command-config admin.properties --cluster main > odradek.yaml")]
pub(crate) struct Arguments {
    /// Files or directories with Strimzi's Kafka, KafkaNodePool, KafkaTopic, KafkaUser, KafkaBridge, KafkaConnect,
    /// KafkaConnector, KafkaMirrorMaker2 and KafkaRebalance, as YAML or JSON. Defaults to - (standard input).
    #[arg(value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Namespace of the new resources. Defaults to the namespace of the old ones.
    #[arg(long, short, value_parser = namespace)]
    namespace: Option<String>,
    /// Name of the new Cluster. Defaults to the name of the Kafka resource, or to kafka with --from-bootstrap.
    #[arg(long, value_name = "NAME", value_parser = cluster_name)]
    cluster: Option<String>,
    /// Let the operator create new CAs and passwords, instead of referring to copies of Strimzi's Secrets.
    #[arg(long)]
    new_credentials: bool,
    #[command(flatten)]
    running: bootstrap::Arguments,
    /// What to print.
    #[arg(long, short, value_enum, default_value_t = Format::Yaml)]
    output: Format,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// The resources.
    Yaml,
    /// A shell script that copies the Secrets to which the resources refer. Needs kubectl.
    Commands,
    /// With --from-bootstrap: a bash script that adds the ACLs, quotas and users that resources cannot express to the
    /// new cluster.
    Access,
    /// The Mirrors that can copy a running cluster, or replace a KafkaMirrorMaker2 that does not rename topics. They make
    /// their topics read-only, so they are not among the resources.
    Mirrors,
    /// One object with resources, mirrors, findings and commands.
    Json,
}

fn namespace(name: &str) -> Result<String, &'static str> {
    names::is_namespace(name).then(|| name.to_owned()).ok_or("use at most 63 of a-z, 0-9 and -")
}

fn cluster_name(name: &str) -> Result<String, &'static str> {
    names::is_cluster_name(name)
        .then(|| name.to_owned())
        .ok_or("use at most 32 of a-z, 0-9 and -, and begin with a letter")
}

pub(crate) async fn run(arguments: &Arguments) -> Result<ExitCode> {
    let target = Target { namespace: arguments.namespace.clone(), cluster: arguments.cluster.clone() };
    let conversion = if !arguments.running.from_bootstrap.is_empty() {
        bootstrap::convert(&arguments.running, target).await?
    } else if arguments.output == Format::Access {
        return Err(UsageError("--output access needs --from-bootstrap".to_owned()).into());
    } else {
        from_strimzi(arguments, target)?
    };
    print(&conversion, arguments.output)
}

fn from_strimzi(arguments: &Arguments, target: Target) -> Result<Conversion> {
    let files = input::read(&arguments.paths).map_err(|error| UsageError(format!("{error:#}")))?;
    let options = strimzi::Options { target, has_new_credentials: arguments.new_credentials };
    Ok(strimzi::convert(&files, &options).map_err(|error| UsageError(output::escaped(&error.to_string())))?)
}

/// Prints the result, and the findings to the standard error. Returns the exit code.
fn print(conversion: &Conversion, format: Format) -> Result<ExitCode> {
    let printed = match format {
        Format::Yaml => output::print(&conversion.yaml()),
        Format::Commands => output::print(&format!("#!/bin/sh\nset -eu\n{}\n", conversion.commands.join("\n"))),
        Format::Access => output::print(&bootstrap::access_script(conversion)),
        Format::Mirrors => output::print(&conversion.mirrors_yaml()),
        Format::Json => output::print_json(conversion),
    };
    // A closed pipe must not hide the findings, nor their exit code.
    printed.or_else(|error| if error.is::<ClosedOutput>() { Ok(()) } else { Err(error) })?;
    let security = conversion.count(Severity::Security);
    if format != Format::Json {
        let mut stderr = std::io::stderr().lock();
        // The most important ones come last, and stay on the screen.
        let mut findings: Vec<_> = conversion.findings.iter().collect();
        findings.sort_by_key(|finding| finding.severity);
        for finding in findings {
            let _ = writeln!(stderr, "{}", output::escaped(&finding.to_string()));
        }
        let written = if format == Format::Mirrors { conversion.mirrors() } else { conversion.resources() };
        let resources = count(written.len(), "resource");
        let lost = conversion.count(Severity::Lost) + security;
        let _ = writeln!(stderr, "{resources} written; losses: {lost}, of which concern security: {security}");
        if format == Format::Yaml && !conversion.commands.is_empty() {
            let secrets = count(conversion.commands.len(), "Secret");
            let _ =
                writeln!(stderr, "Copy {secrets} before you apply the resources: --output commands prints the script");
        }
    }
    Ok(if security == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
