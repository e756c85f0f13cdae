// SPDX-License-Identifier: Apache-2.0
//! `odradek schema`: lists, describes, registers, checks and deletes the schemas of any registry with Confluent's API.
mod file;
mod import;
mod setting;

use std::fmt::Write as _;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use odradek_registry_client::{
    Compatibility, Loader, Reasons, Registry, Setting, SubjectDescription, SubjectSummary, SubjectVersion,
    explain_refusal,
};
use serde_json::json;

use crate::connection::ClusterOptions;
use crate::connection::registry::RegistryAddress;
use crate::output::{self, Output, count, joined, or_dash};
use file::SchemaFile;

const EXAMPLES: &str = "\
Examples:
  odradek schema register orders-value order.avsc
  odradek schema check orders-value order.avsc
  odradek schema describe orders-value
  odradek produce orders --value-schema latest < order.json";

/// List, register, check, import and delete schemas, and set their compatibility.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    registry: RegistryAddress,
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text, global = true)]
    output: Output,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the subjects, each with its latest version.
    #[command(after_help = "Example:\n  odradek schema list")]
    List,
    /// Show the versions and the compatibility level of a subject, and the text of one version.
    #[command(after_help = "Example:\n  odradek schema describe orders-value --version 1")]
    Describe {
        /// Name of the subject.
        #[arg(value_parser = NonEmptyStringValueParser::new(), required_unless_present = "id")]
        subject: Option<String>,
        /// Show the first subject and version that have the schema with this id, as it occurs in a record.
        #[arg(long, value_name = "ID", conflicts_with_all = ["subject", "version"])]
        id: Option<i32>,
        /// The version to show. By default the latest.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
        version: Option<i32>,
    },
    /// Add a version to a subject, unless the subject has this schema already.
    #[command(after_help = "Example:\n  odradek schema register orders-value order.avsc")]
    Register(SchemaFile),
    /// Check that a schema is valid and compatible with a subject; otherwise the exit code is 1. Changes nothing.
    #[command(after_help = "Example:\n  odradek schema check orders-value order.avsc")]
    Check(SchemaFile),
    /// Delete a subject, or one of its versions. Its records stay readable.
    #[command(after_help = "Example:\n  odradek schema delete orders-value --version 1 --yes")]
    Delete {
        /// Name of the subject.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        subject: String,
        /// Delete only this version.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
        version: Option<i32>,
        /// Also remove the schemas. Their records cannot be decoded any more, unless another subject has the schema.
        #[arg(long)]
        permanent: bool,
        /// Do not ask for a confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Show or set the compatibility level, which decides what the next version of a subject may change.
    #[command(after_help = setting::COMPATIBILITY_EXAMPLES)]
    Compatibility(setting::Arguments),
    /// Show or set the mode, which decides whether a subject accepts new versions.
    #[command(after_help = setting::MODE_EXAMPLES)]
    Mode(setting::Arguments),
    Import(import::Arguments),
}

pub(crate) async fn run(arguments: Arguments) -> Result<ExitCode> {
    let (registry, output) = (arguments.registry.require(&arguments.cluster).await?, arguments.output);
    match arguments.command {
        Command::List => {
            let row = |one: &SubjectSummary| {
                [one.subject.clone(), one.format.clone(), one.version.to_string(), one.id.to_string()]
            };
            let all = registry.summaries(&registry.subjects().await?).await?;
            output::print_result(output, &all, |all| {
                output::table(["SUBJECT", "FORMAT", "VERSION", "ID"], all.iter().map(row))
            })?;
        }
        Command::Describe { subject, version, id } => {
            let (subject, version) = match id {
                Some(id) => find_version(&registry, id).await?,
                None => (subject.unwrap_or_default(), version),
            };
            output::print_result(output, &registry.describe(&subject, version).await?, describe)?;
        }
        Command::Register(schema) => {
            let registered = registry
                .register(&schema.subject, &schema.read(&registry).await?, schema.normalize)
                .await
                .map_err(|error| {
                    let reasons = explain_refusal(&error, &schema.file.to_string_lossy(), &schema.subject);
                    reasons.map_or_else(|| error.into(), anyhow::Error::msg)
                })?;
            output::print_result(output, &registered, |SubjectVersion { subject, version, id, .. }| {
                format!("{} is version {version} of {subject}, with id {id}\n", schema.file.display())
            })?;
        }
        Command::Check(schema) => return check(&registry, &schema, output).await,
        Command::Compatibility(arguments) => {
            Box::pin(setting::run(&registry, Setting::Compatibility, &arguments, output)).await?;
        }
        Command::Mode(arguments) => Box::pin(setting::run(&registry, Setting::Mode, &arguments, output)).await?,
        Command::Import(arguments) => return Box::pin(import::run(&registry, &arguments, output)).await,
        Command::Delete { subject, version, permanent, yes } => {
            let what = version.map_or_else(|| "all versions".to_owned(), |number| format!("version {number}"));
            let how = if permanent { " permanently" } else { "" };
            output::confirm(&format!("Delete {what} of {subject}{how}?"), yes)?;
            let versions = registry.delete(&subject, version, permanent).await?;
            let result = json!({"subject": subject, "versions": versions, "permanent": permanent});
            output::print_result(output, &result, |_| {
                format!("deleted {} of {subject}{how}\n", count(versions.len(), "version"))
            })?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn find_version(registry: &Registry, id: i32) -> Result<(String, Option<i32>)> {
    let first = registry.versions_of_id(id, "").await?.into_iter().min();
    let (subject, version) = first.with_context(|| format!("only deleted versions have the schema with id {id}"))?;
    Ok((subject, Some(version.try_into()?)))
}

fn describe(description: &SubjectDescription) -> String {
    let SubjectVersion { subject, version, id, definition } = &description.selected;
    let (versions, level) = (joined(&description.versions), or_dash(description.compatibility.as_ref()));
    let mut text = format!("subject {subject}: versions {versions}, compatibility {level}\n");
    let _ = writeln!(text, "version {version}: {}, id {id}", definition.format());
    for one in definition.references.iter().flatten() {
        let _ = writeln!(text, "reference {}: version {} of {}", one.name, one.version, one.subject);
    }
    format!("{text}\n{}\n", definition.indented().trim_end())
}

async fn check(registry: &Registry, schema: &SchemaFile, output: Output) -> Result<ExitCode> {
    let (subject, file, definition) = (&schema.subject, schema.file.display(), schema.read(registry).await?);
    let is_new = registry.versions(subject).await?.is_empty();
    if is_new {
        // A server that is no registry also responds with 404, and some registries do not parse the schema of a new subject.
        registry.subjects().await?;
        Loader::default().validate(registry, subject, definition.clone()).await.with_context(|| file.to_string())?;
    }
    // Even for a new subject, only the registry knows which validations its settings require.
    let Compatibility { compatible, messages } = match registry.check(subject, &definition, schema.normalize).await {
        Err(error) if is_new && error.is_not_found() => Compatibility { compatible: true, messages: Vec::new() },
        outcome => outcome.with_context(|| file.to_string())?,
    };
    let result = json!({"subject": subject, "compatible": compatible, "newSubject": is_new, "messages": messages});
    output::print_result(output, &result, |_| match (is_new, compatible) {
        (true, true) => format!("{file} is valid, and would be the first version of {subject}\n"),
        (false, true) => format!("{file} is compatible with {subject}\n"),
        (_, false) => {
            let reasons = Reasons::parse(messages.iter().map(String::as_str));
            let headline = reasons.headline(&file.to_string(), subject) + "\n";
            reasons.sentences.iter().fold(headline, |text, reason| text + "  " + reason + "\n")
        }
    })?;
    Ok(if compatible { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
