// SPDX-License-Identifier: Apache-2.0
//! The records of `_schemas`: "Records" in `docs/protocol/schema-registry.md`. Compaction compares the bytes of keys, so
//! keys are written exactly as Confluent's server writes them.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use odradek_model::Account;
use serde_json::{Value, json};

use crate::config::{Config, Mode};
use crate::error::Error;
use crate::json::{self, Object};
use crate::jumps::Jumps;
use crate::schema::{Guid, Schema, Version};
use crate::subject::Subject;

/// The default name of the topic.
pub const TOPIC: &str = "_schemas";

/// A record to append.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// JSON.
    pub key: Vec<u8>,
    /// JSON, or `None` for a tombstone.
    pub value: Option<Vec<u8>>,
    /// The account that pays for the value. It is stored in a header, and passed to [`crate::Store::apply_for`].
    pub account: Account,
}

/// A record that a person should look at. Replay goes on after it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecordError {
    /// The record was skipped.
    #[error("malformed record: {0}")]
    Malformed(#[from] Error),
    /// Another writer has given the id to a second schema. The version was stored.
    #[error("subject {subject} uses id {id} for a second schema")]
    IdConflict {
        /// The subject of the later record.
        subject: Subject,
        /// The id.
        id: i32,
    },
}

/// What a key means, in any spelling.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Key {
    Schema(Subject, i32),
    Config(Subject),
    Mode(Subject),
    DeleteSubject(Subject),
    ClearSubject(Subject),
    Context(String),
    /// With a context, the value has that context's highest id.
    Noop(Option<String>),
}

impl Key {
    /// `None` for an unknown type.
    pub(crate) fn from_json(key: &Object) -> Result<Option<Self>, Error> {
        let name = json::text(key, "subject")?;
        let subject = Subject::from_stored(name.unwrap_or_default());
        Ok(Some(match json::required_text(key, "keytype")? {
            "SCHEMA" => match json::required_number(key, "version")? {
                version @ 1.. => Self::Schema(subject, version),
                _ => return Err(json::invalid_field("version")),
            },
            "CONFIG" => Self::Config(subject),
            "MODE" => Self::Mode(subject),
            "DELETE_SUBJECT" => Self::DeleteSubject(subject),
            "CLEAR_SUBJECT" => Self::ClearSubject(subject),
            "CONTEXT" => Self::Context(json::required_text(key, "context")?.to_owned()),
            "NOOP" => Self::Noop(name.map(|_| subject.context().to_owned())),
            _ => return Ok(None),
        }))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let field = |subject: &Subject| match subject.to_string() {
            name if name.is_empty() => name,
            name => format!(r#","subject":{}"#, Value::from(name)),
        };
        let of_subject = |keytype: &str, subject| format!(r#"{{"keytype":"{keytype}"{},"magic":0}}"#, field(subject));
        let text = match self {
            Self::Schema(subject, version) => {
                format!(r#"{{"keytype":"SCHEMA"{},"version":{version},"magic":1}}"#, field(subject))
            }
            Self::Config(subject) => of_subject("CONFIG", subject),
            Self::Mode(subject) => of_subject("MODE", subject),
            Self::DeleteSubject(subject) => of_subject("DELETE_SUBJECT", subject),
            Self::ClearSubject(subject) => of_subject("CLEAR_SUBJECT", subject),
            Self::Context(context) => {
                format!(r#"{{"keytype":"CONTEXT","tenant":"default","context":{},"magic":0}}"#, json!(context))
            }
            Self::Noop(None) => r#"{"keytype":"NOOP","magic":0}"#.to_owned(),
            Self::Noop(Some(context)) => {
                format!(r#"{{"keytype":"NOOP","magic":0,"subject":{}}}"#, json!(format!(":{context}:")))
            }
        };
        text.into_bytes()
    }
}

impl Record {
    fn new(key: &Key, value: &Value) -> Self {
        Self { key: key.encode(), value: Some(value.to_string().into_bytes()), account: Account::COMMON }
    }

    fn of_scope(key: &Key, scope: &Subject, mut value: Value) -> Self {
        if *scope != Subject::default() {
            value["subject"] = scope.to_string().into();
        }
        Self::new(key, &value)
    }

    pub(crate) fn noop() -> Self {
        Self { key: Key::Noop(None).encode(), value: None, account: Account::COMMON }
    }

    pub(crate) fn version(version: &Version) -> Self {
        let mut value = Value::Object(version.to_json());
        value["md5"] = STANDARD.encode(version.guid.0).into();
        value["deleted"] = version.deleted.into();
        if let Some(offset) = version.first_offset {
            value["firstOffset"] = offset.into();
        }
        Self::new(&Key::Schema(version.subject.clone(), version.version), &value)
    }

    pub(crate) fn config(scope: &Subject, config: &Config) -> Self {
        Self::of_scope(&Key::Config(scope.clone()), scope, config.to_json())
    }

    pub(crate) fn mode(scope: &Subject, mode: Mode) -> Self {
        Self::of_scope(&Key::Mode(scope.clone()), scope, json!({"mode": mode.name()}))
    }

    pub(crate) fn delete_subject(subject: &Subject, last_version: i32) -> Self {
        Self::of_scope(&Key::DeleteSubject(subject.clone()), subject, json!({"version": last_version}))
    }

    pub(crate) fn context(context: &str) -> Self {
        Self::new(&Key::Context(context.to_owned()), &json!({"tenant": "default", "context": context}))
    }

    pub(crate) fn max_id(context: &str, id: i32, jumps: &Jumps) -> Self {
        let mut value = json!({"maxId": id});
        if jumps.count != 0 {
            value["jumps"] = jumps.count.into();
        }
        if let Some(id) = jumps.cluster_id.as_deref() {
            value["clusterId"] = id.into();
        }
        Self::new(&Key::Noop(Some(context.to_owned())), &value)
    }

    /// An upper bound of its bytes in a batch, with lengths, deltas and a share of the batch's header.
    pub(crate) fn batch_bytes(&self) -> usize {
        let header = self.account.name().map_or(0, |name| 32 + name.len());
        100 + header + self.key.len() + self.value.as_ref().map_or(0, Vec::len)
    }
}

/// Reads the value of a `SCHEMA` record.
pub(crate) fn read_version(
    subject: &Subject,
    version: i32,
    value: &Object,
    offset: i64,
    timestamp_ms: i64,
) -> Result<Version, Error> {
    json::required_text(value, "schema")?;
    let schema = Schema::from_json(value)?;
    // Confluent's server encrypts sensitive properties after it has computed the digest, so the stored one counts.
    let stored_guid = json::text(value, "md5")?.and_then(|text| STANDARD.decode(text).ok()?.try_into().ok());
    Ok(Version {
        subject: subject.clone(),
        version,
        id: json::required_number(value, "id")?,
        guid: stored_guid.map_or_else(|| schema.guid(), Guid),
        schema: Arc::new(schema),
        deleted: value.get("deleted") == Some(&Value::Bool(true)),
        timestamp_ms,
        offset,
        first_offset: value.get("firstOffset").and_then(Value::as_i64),
    })
}
