// SPDX-License-Identifier: Apache-2.0
//! `odradek dev broker`: sends requests to a running `odradek dev` and prints the state of its brokers.
use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};

use super::cluster::BrokerRow;
use super::control::{self, CONTROL_VARIABLE, Request};
use crate::output::{self, Output};

const EXAMPLES: &str = "\
Examples:
  List the brokers of the running `odradek dev`:
    odradek dev broker list

  Shut a broker down cleanly and start it again, as in a rolling restart:
    odradek dev broker stop 0
    odradek dev broker restart 0

  Kill a broker like kill -9, and restart it:
    odradek dev broker kill 1
    odradek dev broker restart 1

  Pause a broker like SIGSTOP: its connections stay open without responses:
    odradek dev broker pause 2
    odradek dev broker resume 2

  Print the id of the active controller:
    odradek dev broker list --output json | jq '.[] | select(.controller) | .id'

If several `odradek dev` are running, choose one with --control. The JSON ready line has the path.";

/// List, stop, kill, pause and restart the brokers of a running `odradek dev`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Control socket of an `odradek dev`; not needed if only one is running.
    #[arg(long, value_name = "PATH", env = CONTROL_VARIABLE, global = true)]
    control: Option<PathBuf>,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text, global = true)]
    output: Output,
}

#[derive(Debug, Clone, Copy, Subcommand)]
enum Command {
    /// List the brokers with rack, state, address, active controller and number of partition leaders.
    List,
    /// Shut a broker down cleanly, like SIGTERM, and wait until it has stopped. Other brokers take over first.
    Stop {
        /// Broker id.
        id: i32,
    },
    /// Kill a broker, like kill -9.
    Kill {
        /// Broker id.
        id: i32,
    },
    /// Pause a broker, like SIGSTOP.
    Pause {
        /// Broker id.
        id: i32,
    },
    /// Resume a paused broker, like SIGCONT.
    Resume {
        /// Broker id.
        id: i32,
    },
    /// Restart a broker and wait until it is ready. A running broker is killed first.
    Restart {
        /// Broker id.
        id: i32,
    },
}

pub(super) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let request = match arguments.command {
        Command::List => Request::List {},
        Command::Stop { id } => Request::Stop { broker: id },
        Command::Kill { id } => Request::Kill { broker: id },
        Command::Pause { id } => Request::Pause { broker: id },
        Command::Resume { id } => Request::Resume { broker: id },
        Command::Restart { id } => Request::Restart { broker: id },
    };
    let stream = control::connect(arguments.control.as_deref()).await?;
    let rows = control::request(stream, request).await?;
    match arguments.output {
        Output::Json => output::print_json(&rows)?,
        Output::Text => output::print(&table(&rows))?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Formats the rows as a table, with the reasons of failures below.
fn table(rows: &[BrokerRow]) -> String {
    let cells = rows.iter().map(|row| {
        [
            row.id.to_string(),
            row.rack.clone().unwrap_or_else(|| "-".to_owned()),
            row.state.clone(),
            row.address.clone(),
            if row.controller { "yes" } else { "-" }.to_owned(),
            row.leaders.to_string(),
        ]
    });
    let mut text = output::table(["ID", "RACK", "STATE", "ADDRESS", "CONTROLLER", "LEADERS"], cells);
    for row in rows {
        if let Some(reason) = &row.reason {
            let _ = writeln!(text, "broker {} failed: {reason}", row.id);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_a_line_per_broker_and_the_reasons_of_failures() {
        let row = |id, rack: Option<&str>, state: &str, reason: Option<&str>| BrokerRow {
            id,
            rack: rack.map(str::to_owned),
            state: state.to_owned(),
            address: format!("127.0.0.1:{}", 9092 + id),
            data_dir: String::new(),
            controller: id == 0,
            leaders: 3,
            reason: reason.map(str::to_owned),
        };
        let text = table(&[row(0, Some("zone-a"), "running", None), row(1, None, "stopped", Some("disk full"))]);
        let expected = "\
ID  RACK    STATE    ADDRESS         CONTROLLER  LEADERS
0   zone-a  running  127.0.0.1:9092  yes         3
1   -       stopped  127.0.0.1:9093  -           3
broker 1 failed: disk full
";
        assert_eq!(text, expected);
    }
}
