// SPDX-License-Identifier: Apache-2.0
//! `odradek volume`: commands that work on the files of a broker's data directory, without a connection to the broker.
mod check;

use std::process::ExitCode;

use clap::{Args, Subcommand};

/// Check the data directory of a broker.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: VolumeCommand,
}

#[derive(Debug, Subcommand)]
enum VolumeCommand {
    /// Verify the data directory of a stopped broker, or a snapshot of it. Changes nothing.
    Check(check::Arguments),
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    match arguments.command {
        VolumeCommand::Check(arguments) => check::run(&arguments),
    }
}
