// SPDX-License-Identifier: Apache-2.0
//! Tags such as `PII`, by which the rules of Confluent's serialisers select fields.
//!
//! Each format walks through its records and fields, and passes them to a [`TagEditor`]. The same walk lists tags and
//! changes them, so every path that is listed can also be changed.

use std::collections::{BTreeMap, BTreeSet};

use crate::budget::Budget;
use crate::error::Error;
use crate::json::Json;

/// The key under which Avro and JSON Schema store tags.
const TAGS_KEY: &str = "confluent:tags";

/// The kind of element that is tagged: `entityType` in Confluent's API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Entity {
    /// `sr_record`: an Avro record, a Protobuf message, or an object of JSON Schema.
    Record,
    /// `sr_field`: a field or a property.
    Field,
}

/// Tags of one record or field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntityTags {
    /// Whether the path names a record or a field.
    pub entity: Entity,
    /// `entityPath` in Confluent's API, such as `Order.card`. A leading dot is ignored.
    pub path: String,
    /// The names of the tags.
    pub tags: Vec<String>,
}

/// The requested changes for one path.
#[derive(Default)]
struct Change {
    added: Vec<String>,
    removed: Vec<String>,
    /// The cost of applying the change once.
    bytes: usize,
    is_applied: bool,
}

/// Collects the tags of the visited entities, and decides on their new tags.
#[derive(Default)]
pub(crate) struct TagEditor {
    changes: BTreeMap<(Entity, String), Change>,
    /// The tags before any change.
    pub(crate) found: Vec<EntityTags>,
}

impl TagEditor {
    pub(crate) fn new(add: &[EntityTags], remove: &[EntityTags], budget: &mut Budget) -> Result<Self, Error> {
        let mut editor = Self::default();
        for (requests, is_added) in [(add, true), (remove, false)] {
            for EntityTags { entity, path, tags } in requests {
                budget.spend_bytes(2 * size_of::<Change>() + path.len() + memory_bytes(tags))?;
                let change = editor.changes.entry((*entity, without_leading_dot(path))).or_default();
                change.bytes += memory_bytes(tags);
                let list = if is_added { &mut change.added } else { &mut change.removed };
                list.extend_from_slice(tags);
            }
        }
        Ok(editor)
    }

    /// Returns the new tags of an entity, if they differ from `tags`. A request may use any of `names` for the entity,
    /// and the first one is listed.
    pub(crate) fn visit(
        &mut self,
        names: &[(Entity, String)],
        tags: &[String],
        budget: &mut Budget,
    ) -> Result<Option<Vec<String>>, Error> {
        budget.spend_bytes(2 * memory_bytes(tags))?;
        if let Some((entity, path)) = names.first().filter(|_| !tags.is_empty()) {
            self.found.push(EntityTags { entity: *entity, path: without_leading_dot(path), tags: tags.to_vec() });
        }
        let (mut edited, mut excluded) = (tags.to_vec(), BTreeSet::new());
        for (entity, path) in names {
            budget.spend_bytes(2 * path.len())?;
            if let Some(change) = self.changes.get_mut(&(*entity, without_leading_dot(path))) {
                budget.spend_bytes(2 * change.bytes)?;
                change.is_applied = true;
                edited.extend_from_slice(&change.added);
                excluded.extend(change.removed.iter().cloned());
            }
        }
        if edited.len() == tags.len() && excluded.is_empty() {
            return Ok(None);
        }
        // Drops both removed and repeated tags.
        edited.retain(|tag| excluded.insert(tag.clone()));
        Ok((edited != tags).then_some(edited))
    }

    /// Visits an entity of Avro or JSON Schema, and stores its new tags in `object`.
    pub(crate) fn visit_json(
        &mut self,
        names: &[(Entity, String)],
        object: &mut Json,
        budget: &mut Budget,
    ) -> Result<(), Error> {
        let listed = object.get(TAGS_KEY).and_then(Json::as_array).unwrap_or_default();
        let tags: Vec<String> =
            listed.iter().map(|tag| tag.as_str().map_or_else(|| tag.to_string(), str::to_owned)).collect();
        let Json::Object(members) = object else { return Ok(()) };
        let Some(edited) = self.visit(names, &tags, budget)? else { return Ok(()) };
        let position = members.iter().position(|(key, _)| key == TAGS_KEY).unwrap_or(members.len());
        members.retain(|(key, _)| key != TAGS_KEY);
        if !edited.is_empty() {
            members
                .insert(position, (TAGS_KEY.to_owned(), Json::Array(edited.into_iter().map(Json::String).collect())));
        }
        Ok(())
    }

    /// Fails if a requested path has matched no entity.
    pub(crate) fn check_applied(&self) -> Result<(), Error> {
        let Some(((entity, path), _)) = self.changes.iter().find(|(_, change)| !change.is_applied) else {
            return Ok(());
        };
        let kind = if *entity == Entity::Record { "record" } else { "field" };
        Err(Error::invalid(format!("cannot change tags: the schema defines no {kind} with the path '{path}'")))
    }
}

/// Keeps a run of several dots, so that a listed path stays the same when a request sends it back.
fn without_leading_dot(path: &str) -> String {
    path.strip_prefix('.').filter(|rest| !rest.starts_with('.')).unwrap_or(path).to_owned()
}

fn memory_bytes(tags: &[String]) -> usize {
    tags.iter().map(|tag| size_of::<String>() + tag.len()).sum()
}
