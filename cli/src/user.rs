// SPDX-License-Identifier: Apache-2.0
//! `odradek user`: lists, creates and deletes users with a password.
use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use odradek_admin::user::{self, NewPassword};
use odradek_client::Client;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use serde_json::json;

use crate::connection::ClusterOptions;
use crate::output::{self, Output, UsageError, joined};

/// Maximum size of a password. A longer input is probably the wrong file.
const MAX_PASSWORD_BYTES: u64 = 4096;

const EXAMPLES: &str = "\
Examples:
  odradek user list
  odradek user create billing
  odradek user password billing < password.txt
  odradek user delete billing

  On Kubernetes, prefer a User resource. The operator reverts changes of its users.";

const CREATE_EXAMPLES: &str = "\
Examples:
  Ask for the password:
    odradek user create billing

  Read it from the standard input; a line end at its end does not count:
    odradek user create billing < password.txt";

/// List, create and delete users with a password (SCRAM).
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text, global = true)]
    output: Output,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the users with a password. Accounts with certificates or tokens are not stored in the cluster.
    #[command(after_help = "Example:\n  odradek user list --output json")]
    List,
    /// Create a user for SCRAM-SHA-256 and SCRAM-SHA-512. The password comes from the standard input.
    #[command(after_help = CREATE_EXAMPLES)]
    Create {
        /// Name of the user.
        user: String,
    },
    /// Change the password of a user. The password is read from the standard input. Open connections stay open.
    #[command(after_help = "Example:\n  odradek user password billing")]
    Password {
        /// Name of the user.
        user: String,
    },
    /// Delete users. Their ACLs, quotas and open connections stay.
    #[command(after_help = "Example:\n  odradek user delete billing --yes")]
    Delete {
        /// Names of the users.
        #[arg(required = true)]
        users: Vec<String>,
        /// Do not ask for a confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let mut client = arguments.cluster.connect().await?;
    let output = arguments.output;
    match arguments.command {
        Command::List => output::print_result(output, &user::list(&mut client).await?, |users| {
            output::table(
                ["USER", "MECHANISMS"],
                users.iter().map(|user| [user.name.clone(), joined(&user.mechanisms)]),
            )
        })?,
        Command::Create { user: name } => {
            let created = user::create(&mut client, &read_password(name)?).await?;
            output::print_result(output, &created, |user| format!("created user {}\n", output::escaped(&user.name)))?;
        }
        Command::Password { user: name } => {
            // A wrong name is reported before the prompt.
            user::describe(&mut client, &name).await?;
            let changed = user::set_password(&mut client, &read_password(name)?).await?;
            output::print_result(output, &changed, |user| {
                format!("changed the password of user {}\n", output::escaped(&user.name))
            })?;
        }
        Command::Delete { users, yes } => delete(&mut client, output, &users, yes).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Asks twice on a terminal; otherwise reads one line, which must be the whole input.
pub(crate) fn read_password(name: String) -> anyhow::Result<NewPassword> {
    let mut text = String::new();
    if io::stdin().is_terminal() {
        text = ask_without_echo(&format!("Password of {name}: "))?;
        if ask_without_echo("Repeat it: ")? != text {
            bail!("the passwords differ, nothing was changed");
        }
    } else {
        io::stdin().take(MAX_PASSWORD_BYTES + 1).read_to_string(&mut text).context("cannot read the password")?;
    }
    let line = text.strip_suffix('\n').unwrap_or(&text);
    let password = line.strip_suffix('\r').unwrap_or(line);
    if text.len() as u64 > MAX_PASSWORD_BYTES || password.contains('\n') {
        let problem =
            format!("the standard input must be one line of at most {MAX_PASSWORD_BYTES} bytes: the password");
        return Err(UsageError(problem).into());
    }
    Ok(NewPassword { name, password: password.to_owned() })
}

fn ask_without_echo(prompt: &str) -> anyhow::Result<String> {
    let input = io::stdin();
    let before = tcgetattr(&input)?;
    let mut silent = before.clone();
    silent.local_modes.remove(LocalModes::ECHO);
    silent.local_modes.insert(LocalModes::ECHONL);
    tcsetattr(&input, OptionalActions::Now, &silent)?;
    let mut line = String::new();
    let read = write!(io::stderr(), "{prompt}").and_then(|()| input.lock().read_line(&mut line));
    tcsetattr(&input, OptionalActions::Now, &before)?;
    read.context("cannot read the password")?;
    Ok(line)
}

async fn delete(client: &mut Client, output: Output, users: &[String], yes: bool) -> anyhow::Result<()> {
    // Nothing is deleted if one of the names is wrong.
    for name in users {
        user::describe(client, name).await?;
    }
    let noun = if users.len() == 1 { "user" } else { "users" };
    output::confirm(&format!("Delete {noun} {}?", users.join(", ")), yes)?;
    for name in users {
        user::delete(client, name).await?;
        if output == Output::Text {
            output::print(&format!("deleted user {}\n", output::escaped(name)))?;
        }
    }
    if output == Output::Json {
        output::print_json(&json!({"deleted": users}))?;
    }
    Ok(())
}
