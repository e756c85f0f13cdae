// SPDX-License-Identifier: Apache-2.0
//! Stands in for `start.rs` in a build without the feature `capture`, and says how to get it.
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Result, anyhow};
use odradek_client::ClientConfig;
use odradek_registry_client::Registry;
use odradek_service::Server;

use super::arguments::{Arguments, CapturedTopic};

fn missing(topics: &[CapturedTopic]) -> anyhow::Error {
    let topic = topics.first().map_or("TOPIC", |first| first.name.as_str());
    anyhow!(
        "this program was built without the capture; use a released program, or let \
         `make run ARGS='--capture {topic}'` build one that has it"
    )
}

pub(crate) fn check_topics(topics: &[CapturedTopic]) -> Result<()> {
    if topics.is_empty() { Ok(()) } else { Err(missing(topics)) }
}

pub(crate) fn run(arguments: &Arguments) -> impl Future<Output = Result<ExitCode>> {
    std::future::ready(Err(missing(&arguments.topics)))
}

pub(crate) fn start_local(
    topics: &[CapturedTopic],
    _directory: PathBuf,
    _cluster: ClientConfig,
    _registry: Option<Registry>,
) -> impl Future<Output = Result<(Server, Vec<String>)>> {
    std::future::ready(Err(missing(topics)))
}
