// SPDX-License-Identifier: Apache-2.0
//! JSON Schema, drafts 4 to 2020-12. A schema without a known `$schema` is treated as draft 7, as in Confluent's
//! registry.
//!
//! `compiler` turns the schema documents into a `graph`. `validation` checks values against that graph, and
//! `compatibility` compares the graphs of two versions.

mod compatibility;
mod compiler;
mod decimal;
mod difference;
mod draft;
mod entities;
mod fields;
mod graph;
mod look_around;
mod matching;
mod pattern;
mod resources;
mod validation;

pub(crate) use self::fields::visit;
use self::graph::{Node, ROOT};
use crate::budget::Budget;
use crate::error::Error;
use crate::format::{Dependency, Direction};
use crate::json::Json;
use crate::shape::{ShapeBuilder, ShapeKind};
use crate::tagging::TagEditor;

pub(crate) struct JsonSchema {
    text: String,
    pub(crate) title: Option<String>,
    nodes: Vec<Node>,
}

impl JsonSchema {
    pub(crate) fn parse(text: &str, dependencies: &[Dependency<'_>], budget: &mut Budget) -> Result<Self, Error> {
        let mut root = Json::parse(text, budget)?;
        decimal::respell_numbers(&mut root)?;
        let mut documents = Vec::new();
        for dependency in dependencies {
            documents.push((dependency.name, Json::parse(dependency.text, budget)?));
        }
        budget.spend_bytes(text.len())?;
        let title = root.get("title").and_then(Json::as_str).map(str::to_owned);
        Ok(Self { title, nodes: compiler::compile(&root, &documents, budget)?, text: root.to_string() })
    }

    pub(crate) fn validate_fields(&self, budget: &mut Budget) -> Result<(), Error> {
        match self.top_level_fields(budget)?.iter().find(|name| name.starts_with("$$")) {
            Some(name) => Err(Error::invalid(format!("the name of the property {name} must not begin with $$"))),
            None => Ok(()),
        }
    }

    pub(crate) fn top_level_fields(&self, budget: &mut Budget) -> Result<Vec<String>, Error> {
        let root = Json::parse(&self.text, budget)?;
        let properties = root.get("properties").and_then(Json::as_object).unwrap_or_default();
        Ok(properties.iter().map(|(name, _)| name.clone()).collect())
    }

    pub(crate) fn canonical_text(&self) -> &str {
        &self.text
    }

    pub(crate) fn normalized_text(&self, budget: &mut Budget) -> Result<String, Error> {
        let mut root = Json::parse(&self.text, budget)?;
        root.sort_keys();
        Ok(root.to_string())
    }

    pub(crate) fn visit_tags(&self, editor: &mut TagEditor, budget: &mut Budget) -> Result<String, Error> {
        let mut root = Json::parse(&self.text, budget)?;
        entities::visit(&mut root, editor, budget)?;
        Ok(root.to_string())
    }

    pub(crate) fn check_reads(
        &self,
        writer: &Self,
        direction: Direction,
        budget: &mut Budget,
    ) -> Result<Vec<String>, Error> {
        compatibility::compare(&writer.nodes, &self.nodes, direction, budget)
    }

    pub(crate) fn describe(&self, builder: &mut ShapeBuilder<'_>) -> Result<ShapeKind, Error> {
        fields::describe(&self.nodes, &[ROOT], builder)
    }

    pub(crate) fn validate(&self, value: &Json, budget: &mut Budget) -> Result<(), Error> {
        validation::validate(&self.nodes, value, budget)
    }
}
