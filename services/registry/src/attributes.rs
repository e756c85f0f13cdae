// SPDX-License-Identifier: Apache-2.0
//! Metadata and rule sets ("data contracts"). The registry checks their shape, merges them, and includes them in the GUID.
//! Only clients run rules.

use md5::{Digest, Md5};
use serde_json::Value;

use crate::bounds::{MAX_ATTRIBUTE_BYTES, MAX_ATTRIBUTE_MEMORY_BYTES};
use crate::error::{Error, ErrorCode};
use crate::json::{self, Object};

/// The property in which clients find the version of a schema.
pub(crate) const VERSION_PROPERTY: &str = "confluent:version";

/// What Confluent's clients can read in one place of the JSON.
#[derive(Clone, Copy)]
pub(crate) enum Shape {
    Text,
    Flag,
    /// One of these words; the first one is the default.
    Choice(&'static [&'static str]),
    /// Sorted texts.
    Set,
    Map(&'static Shape),
    /// Objects with distinct names.
    NamedList(&'static Shape),
    /// The fields are in the order in which the GUID covers them. Others are kept as they are.
    Fields(&'static [(&'static str, Shape)]),
}

pub(crate) const METADATA: Shape = Shape::Fields(&[
    ("tags", Shape::Map(&Shape::Set)),
    ("properties", Shape::Map(&Shape::Text)),
    ("sensitive", Shape::Set),
]);

pub(crate) const RULE_SET: Shape = Shape::Fields(&[
    ("migrationRules", RULES),
    ("domainRules", RULES),
    ("encodingRules", RULES),
    ("enableAt", Shape::Text),
]);

const RULES: Shape = Shape::NamedList(&Shape::Fields(&[
    ("name", Shape::Text),
    ("doc", Shape::Text),
    ("kind", Shape::Choice(&["TRANSFORM", "CONDITION"])),
    ("mode", Shape::Choice(&["WRITEREAD", "WRITE", "READ", "UPGRADE", "DOWNGRADE", "UPDOWN"])),
    ("type", Shape::Text),
    ("tags", Shape::Set),
    ("params", Shape::Map(&Shape::Text)),
    ("expr", Shape::Text),
    ("onSuccess", Shape::Text),
    ("onFailure", Shape::Text),
    ("disabled", Shape::Flag),
]));

impl Shape {
    /// The one spelling of the value, without empty fields. `None` if the value has another shape.
    pub(crate) fn normalize(self, value: &Value) -> Option<Value> {
        Some(match (self, value) {
            (Self::Text, Value::String(_)) | (Self::Flag, Value::Bool(_)) => value.clone(),
            (Self::Text, Value::Number(_) | Value::Bool(_)) => value.to_string().into(),
            (Self::Flag, Value::String(text)) => text.to_ascii_lowercase().parse::<bool>().ok()?.into(),
            (Self::Choice(words), Value::String(word)) if words.contains(&word.as_str()) => value.clone(),
            (Self::Set, Value::Array(items)) => {
                distinct(items.iter().map(Value::as_str).collect::<Option<_>>()?).into()
            }
            (Self::Map(shape), Value::Object(entries)) => {
                let entries = entries.iter().map(|(key, value)| Some((key.clone(), shape.normalize(value)?)));
                Value::Object(entries.collect::<Option<_>>()?)
            }
            (Self::NamedList(shape), Value::Array(items)) => {
                if distinct(items.iter().filter_map(|item| item["name"].as_str()).collect()).len() != items.len() {
                    return None;
                }
                Value::Array(items.iter().map(|item| shape.normalize(item)).collect::<Option<_>>()?)
            }
            (Self::Fields(fields), Value::Object(object)) => {
                let mut result = object.clone();
                result.retain(|_, value| !is_empty(value));
                for (name, shape) in fields {
                    let value = match (result.get(*name), shape) {
                        (Some(value), _) => shape.normalize(value)?,
                        (None, Self::Choice(words)) => words[0].into(),
                        (None, Self::Flag) => false.into(),
                        (None, _) => continue,
                    };
                    result.insert((*name).to_owned(), value);
                }
                Value::Object(result)
            }
            _ => return None,
        })
    }

    /// Adds the value to the digest of a GUID.
    pub(crate) fn hash(self, value: &Value, digest: &mut Md5) {
        match (self, value) {
            (_, Value::String(text)) => digest.update(text.as_bytes()),
            (_, Value::Bool(true)) => digest.update([1]),
            (Self::Set, Value::Array(items)) => items.iter().for_each(|item| Self::Text.hash(item, digest)),
            (Self::NamedList(shape), Value::Array(items)) => items.iter().for_each(|item| shape.hash(item, digest)),
            (Self::Map(shape), Value::Object(entries)) => {
                for (key, value) in entries {
                    digest.update(key.as_bytes());
                    shape.hash(value, digest);
                }
            }
            (Self::Fields(fields), _) => fields.iter().for_each(|(name, shape)| shape.hash(&value[*name], digest)),
            _ => {}
        }
    }

    /// Combines the layers. An entry or a rule replaces the one of the same name in an earlier layer.
    pub(crate) fn merge(self, layers: &[Option<&Value>]) -> Option<Value> {
        layers.iter().flatten().fold(None, |lower, upper| {
            Some(match (self, lower, upper) {
                (Self::Set, Some(Value::Array(lower)), Value::Array(upper)) => {
                    distinct(lower.iter().chain(upper).filter_map(Value::as_str).collect()).into()
                }
                (Self::NamedList(_), Some(Value::Array(mut lower)), Value::Array(upper)) => {
                    let names = distinct(upper.iter().filter_map(|item| item["name"].as_str()).collect());
                    lower.retain(|item| names.binary_search(&item["name"].as_str().unwrap_or_default()).is_err());
                    lower.extend_from_slice(upper);
                    Value::Array(lower)
                }
                (_, Some(Value::Object(mut lower)), Value::Object(upper)) => {
                    for (name, value) in upper {
                        let merged = self.of_field(name).merge(&[lower.get(name), Some(value)]);
                        lower.insert(name.clone(), merged.unwrap_or_default());
                    }
                    Value::Object(lower)
                }
                _ => (*upper).clone(),
            })
        })
    }

    fn of_field(self, name: &str) -> Self {
        let Self::Fields(fields) = self else { return Self::Text };
        fields.iter().find(|(field, _)| *field == name).map_or(Self::Text, |(_, shape)| *shape)
    }

    /// The field of a record. What another registry has stored in an unknown shape is kept.
    pub(crate) fn read_stored(self, object: &Object, name: &str) -> Option<Value> {
        let value = json::field(object, name)?;
        self.normalize(value).or_else(|| value.is_object().then(|| value.clone()))
    }

    /// Refuses a request whose field has another shape.
    pub(crate) fn check_field(self, object: &Object, name: &str) -> Result<(), Error> {
        let Some(value) = json::field(object, name) else { return Ok(()) };
        check_size(value)?;
        let is_rule_set = name.ends_with("Set") || name == "rulesToMerge";
        let code = if is_rule_set { ErrorCode::InvalidRuleSet } else { ErrorCode::BadRequest };
        // Replay must find what was acknowledged, but serde_json may read a printed fraction as its neighbour.
        let is_stable =
            |value: &Value| serde_json::from_str(&value.to_string()).is_ok_and(|read: Value| read == *value);
        self.normalize(value)
            .filter(is_stable)
            .map(drop)
            .ok_or_else(|| Error::new(code, format!("The field '{name}' is invalid")))
    }
}

fn distinct(mut texts: Vec<&str>) -> Vec<&str> {
    texts.sort_unstable();
    texts.dedup();
    texts
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || value.as_array().is_some_and(Vec::is_empty) || value.as_object().is_some_and(Object::is_empty)
}

pub(crate) fn check_size(value: &Value) -> Result<(), Error> {
    if value.to_string().len() > MAX_ATTRIBUTE_BYTES || json::memory_bytes(value) > MAX_ATTRIBUTE_MEMORY_BYTES {
        let message = format!(
            "Metadata, a rule set or a configuration may have {MAX_ATTRIBUTE_BYTES} bytes at most, \
             and {MAX_ATTRIBUTE_MEMORY_BYTES} when it is parsed"
        );
        return Err(Error::new(ErrorCode::TooLarge, message));
    }
    Ok(())
}

/// The metadata without [`VERSION_PROPERTY`]; `None` if nothing else is left.
pub(crate) fn without_version(metadata: Option<&Value>) -> Option<Object> {
    let mut metadata = metadata?.as_object()?.clone();
    if let Some(Value::Object(properties)) = metadata.get_mut("properties") {
        properties.remove(VERSION_PROPERTY);
    }
    metadata.retain(|_, value| !is_empty(value));
    (!metadata.is_empty()).then_some(metadata)
}
