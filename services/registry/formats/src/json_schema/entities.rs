// SPDX-License-Identifier: Apache-2.0
//! Visits the objects and properties that can be tagged, under paths such as `object.lines.array.object.price`.
//!
//! Confluent's registry treats a schema with several kinds of rules as an `allOf` of its parts, and a list of types as
//! an `anyOf`. The paths that it lists contain these implicit steps, but a request may omit them. It numbers the
//! branches of a combination after sorting them.

use crate::budget::Budget;
use crate::error::Error;
use crate::json::Json;
use crate::tagging::{Entity, TagEditor};

/// The kinds of rules, in the order in which branches are sorted. `type` stands for a list of types.
const KINDS: [&str; 16] = [
    "array", "boolean", "allOf", "anyOf", "type", "oneOf", "if", "const", "empty", "enum", "not", "null", "number",
    "object", "$ref", "string",
];

/// The path of a schema, with and without the implicit steps.
#[derive(Default)]
struct Path {
    full: String,
    short: String,
}

impl Path {
    fn join(&self, implicit: &str, step: &str) -> Self {
        Self { full: format!("{}{implicit}.{step}", self.full), short: format!("{}.{step}", self.short) }
    }

    fn names(&self, entity: Entity) -> [(Entity, String); 2] {
        [(entity, self.full.clone()), (entity, self.short.clone())]
    }
}

/// The kinds of rules that one schema contains.
struct Parts {
    kinds: Vec<&'static str>,
    /// The sorted names, if `type` is a list.
    types: Vec<String>,
}

impl Parts {
    fn of(schema: &Json) -> Self {
        let declared = schema.get("type");
        let (name, list) = (declared.and_then(Json::as_str), declared.and_then(Json::as_array));
        let is_present = |kind: &&str| match *kind {
            "array" if declared.is_none() => schema.get("items").is_some(),
            "object" if declared.is_none() => schema.get("properties").or(schema.get("required")).is_some(),
            "array" | "boolean" | "null" | "object" | "string" => name == Some(*kind),
            "number" => matches!(name, Some("integer" | "number")),
            "type" => list.is_some(),
            "empty" => false,
            keyword => schema.get(keyword).is_some(),
        };
        Self { kinds: KINDS.into_iter().filter(is_present).collect(), types: sorted_names(declared) }
    }

    /// The implicit steps that lead to the rules of one kind, if the schema contains such rules.
    fn steps_to(&self, kind: &str) -> Option<String> {
        let branch = self.types.iter().position(|name| name == kind);
        let part = if branch.is_some() { "type" } else { kind };
        let position = self.kinds.iter().position(|other| *other == part)?;
        let outer = if self.kinds.len() > 1 { format!(".allof.{position}") } else { String::new() };
        Some(if let Some(branch) = branch { format!("{outer}.anyof.{branch}") } else { outer })
    }
}

pub(super) fn visit(root: &mut Json, editor: &mut TagEditor, budget: &mut Budget) -> Result<(), Error> {
    Visitor { editor, budget }.visit_schema(root, &Path::default(), false)
}

struct Visitor<'a> {
    editor: &'a mut TagEditor,
    budget: &'a mut Budget,
}

impl Visitor<'_> {
    /// The depth of the text bounds the recursion, because references are not followed.
    fn visit_schema(&mut self, schema: &mut Json, path: &Path, is_field: bool) -> Result<(), Error> {
        self.budget.spend(KINDS.len())?;
        self.budget.spend_bytes(4 * path.full.len())?;
        let parts = Parts::of(schema);
        let enter = |kind: &str, step: &str| path.join(&parts.steps_to(kind).unwrap_or_default(), step);
        let object = enter("object", "object");
        let mut names = Vec::new();
        if is_field {
            names.extend(path.names(Entity::Field));
        }
        if parts.steps_to("object").is_some() {
            names.extend(object.names(Entity::Record));
        }
        self.editor.visit_json(&names, schema, self.budget)?;
        let Json::Object(members) = schema else { return Ok(()) };
        for (keyword, value) in members {
            let keyword = keyword.as_str();
            match keyword {
                "properties" => self.visit_members(value, &object, true),
                "definitions" | "$defs" => self.visit_members(value, &object.join("", keyword), false),
                "allOf" | "anyOf" | "oneOf" => {
                    self.visit_branches(value, &enter(keyword, &keyword.to_ascii_lowercase()))
                }
                "if" | "then" | "else" => {
                    self.visit_schema(value, &enter("if", "conditional").join("", keyword), false)
                }
                "items" => self.visit_schema(value, &enter("array", "array"), false),
                "not" => self.visit_schema(value, &enter("not", "not"), false),
                _ => Ok(()),
            }?;
        }
        Ok(())
    }

    fn visit_members(&mut self, object: &mut Json, path: &Path, are_fields: bool) -> Result<(), Error> {
        let Json::Object(members) = object else { return Ok(()) };
        for (name, schema) in members {
            self.visit_schema(schema, &path.join("", name), are_fields)?;
        }
        Ok(())
    }

    fn visit_branches(&mut self, list: &mut Json, path: &Path) -> Result<(), Error> {
        let Json::Array(branches) = list else { return Ok(()) };
        let mut sorted = Vec::new();
        for (position, branch) in branches.iter().enumerate() {
            sorted.push((sort_key(branch, self.budget)?, position));
        }
        sorted.sort();
        for (number, (_, position)) in sorted.into_iter().enumerate() {
            self.visit_schema(&mut branches[position], &path.join("", &number.to_string()), false)?;
        }
        Ok(())
    }
}

/// Orders the branches of a combination. Each list is preceded by its length, since shorter lists come first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SortKey {
    /// The position in [`KINDS`].
    rank: Option<usize>,
    annotations: [Option<String>; 3],
    names: [(usize, Vec<String>); 3],
    inner: (usize, Vec<SortKey>),
}

fn sort_key(schema: &Json, budget: &mut Budget) -> Result<SortKey, Error> {
    budget.spend_bytes(2 * size_of::<SortKey>() + 4 * schema.to_string().len())?;
    let Parts { kinds, types } = Parts::of(schema);
    let kind = if kinds.len() > 1 { "allOf" } else { kinds.first().copied().unwrap_or("empty") };
    let mut inner = Vec::new();
    for keyword in ["items", "not", "if", "then", "else", "allOf", "anyOf", "oneOf"] {
        let Some(value) = schema.get(keyword) else { continue };
        let start = inner.len();
        for child in value.as_array().unwrap_or(std::slice::from_ref(value)) {
            inner.push(sort_key(child, budget)?);
        }
        inner[start..].sort();
    }
    let text = |value: &Json| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let names = [types, sorted_names(schema.get("properties")), sorted_names(schema.get("required"))];
    Ok(SortKey {
        rank: KINDS.iter().position(|other| *other == kind),
        annotations: ["title", "description", "default"].map(|keyword| schema.get(keyword).map(text)),
        names: names.map(|names| (names.len(), names)),
        inner: (inner.len(), inner),
    })
}

/// The keys of an object, or the strings of an array.
fn sorted_names(value: Option<&Json>) -> Vec<String> {
    let mut names: Vec<String> = match value {
        Some(Json::Object(members)) => members.iter().map(|(name, _)| name.clone()).collect(),
        Some(Json::Array(items)) => items.iter().filter_map(Json::as_str).map(str::to_owned).collect(),
        _ => Vec::new(),
    };
    names.sort();
    names
}
