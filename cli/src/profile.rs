// SPDX-License-Identifier: Apache-2.0
//! `odradek profile`: saves the connection settings of clusters under names, and selects the one that commands use.
mod create;

use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::json;

use crate::connection::{BOOTSTRAP_VARIABLE, CONFIG_VARIABLE, ClusterOptions, PROFILE_VARIABLE, Properties, profile};
use crate::output::{self, Output, UsageError, or_dash};

const EXAMPLES: &str = "\
Examples:
  odradek profile create laptop --bootstrap-server 127.0.0.1:9092
  odradek profile use laptop
  odradek profile list

Commands use the selected profile unless --profile, --bootstrap-server, --command-config or one of
their variables chooses a cluster. Profiles are files in ~/.config/odradek/profiles.";

/// Save the connection settings of clusters, and select the one that commands use.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text, global = true)]
    output: Output,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Save the addresses, the TLS settings and the account of a cluster under a name.
    Create(create::Arguments),
    /// List the profiles, without their secrets.
    #[command(alias = "ls", after_help = "Example:\n  odradek profile list --output json")]
    List,
    /// Print the name of the selected profile. The exit code is 1 if there is none.
    #[command(after_help = "Example:\n  odradek profile current")]
    Current,
    /// Select the profile that commands use by default.
    #[command(alias = "select", after_help = "Examples:\n  odradek profile use laptop\n  odradek profile use --none")]
    Use {
        /// Name of the profile.
        #[arg(value_parser = profile::parse_name, required_unless_present = "none")]
        name: Option<String>,
        /// Select no profile, so that commands use 127.0.0.1:9092 again.
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// Delete a profile with the secrets in it, and the tokens of its login.
    #[command(after_help = "Example:\n  odradek profile delete laptop --yes")]
    Delete {
        /// Name of the profile.
        #[arg(value_parser = profile::parse_name)]
        name: String,
        /// Do not ask for a confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

/// A profile in the list. It must contain no secret.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Listed {
    name: String,
    selected: bool,
    path: String,
    bootstrap_servers: Option<String>,
    security_protocol: Option<String>,
    /// Why the file cannot be read.
    error: Option<String>,
}

pub(crate) async fn run(Arguments { command, output }: Arguments) -> Result<ExitCode> {
    match command {
        Command::Create(arguments) => create::run(arguments, output)?,
        Command::List => output::print_result(output, &list()?, |all| table(all))?,
        Command::Current => {
            let name =
                profile::selected()?.context("no profile is selected; `odradek profile use NAME` selects one")?;
            output::print_result(output, &json!({"name": name}), |_| format!("{name}\n"))?;
        }
        Command::Use { name, none } => select(name.as_deref().filter(|_| !none), output)?,
        Command::Delete { name, yes } => {
            let path = profile::find(&name).map_err(UsageError)?;
            output::confirm(&format!("Delete profile {name}, with the passwords and keys in it?"), yes)?;
            // Without the profile, `odradek logout` could no longer find the tokens.
            if let Ok(login) = ClusterOptions::of_file(&path).stored_login() {
                login.remove().await?;
            }
            std::fs::remove_file(&path).with_context(|| format!("cannot delete {}", path.display()))?;
            let was_selected = profile::selected()?.as_ref() == Some(&name);
            if was_selected {
                profile::select(None)?;
            }
            let end = if was_selected { "; no profile is selected now" } else { "" };
            output::print_result(output, &json!({"deleted": name}), |_| format!("deleted profile {name}{end}\n"))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn select(name: Option<&str>, output: Output) -> Result<()> {
    name.map(profile::find).transpose().map_err(UsageError)?;
    profile::select(name)?;
    for variable in [BOOTSTRAP_VARIABLE, CONFIG_VARIABLE, PROFILE_VARIABLE] {
        if std::env::var_os(variable).is_some_and(|value| !value.is_empty()) {
            output::note(&format!("odradek: {variable} is set, and takes precedence over the selection"));
        }
    }
    output::print_result(output, &json!({"selected": name}), |_| match name {
        Some(name) => format!("commands now use profile {name}\n"),
        None => "no profile is selected\n".to_owned(),
    })
}

fn list() -> Result<Vec<Listed>> {
    let selected = profile::selected()?;
    let describe = |name: String| {
        let path = profile::path(&name)?;
        let settings = Properties::read(&path);
        let value =
            |setting, default: &str| settings.as_ref().ok().map(|all| all.get(setting).unwrap_or(default).to_owned());
        Ok(Listed {
            selected: selected.as_ref() == Some(&name),
            name,
            path: path.display().to_string(),
            bootstrap_servers: value("bootstrap.servers", "127.0.0.1:9092"),
            security_protocol: value("security.protocol", "PLAINTEXT"),
            error: settings.as_ref().err().map(|error| format!("{error:#}")),
        })
    };
    profile::names()?.into_iter().map(describe).collect()
}

fn table(profiles: &[Listed]) -> String {
    let rows = profiles.iter().map(|one| {
        let mark = if one.selected { "*" } else { "" };
        [
            mark.to_owned(),
            one.name.clone(),
            or_dash(one.bootstrap_servers.as_ref()),
            or_dash(one.security_protocol.as_ref()),
        ]
    });
    let errors: Vec<_> = profiles.iter().filter_map(|one| one.error.clone()).collect();
    output::table(["SELECTED", "PROFILE", "BOOTSTRAP SERVERS", "PROTOCOL"], rows) + &output::notes(&errors)
}
