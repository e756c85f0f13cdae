// SPDX-License-Identifier: Apache-2.0
//! The binary of the operator: parses the command line, and sets up logging and the runtime.

use anyhow::Context as _;
use clap::Parser;
use odradek_operator::options::{Command, CommandLine, LogFormat};
use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// The only place that reads the version, so that another version is only another link.
const VERSION: &str = match option_env!("ODRADEK_VERSION") {
    Some(version) => version,
    None => env!("CARGO_PKG_VERSION"),
};

fn main() -> anyhow::Result<()> {
    match CommandLine::parse().command {
        Command::Crds => {
            use std::io::Write;
            std::io::stdout().write_all(odradek_crds::render::all_definitions_yaml().as_bytes())?;
            Ok(())
        }
        Command::Run(options) => {
            let filter = std::env::var("RUST_LOG").ok().filter(|filter| !filter.is_empty());
            let filter = filter.as_deref().unwrap_or("info,kube_runtime=warn");
            let filter: Targets = filter.parse().context("RUST_LOG is invalid")?;
            // The library logs each response that it cannot parse, which may contain Secrets.
            let filter = filter.with_target("kube_client::client", Level::ERROR);
            // A line that cannot be written is lost. The report of that error would go to stderr too, and panic.
            let logs = tracing_subscriber::fmt().log_internal_errors(false);
            let logs = logs.with_max_level(Level::TRACE).with_writer(std::io::stderr);
            match options.log_format {
                LogFormat::Text => logs.finish().with(filter).init(),
                LogFormat::Json => logs.json().flatten_event(true).finish().with(filter).init(),
            }
            // Reconciliations mostly wait, so two threads are enough and save memory.
            tokio::runtime::Builder::new_multi_thread()
                .worker_threads(2)
                .max_blocking_threads(4)
                .enable_all()
                .build()
                .context("cannot start the runtime")?
                .block_on(odradek_operator::run::run(*options, VERSION))
        }
    }
}
