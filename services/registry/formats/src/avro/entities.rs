// SPDX-License-Identifier: Apache-2.0
//! Visits the records and fields that can be tagged. Their paths are `shop.Order` and `shop.Order.card`. A path may
//! omit the namespace, unless another type has the same name.

use std::collections::BTreeMap;

use super::types::{Name, Type};
use crate::budget::Budget;
use crate::error::Error;
use crate::json::Json;
use crate::tagging::{Entity, TagEditor};

/// Returns the edited text. `types` are the types that the canonical text defines.
pub(super) fn visit(
    canonical_text: &str,
    types: &[Type],
    editor: &mut TagEditor,
    budget: &mut Budget,
) -> Result<String, Error> {
    let mut root = Json::parse(canonical_text, budget)?;
    let mut name_counts: BTreeMap<&str, usize> = BTreeMap::new();
    for definition in types.iter().filter_map(|named| named.definition.as_deref()) {
        *name_counts.entry(definition.name.simple()).or_default() += 1;
    }
    Visitor { name_counts, editor, budget }.visit_type(&mut root, "")?;
    Ok(root.to_string())
}

struct Visitor<'a> {
    /// How many types use each name, in any namespace.
    name_counts: BTreeMap<&'a str, usize>,
    editor: &'a mut TagEditor,
    budget: &'a mut Budget,
}

impl Visitor<'_> {
    /// The depth of the text bounds the recursion.
    fn visit_type(&mut self, schema: &mut Json, namespace: &str) -> Result<(), Error> {
        if let Json::Array(branches) = schema {
            return branches.iter_mut().try_for_each(|branch| self.visit_type(branch, namespace));
        }
        for key in ["items", "values"] {
            if let Some(inner) = schema.get_mut(key) {
                return self.visit_type(inner, namespace);
            }
        }
        if schema.get("fields").is_some() { self.visit_record(schema, namespace) } else { Ok(()) }
    }

    fn visit_record(&mut self, record: &mut Json, enclosing: &str) -> Result<(), Error> {
        let name = Name::new(name_of(record), record.get("namespace").and_then(Json::as_str).unwrap_or(enclosing));
        let is_unique = self.name_counts.get(name.simple()) == Some(&1);
        let paths = [name.full.as_str(), if is_unique { name.simple() } else { name.full.as_str() }];
        self.editor.visit_json(&paths.map(|path| (Entity::Record, path.to_owned())), record, self.budget)?;
        let Some(Json::Array(fields)) = record.get_mut("fields") else { return Ok(()) };
        for field in fields {
            let names = paths.map(|path| (Entity::Field, format!("{path}.{}", name_of(field))));
            self.editor.visit_json(&names, field, self.budget)?;
            if let Some(field_type) = field.get_mut("type") {
                self.visit_type(field_type, name.namespace())?;
            }
        }
        Ok(())
    }
}

fn name_of(object: &Json) -> &str {
    object.get("name").and_then(Json::as_str).unwrap_or_default()
}
