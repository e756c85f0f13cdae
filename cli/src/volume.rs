// SPDX-License-Identifier: Apache-2.0
//! `odradek volume`: commands that work on the files of a broker's data directory, without a connection to the broker.
mod check;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};

/// Check the data directory of a broker, and delete what it has set aside.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: VolumeCommand,
}

#[derive(Debug, Subcommand)]
enum VolumeCommand {
    /// Verify the data directory of a stopped broker, or a snapshot of it. Changes nothing.
    Check(check::Arguments),
    /// List the directories that a broker has set aside, with their sizes. The broker may be running.
    ListSetAside {
        /// The data directory of the broker.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// Delete directories that a broker has set aside. Their records cannot be brought back.
    DeleteSetAside {
        /// The data directory of the broker.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// The directories to delete, as `list-set-aside` names them.
        #[arg(value_name = "NAME", required_unless_present = "all")]
        names: Vec<String>,
        /// Delete all directories that are set aside.
        #[arg(long, conflicts_with = "names")]
        all: bool,
    },
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    match arguments.command {
        VolumeCommand::Check(arguments) => return check::run(&arguments),
        VolumeCommand::ListSetAside { directory } => {
            odradek_assembly::print_set_aside(&directory, &mut std::io::stdout())?;
        }
        VolumeCommand::DeleteSetAside { directory, names, all } => {
            odradek_assembly::delete_set_aside(&directory, (!all).then_some(&names), &mut std::io::stdout())?;
        }
    }
    Ok(ExitCode::SUCCESS)
}
