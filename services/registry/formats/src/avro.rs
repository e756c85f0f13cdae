// SPDX-License-Identifier: Apache-2.0
//! Apache Avro. Where the specification leaves a choice, this module behaves like Avro 1.11 for Java, because
//! Confluent's registry uses that library.

mod compatibility;
mod decimal;
mod decoder;
mod encoder;
mod entities;
mod fields;
mod parser;
mod printer;
mod types;
mod validation;

use self::printer::Style;
use self::types::{Kind, TypeId, Types};
use crate::budget::{Budget, MAX_SCHEMA_BYTES};
use crate::error::Error;
use crate::format::{Dependency, Direction, Notation};
use crate::json::Json;
use crate::shape::{Shape, ShapeBuilder, ShapeKind};
use crate::tagging::TagEditor;
use crate::visitor::Output;

pub(crate) struct AvroSchema {
    types: Types,
    root: TypeId,
    /// The dependencies define the types before this one.
    first_own: TypeId,
    canonical_text: String,
}

impl AvroSchema {
    pub(crate) fn parse(text: &str, dependencies: &[Dependency<'_>], budget: &mut Budget) -> Result<Self, Error> {
        let mut parser = parser::Parser::default();
        for dependency in dependencies {
            parser.read_text(dependency.text, budget)?;
        }
        let root = parser.read_text(text, budget)?;
        let parser::Parser { types, first_own, redefinitions, .. } = parser;
        // Two files may both contain a type that they share, as in Avro 1.12.
        for (earlier, later) in redefinitions {
            let mut print = |id| printer::print(&types, id, &[], Style::Normalized, budget);
            if print(earlier)? != print(later)? {
                return Err(Error::invalid(format!("the type {} has two definitions", types[later].full_name())));
            }
        }
        let canonical_text = printer::print(&types, root, &types[..first_own], Style::Canonical, budget)?;
        if canonical_text.len() > MAX_SCHEMA_BYTES {
            return Err(Error::TooLarge(format!("the canonical text has more than {MAX_SCHEMA_BYTES} bytes")));
        }
        Ok(Self { types, root, first_own, canonical_text })
    }

    pub(crate) fn validate_new(&self, budget: &mut Budget) -> Result<(), Error> {
        validation::validate(&self.types, budget)
    }

    pub(crate) fn top_level_fields(&self) -> Vec<String> {
        let Kind::Record(record) = &self.types[self.root].kind else { return Vec::new() };
        record.fields.iter().map(|field| field.name.clone()).collect()
    }

    pub(crate) fn canonical_text(&self) -> &str {
        &self.canonical_text
    }

    pub(crate) fn normalized_text(&self, budget: &mut Budget) -> Result<String, Error> {
        printer::print(&self.types, self.root, &self.types[..self.first_own], Style::Normalized, budget)
    }

    pub(crate) fn resolved_text(&self, budget: &mut Budget) -> Result<String, Error> {
        printer::print(&self.types, self.root, &[], Style::Canonical, budget)
    }

    /// Normalised, because Java's `Schema.equals` ignores the order of properties too.
    pub(crate) fn identity(&self, budget: &mut Budget) -> Result<String, Error> {
        printer::print(&self.types, self.root, &[], Style::Normalized, budget)
    }

    pub(crate) fn visit_tags(&self, editor: &mut TagEditor, budget: &mut Budget) -> Result<String, Error> {
        entities::visit(&self.canonical_text, &self.types[self.first_own..], editor, budget)
    }

    pub(crate) fn check_reads(
        &self,
        writer: &Self,
        direction: Direction,
        budget: &mut Budget,
    ) -> Result<Vec<String>, Error> {
        compatibility::check(&self.types, &writer.types, (self.root, writer.root), direction, budget)
    }

    pub(crate) fn record_name(&self) -> Option<&str> {
        Some(&self.types[self.root].definition.as_ref()?.name.full)
    }

    pub(crate) fn decode(&self, notation: Notation, bytes: &[u8], budget: &mut Budget) -> Result<Json, Error> {
        decoder::decode(&self.types, self.root, notation, bytes, budget)
    }

    pub(crate) fn describe(&self, builder: &mut ShapeBuilder<'_>) -> Result<ShapeKind, Error> {
        fields::describe(&self.types, self.root, builder)
    }

    pub(crate) fn visit(
        &self,
        shape: &Shape,
        bytes: &[u8],
        output: &mut Output<'_>,
        budget: &mut Budget,
    ) -> Result<(), Error> {
        fields::visit(&self.types, self.root, shape, bytes, output, budget)
    }

    pub(crate) fn encode(&self, notation: Notation, value: &Json, budget: &mut Budget) -> Result<Vec<u8>, Error> {
        encoder::encode(&self.types, self.root, notation, value, budget)
    }
}
