// SPDX-License-Identifier: Apache-2.0
//! `odradek login`, `odradek token` and `odradek logout`: a person logs in at the company's OpenID provider, and all
//! commands then use the stored tokens.
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use odradek_client::{Sasl, TokenSource as _};
use serde_json::json;

use crate::acl::why::with_groups;
use crate::connection::{ClusterOptions, device_flow};
use crate::output::{self, Output};

const LOGIN_EXAMPLES: &str = "\
Example:
  odradek login --profile prod

The profile, or the file of --command-config, names the cluster and the provider:
  bootstrap.servers=kafka.example.com:9094
  security.protocol=SASL_SSL
  sasl.mechanism=OAUTHBEARER
  odradek.login.issuer=https://id.example.com
  odradek.login.client.id=odradek-cli";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Log in with your company account, in a browser on any device.
    #[command(after_help = LOGIN_EXAMPLES)]
    Login(Arguments),
    /// Print an access token of your login, for other tools.
    #[command(after_help = "Example:\n  odradek token --profile prod")]
    Token(Arguments),
    /// Remove the tokens of your login from this machine.
    #[command(after_help = "Example:\n  odradek logout --profile prod")]
    Logout(Arguments),
}

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

pub(crate) async fn run(command: Command) -> Result<ExitCode> {
    match command {
        Command::Login(arguments) => log_in(&arguments).await?,
        Command::Token(Arguments { cluster, output }) => {
            let token = cluster.stored_login()?.token().await?;
            output::print_result(output, &json!({"accessToken": token}), |_| format!("{token}\n"))?;
        }
        Command::Logout(Arguments { cluster, output }) => {
            let removed = cluster.stored_login()?.remove().await?;
            let text = if removed { "You are logged out.\n" } else { "You were not logged in.\n" };
            output::print_result(output, &json!({"removed": removed}), |_| text.to_owned())?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn log_in(arguments: &Arguments) -> Result<()> {
    let login = arguments.cluster.stored_login()?;
    let (endpoint, tokens) = device_flow::log_in(&login.provider).await?;
    if tokens.refresh_token.is_none() {
        output::note(
            "odradek: the provider has issued no refresh token, so this login ends with its first access token; try \
             adding offline_access to odradek.login.scope",
        );
    }
    login.save(&endpoint, tokens).await?;
    let client = arguments.cluster.connect().await;
    let client = client.context("the provider's tokens are stored, but the login at the cluster has failed")?;
    let identity = client.config().sasl.as_ref().and_then(Sasl::identity);
    let (principal, groups) = identity.as_ref().map(|identity| (&identity.principal, &identity.groups)).unzip();
    output::print_result(arguments.output, &json!({"principal": principal, "groups": groups}), |_| match &identity {
        Some(identity) => format!("You are {}.\n", with_groups(&identity.principal, &identity.groups)),
        None => "You are logged in. These brokers do not report your name.\n".to_owned(),
    })
}
