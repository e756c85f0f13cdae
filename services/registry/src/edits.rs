// SPDX-License-Identifier: Apache-2.0
//! The changes that a request asks the registry to make to a schema before it is registered: to the tags of records and
//! fields, by which rules select the fields to encrypt, and to single rules.

use serde_json::{Value, json};

use crate::attributes::{RULE_SET, Shape};
use crate::error::{Error, ErrorCode};
use crate::json::{self, Object};
use crate::rules;
use crate::subject::VersionSelector;

/// The tags of one record or field.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tags {
    /// Whether the path names a record instead of a field.
    pub is_record: bool,
    /// Such as `Order.card`.
    pub path: String,
    /// Such as `PII`.
    pub names: Vec<String>,
}

impl Tags {
    fn from_json(value: &Value) -> Option<Self> {
        let entity = &value["schemaEntity"];
        let is_record = match entity["entityType"].as_str()?.to_ascii_lowercase().as_str() {
            "sr_record" => true,
            "sr_field" => false,
            _ => return None,
        };
        let names = value["tags"].as_array()?.iter().map(owned_text).collect::<Option<_>>()?;
        Some(Self { is_record, path: owned_text(&entity["entityPath"])?, names })
    }

    /// An item of the field `schemaTags`.
    pub fn to_json(&self) -> Value {
        let entity_type = if self.is_record { "sr_record" } else { "sr_field" };
        json!({"schemaEntity": {"entityPath": self.path, "entityType": entity_type}, "tags": self.names})
    }
}

/// The default value changes nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Edits {
    /// The version to edit, if the request contains no schema of its own.
    pub(crate) source: Option<VersionSelector>,
    /// Whether to add the tags of the latest version.
    pub(crate) propagates_tags: bool,
    pub(crate) added_tags: Vec<Tags>,
    pub(crate) removed_tags: Vec<Tags>,
    merged_rules: Option<Value>,
    removed_rules: Vec<String>,
}

impl Edits {
    /// Reads the edits from the body of a request that contains a schema.
    pub(crate) fn of_schema(body: &Object) -> Result<Self, Error> {
        Shape::Flag.check_field(body, "propagateSchemaTags")?;
        Ok(Self {
            propagates_tags: Shape::Flag.read_stored(body, "propagateSchemaTags") == Some(Value::Bool(true)),
            added_tags: list(body, "schemaTagsToAdd", Tags::from_json)?,
            removed_tags: list(body, "schemaTagsToRemove", Tags::from_json)?,
            ..Self::default()
        })
    }

    /// Reads the edits from the body of a request to `/tags`.
    pub(crate) fn of_version(body: &Object, source: VersionSelector) -> Result<Self, Error> {
        RULE_SET.check_field(body, "rulesToMerge")?;
        let edits = Self {
            source: Some(source),
            propagates_tags: false,
            added_tags: list(body, "tagsToAdd", Tags::from_json)?,
            removed_tags: list(body, "tagsToRemove", Tags::from_json)?,
            merged_rules: RULE_SET.read_stored(body, "rulesToMerge"),
            removed_rules: list(body, "rulesToRemove", owned_text)?,
        };
        if edits.changes_rules() && json::field(body, "ruleSet").is_some() {
            let message = "ruleSet replaces all rules, so it cannot be combined with rulesToMerge or rulesToRemove";
            return Err(Error::new(ErrorCode::InvalidRuleSet, message));
        }
        Ok(edits)
    }

    /// Whether the result has to become the latest version, even if an older version equals it.
    pub(crate) fn needs_latest_version(&self) -> bool {
        self.source.is_some() || !self.added_tags.is_empty() || !self.removed_tags.is_empty()
    }

    pub(crate) fn changes_rules(&self) -> bool {
        self.merged_rules.is_some() || !self.removed_rules.is_empty()
    }

    pub(crate) fn apply_to_rules(&self, previous: Option<&Value>) -> Option<Value> {
        let mut rule_set = RULE_SET.merge(&[previous, self.merged_rules.as_ref()])?;
        rules::remove(&mut rule_set, &self.removed_rules);
        // Replay drops a list that has become empty, and must find what was acknowledged.
        RULE_SET.normalize(&rule_set).or(Some(rule_set))
    }

    /// An estimate of their memory.
    pub(crate) fn memory_bytes(&self) -> usize {
        let tags = self.added_tags.iter().chain(&self.removed_tags);
        let texts = tags.flat_map(|tags| tags.names.iter().chain([&tags.path])).chain(&self.removed_rules);
        texts.map(|text| 64 + text.len()).sum::<usize>() + self.merged_rules.as_ref().map_or(0, json::memory_bytes)
    }
}

fn list<T>(body: &Object, name: &str, read: fn(&Value) -> Option<T>) -> Result<Vec<T>, Error> {
    let Some(value) = json::field(body, name) else { return Ok(Vec::new()) };
    let items: Option<Vec<T>> = value.as_array().and_then(|items| items.iter().map(read).collect());
    items.ok_or_else(|| json::invalid_field(name))
}

fn owned_text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}
