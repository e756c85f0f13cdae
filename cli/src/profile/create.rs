// SPDX-License-Identifier: Apache-2.0
//! `odradek profile create`: builds the settings of a profile from a file and from options, checks them, and saves them.
use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use clap::{ArgGroup, Args};
use serde_json::json;

use crate::connection::{Properties, check_settings, parse_address, profile};
use crate::output::{self, Output, UsageError};
use crate::user::read_password;

const EXAMPLES: &str = "\
Examples:
  With TLS and a password, which is read from the standard input or asked for:
    odradek profile create prod --bootstrap-server kafka.example.com:9094 --user alice < password.txt

  From the file of a Java client, such as the one that `odradek client-files` writes:
    odradek profile create staging --from client.properties --bootstrap-server staging.example.com:9094

Only you can read the saved file, which contains the password as plain text.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(group = ArgGroup::new("source").required(true).multiple(true).args(["bootstrap_server", "from"]))]
pub(super) struct Arguments {
    /// Name of the profile.
    #[arg(value_parser = profile::parse_name)]
    name: String,
    /// Addresses of brokers.
    #[arg(short, long, visible_alias = "brokers", value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = parse_address)]
    bootstrap_server: Vec<String>,
    /// Begin with the settings in this file of Kafka's Java client. The other options take precedence.
    #[arg(long, value_name = "FILE", alias = "command-config")]
    from: Option<PathBuf>,
    /// Log in as this user. Unless other settings say otherwise, this selects SASL_SSL and SCRAM-SHA-512.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// URL of the cluster's schema registry.
    #[arg(long, value_name = "URL")]
    registry: Option<String>,
    /// A setting of Kafka's Java client, such as ssl.truststore.location=ca.crt; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_setting)]
    set: Vec<(String, String)>,
    /// Replace a profile that has this name.
    #[arg(long)]
    overwrite: bool,
}

fn parse_setting(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, for example security.protocol=SSL")?;
    Ok((name.to_owned(), value.to_owned()))
}

pub(super) fn run(arguments: Arguments, output: Output) -> Result<()> {
    let (name, overwrite) = (arguments.name.clone(), arguments.overwrite);
    let path = profile::path(&name)?;
    ensure!(overwrite || !path.exists(), "profile {name} exists already; --overwrite replaces it");
    let settings = build_settings(arguments)?;
    if settings.get("bootstrap.servers").is_none() {
        return Err(UsageError("the file has no bootstrap.servers; add --bootstrap-server".to_owned()).into());
    }
    check_settings(&settings).map_err(|error| UsageError(format!("{error:#}")))?;
    profile::write_private(&path, &settings.text(), overwrite)
        .with_context(|| format!("cannot write {}", path.display()))?;
    let path = path.display().to_string();
    output::print_result(output, &json!({"name": name, "path": path}), |_| {
        format!(
            "saved profile {name} in {path}\nselect it with `odradek profile use {name}`, or pass --profile {name}\n"
        )
    })
}

fn build_settings(arguments: Arguments) -> Result<Properties> {
    let file = arguments.from.as_deref().map(Properties::read).transpose()?.unwrap_or_default();
    let mut settings: BTreeMap<_, _> = file.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    settings.extend(arguments.set);
    if !arguments.bootstrap_server.is_empty() {
        settings.insert("bootstrap.servers".to_owned(), arguments.bootstrap_server.join(","));
    }
    settings.extend(arguments.registry.map(|url| ("schema.registry.url".to_owned(), url)));
    if let Some(user) = arguments.user {
        add_account(&mut settings, user)?;
    }
    // A profile is used in every working directory.
    for (name, value) in &mut settings {
        if name.ends_with("store.location") && !value.is_empty() {
            *value = std::path::absolute(&*value)?.display().to_string();
        }
    }
    Ok(settings.into_iter().collect())
}

fn add_account(settings: &mut BTreeMap<String, String>, user: String) -> Result<()> {
    let protocol = settings.entry("security.protocol".to_owned()).or_insert_with(|| "SASL_SSL".to_owned());
    if !protocol.to_ascii_uppercase().starts_with("SASL_") {
        return Err(
            UsageError(format!("--user needs security.protocol SASL_SSL or SASL_PLAINTEXT, not {protocol}")).into()
        );
    }
    let module =
        match settings.entry("sasl.mechanism".to_owned()).or_insert_with(|| "SCRAM-SHA-512".to_owned()).as_str() {
            "PLAIN" => "plain.PlainLoginModule",
            "SCRAM-SHA-256" | "SCRAM-SHA-512" => "scram.ScramLoginModule",
            other => {
                return Err(UsageError(format!("--user needs a sasl.mechanism with a password, not {other}")).into());
            }
        };
    let account = read_password(user)?;
    if account.password.is_empty() {
        return Err(UsageError("the password is empty; pass it on the standard input".to_owned()).into());
    }
    let [user, password] =
        [&account.name, &account.password].map(|text| text.replace('\\', "\\\\").replace('"', "\\\""));
    let login =
        format!("org.apache.kafka.common.security.{module} required username=\"{user}\" password=\"{password}\";");
    settings.insert("sasl.jaas.config".to_owned(), login);
    Ok(())
}
