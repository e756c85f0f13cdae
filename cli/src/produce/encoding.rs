// SPDX-License-Identifier: Apache-2.0
//! The options of `odradek produce` that encode keys and values with registered schemas.
use std::cell::Cell;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use odradek_client::NewRecord;
use odradek_model::TopicName;
use odradek_records::{RecordPart, SchemaId};
use odradek_registry_client::{Encoder, Loader, SchemaChoice, subject_of};
use tokio::time::timeout;

use crate::connection::ClusterOptions;
use crate::connection::registry::RegistryAddress;
use crate::output;

/// How long a failed registry can delay a command that does not need it. A healthy one responds within milliseconds.
const HINT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
#[command(next_help_heading = "Schemas")]
pub(super) struct SchemaOptions {
    /// Values are JSON; encode them with this version of the subject, or with the schema of this id.
    #[arg(long, value_name = "latest|N|id:N")]
    value_schema: Option<SchemaChoice>,
    /// The subject of --value-schema. By default TOPIC-value.
    #[arg(long, value_name = "SUBJECT", requires = "value_schema")]
    value_subject: Option<String>,
    /// The Protobuf message of the values. By default the first one of the file.
    #[arg(long, value_name = "NAME", requires = "value_schema")]
    value_message: Option<String>,
    /// Like --value-schema, but for keys.
    #[arg(long, value_name = "latest|N|id:N")]
    key_schema: Option<SchemaChoice>,
    /// The subject of --key-schema. By default TOPIC-key.
    #[arg(long, value_name = "SUBJECT", requires = "key_schema")]
    key_subject: Option<String>,
    /// The Protobuf message of the keys.
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message: Option<String>,
    #[command(flatten)]
    registry: RegistryAddress,
}

impl SchemaOptions {
    pub(super) async fn load(&self, cluster: &ClusterOptions, topic: &TopicName) -> Result<Encoders> {
        let mut encoders = Vec::new();
        for (part, choice, subject, message) in [
            (RecordPart::Key, self.key_schema, self.key_subject.clone(), self.key_message.clone()),
            (RecordPart::Value, self.value_schema, self.value_subject.clone(), self.value_message.clone()),
        ] {
            let Some(choice) = choice else { continue };
            let (registry, subject) =
                (self.registry.require(cluster).await?, subject.unwrap_or_else(|| subject_of(topic, part)));
            encoders.push((part, Encoder::load(&registry, &Loader::default(), &subject, choice, message).await?));
        }
        Ok(Encoders { by_part: encoders, ..Encoders::default() })
    }

    /// Warns if keys or values were written without a schema although the topic has a subject for them.
    pub(super) async fn note_unused_subjects(&self, cluster: &ClusterOptions, topic: &TopicName, encoders: &Encoders) {
        let hints = async {
            for part in RecordPart::ALL.into_iter().filter(|part| encoders.has_plain[*part as usize].get()) {
                let (subject, name) = (subject_of(topic, part), part.name());
                if let Ok(Some(registry)) = self.registry.find(cluster).await
                    && registry.version(&subject, None).await.is_ok()
                {
                    output::note(&format!(
                        "odradek: the {name}s were written without a schema, although the registry has the subject \
                         {subject}; --{name}-schema latest encodes them"
                    ));
                }
            }
        };
        _ = timeout(HINT_TIMEOUT, Box::pin(hints)).await;
    }
}

#[derive(Default)]
pub(super) struct Encoders {
    by_part: Vec<(RecordPart, Encoder)>,
    /// By [`RecordPart`]: whether a record had bytes that name no schema.
    has_plain: [Cell<bool>; 2],
}

impl Encoders {
    pub(super) fn encodes(&self, part: RecordPart) -> bool {
        self.by_part.iter().any(|(own, _)| *own == part)
    }

    /// An error completes "line 7".
    pub(super) fn encode(&self, mut record: NewRecord) -> Result<NewRecord, String> {
        for (part, encoder) in &self.by_part {
            encoder.encode_part(&mut record, *part).map_err(|error| format!("has a wrong {}: {error}", part.name()))?;
        }
        for (part, bytes) in [(RecordPart::Key, &record.key), (RecordPart::Value, &record.value)] {
            if bytes.as_ref().is_some_and(|bytes| SchemaId::split(bytes).is_none())
                && !record.headers.iter().any(|(name, _)| name == part.header())
            {
                self.has_plain[part as usize].set(true);
            }
        }
        Ok(record)
    }
}
