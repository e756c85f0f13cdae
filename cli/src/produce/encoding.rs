// SPDX-License-Identifier: Apache-2.0
//! The options of `odradek produce` that encode keys and values with registered schemas.
use anyhow::Result;
use clap::Args;
use odradek_client::NewRecord;
use odradek_model::TopicName;
use odradek_records::RecordPart;
use odradek_registry_client::{Encoder, Loader, SchemaChoice, subject_of};

use crate::connection::ClusterOptions;
use crate::connection::registry::RegistryAddress;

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
    pub(super) async fn load(self, cluster: &ClusterOptions, topic: &TopicName) -> Result<Encoders> {
        let mut encoders = Vec::new();
        for (part, choice, subject, message) in [
            (RecordPart::Key, self.key_schema, self.key_subject, self.key_message),
            (RecordPart::Value, self.value_schema, self.value_subject, self.value_message),
        ] {
            let Some(choice) = choice else { continue };
            let (registry, subject) =
                (self.registry.require(cluster).await?, subject.unwrap_or_else(|| subject_of(topic, part)));
            encoders.push((part, Encoder::load(&registry, &Loader::default(), &subject, choice, message).await?));
        }
        Ok(Encoders(encoders))
    }
}

#[derive(Default)]
pub(super) struct Encoders(Vec<(RecordPart, Encoder)>);

impl Encoders {
    pub(super) fn encodes(&self, part: RecordPart) -> bool {
        self.0.iter().any(|(own, _)| *own == part)
    }

    /// An error completes "line 7".
    pub(super) fn encode(&self, mut record: NewRecord) -> Result<NewRecord, String> {
        for (part, encoder) in &self.0 {
            encoder.encode_part(&mut record, *part).map_err(|error| format!("has a wrong {}: {error}", part.name()))?;
        }
        Ok(record)
    }
}
