// SPDX-License-Identifier: Apache-2.0
//! `odradek dev --mirror`: a live, read-only copy of some topics of another cluster.
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{ArgGroup, Args};
use odradek_admin::mirror::{self, MirrorView, SourceCredentials};
use odradek_client::{Client, ClientConfig};
use odradek_model::{MirrorSource, MirrorSpec, NamePatterns};
use odradek_wire::messages::MirroredTopicDescription;
use tokio::time::{Instant, sleep};

use super::files::print;
use crate::connection::{mirror_source, parse_address, profile, retry};
use crate::mirror::check_preview;
use crate::output::UsageError;

/// The name of the mirror, for `odradek mirror`.
const NAME: &str = "dev";
/// How long the start waits until the topics exist. A mirror looks for new topics every 5 s.
const TOPICS_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("mirror_source").multiple(true).requires("mirror_topics"))]
pub(super) struct MirrorOptions {
    /// Keep a read-only copy of the topics of --mirror-topic from the cluster at these addresses. Nothing is written there.
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = parse_address, group = "mirror_source")]
    mirror: Vec<String>,
    /// A topic to copy, or a pattern in which * stands for any text; may be repeated. Name _schemas to get the schemas too.
    #[arg(long = "mirror-topic", value_name = "PATTERN", requires = "mirror_source")]
    mirror_topics: Vec<String>,
    /// Take the addresses and the login for that cluster from this profile of `odradek profile`.
    #[arg(long, value_name = "NAME", value_parser = profile::find, group = "mirror_source")]
    mirror_profile: Option<PathBuf>,
    /// Take them from this file with the settings of Kafka's Java client.
    #[arg(long, value_name = "FILE", conflicts_with = "mirror_profile", group = "mirror_source")]
    mirror_config: Option<PathBuf>,
}

/// The mirror that the options describe. It copies no groups, so that local applications read from their own offsets.
pub(super) struct LocalMirror {
    spec: MirrorSpec,
    credentials: SourceCredentials,
}

impl MirrorOptions {
    pub(super) fn read(&self) -> Result<Option<LocalMirror>> {
        let (source, credentials) = match self.mirror_config.as_ref().or(self.mirror_profile.as_ref()) {
            Some(path) => mirror_source::read(path, self.mirror.clone())?,
            None if self.mirror.is_empty() => return Ok(None),
            None => {
                let source = MirrorSource { bootstrap: self.mirror.clone(), ..MirrorSource::default() };
                (source, SourceCredentials::default())
            }
        };
        let topics = NamePatterns { include: self.mirror_topics.clone(), exclude: Vec::new() };
        let spec = MirrorSpec { source, topics, ..MirrorSpec::default() };
        spec.validate().map_err(|error| UsageError(format!("--mirror: {error}")))?;
        Ok(Some(LocalMirror { spec, credentials }))
    }
}

impl LocalMirror {
    /// Creates the mirror, or updates the one that the data directory has. Only a new mirror needs its source at the start, so
    /// an existing copy can be used offline.
    pub(super) async fn apply(&self, config: ClientConfig) -> Result<()> {
        let client = &mut retry::connect(config, retry::CONNECT_TIMEOUT).await?;
        if mirror::describe(client, NAME).await?.is_some_and(|existing| existing.id.is_some()) {
            mirror::update(client, NAME, &self.spec, Some(&self.credentials)).await?;
        } else {
            let preview = mirror::preview(client, NAME, &self.spec, &self.credentials).await?;
            check_preview(&preview)?;
            mirror::create(client, NAME, &self.spec, &self.credentials).await?;
            wait_for_topics(client, &preview).await?;
        }
        print(&format!(
            "mirroring {} from {}; `odradek mirror describe {NAME}` shows the progress",
            self.spec.topics.include.join(", "),
            self.spec.source.bootstrap.join(",")
        ));
        Ok(())
    }
}

/// Waits until the mirror has taken its topics. Otherwise an application or the schema registry could create them as ordinary ones.
async fn wait_for_topics(client: &mut Client, preview: &MirrorView) -> Result<()> {
    let deadline = Instant::now() + TOPICS_TIMEOUT;
    loop {
        let current = mirror::describe(client, NAME).await?.context("the mirror was deleted")?;
        let mut planned = preview.topics.iter().filter(|topic| topic.state == MirroredTopicDescription::PLANNED);
        let Some(missing) = planned.find(|topic| current.topic(&topic.name).is_none()) else { return Ok(()) };
        if Instant::now() >= deadline {
            print(&format!("the mirror has not created topic {} yet", missing.name));
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}
