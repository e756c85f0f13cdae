// SPDX-License-Identifier: Apache-2.0
//! Remembers which fields of records each column stores, and finds the column of a field.
//!
//! The mapping is by field id, so a column keeps its values when another program renames it. A catalog renumbers ids
//! only when it creates a table, and the mapping is still empty then.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use odradek_registry_formats::ShapeField;
use serde::{Deserialize, Serialize};

use crate::schema::Field;

/// The table property that stores the mapping.
pub const MAPPING_PROPERTY: &str = "odradek.capture.columns";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Mapping {
    /// By the id of the column. A column that another program has added is missing until a field matches its name.
    pub(crate) columns: BTreeMap<i32, Sources>,
    /// Further names that no top-level column may get.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) reserved: Vec<String>,
}

/// The fields that one column stores.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sources {
    /// The name of the field for which the column was added, followed by the field's later names.
    names: Vec<String>,
    /// The number of the field in each Protobuf message. A topic may mix messages whose numbers are unrelated.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    numbers: BTreeMap<String, u32>,
}

/// How a field matches a column. If two fields match one column, the earlier kind of match gets it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    Number,
    FirstName,
    LaterName,
    Alias,
}

impl Sources {
    fn named(name: &str) -> Self {
        Self { names: vec![name.to_owned()], numbers: BTreeMap::new() }
    }

    fn compare(&self, field: &ShapeField, aliases: &BTreeSet<&String>) -> Option<Match> {
        if let Some((message, number)) = &field.number
            && let Some(known) = self.numbers.get(message)
        {
            return (known == number).then_some(Match::Number);
        }
        match self.names.iter().position(|name| *name == field.name) {
            Some(0) => Some(Match::FirstName),
            Some(_) => Some(Match::LaterName),
            None => self.names.iter().any(|name| aliases.contains(name)).then_some(Match::Alias),
        }
    }
}

impl Mapping {
    fn sources(&self, column: &Field) -> Cow<'_, Sources> {
        self.columns.get(&column.id).map_or_else(|| Cow::Owned(Sources::named(&column.name)), Cow::Borrowed)
    }

    /// For each field, the position of its column, if one matches and `fits`. No column is used twice.
    pub(crate) fn assign(
        &self,
        fields: &[ShapeField],
        columns: &[Field],
        fits: impl Fn(&ShapeField, &Field) -> bool,
    ) -> Vec<Option<usize>> {
        let sources: Vec<_> = columns.iter().map(|column| self.sources(column)).collect();
        let mut candidates = Vec::new();
        for (index, field) in fields.iter().enumerate() {
            let aliases = field.aliases.iter().collect();
            for (position, column) in columns.iter().enumerate() {
                if let Some(kind) = sources[position].compare(field, &aliases).filter(|_| fits(field, column)) {
                    candidates.push((kind, index, position));
                }
            }
        }
        candidates.sort_unstable();
        let (mut assigned, mut is_used) = (vec![None; fields.len()], vec![false; columns.len()]);
        for (_, index, position) in candidates {
            if assigned[index].is_none() && !is_used[position] {
                (assigned[index], is_used[position]) = (Some(position), true);
            }
        }
        assigned
    }

    /// Whether the column has stored a field of this name.
    pub(crate) fn has_name(&self, column: &Field, name: &str) -> bool {
        match self.columns.get(&column.id) {
            Some(sources) => sources.names.iter().any(|known| known == name),
            None => column.name == name,
        }
    }

    /// Notes that a new column stores this field.
    pub(crate) fn add(&mut self, id: i32, field: &ShapeField) {
        let numbers = field.number.iter().cloned().collect();
        self.columns.insert(id, Sources { numbers, ..Sources::named(&field.name) });
    }

    /// Notes that an existing column also stores this field, so that a later schema needs no alias to find it.
    pub(crate) fn extend(&mut self, column: &Field, field: &ShapeField) {
        let sources = self.columns.entry(column.id).or_insert_with(|| Sources::named(&column.name));
        if let Some((message, number)) = &field.number {
            sources.numbers.insert(message.clone(), *number);
        } else if !sources.names.contains(&field.name) {
            sources.names.push(field.name.clone());
        }
    }
}
