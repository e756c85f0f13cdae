// SPDX-License-Identifier: Apache-2.0
//! The topic `reviews`, whose records are written with two versions of an Avro schema.
use anyhow::Result;
use odradek_admin::position::now_ms;
use odradek_client::{Client, ClientConfig};
use odradek_records::RecordPart;
use odradek_registry_client::{Definition, Encoder, Loader, Registry, SchemaChoice, subject_of};

use super::{HOUR_MS, create_topic, shop, write};

const FIELDS: &str =
    r#"{"name":"customer","type":"string"},{"name":"product","type":"string"},{"name":"stars","type":"int"}"#;
/// The field that version 2 adds. Its default makes the change backward compatible.
const COMMENT_FIELD: &str = r#",{"name":"comment","type":["null","string"],"default":null}"#;

/// Creates the topic, registers both versions, and writes records with each.
pub(in crate::dev) async fn write_reviews(config: ClientConfig, registry: &Registry) -> Result<()> {
    let mut client = Client::connect(config).await?;
    let topic = create_topic(&mut client, "reviews", &[("retention.ms", "-1")]).await?;
    let (subject, loader) = (subject_of(&topic, RecordPart::Value), Loader::default());
    for (added, age_ms) in [("", HOUR_MS), (COMMENT_FIELD, HOUR_MS / 2)] {
        let schema = format!(r#"{{"type":"record","name":"Review","namespace":"shop","fields":[{FIELDS}{added}]}}"#);
        let id = registry.register(&subject, &Definition { schema, ..Definition::default() }, false).await?.id;
        let encoder = Encoder::load(registry, &loader, &subject, SchemaChoice::Id(id), None).await?;
        let mut records = shop::reviews(now_ms() - age_ms, !added.is_empty());
        for record in &mut records {
            encoder.encode_part(record, RecordPart::Value)?;
        }
        write(&client, &topic, records).await?;
    }
    Ok(())
}
