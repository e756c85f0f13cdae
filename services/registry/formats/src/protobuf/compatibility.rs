// SPDX-License-Identifier: Apache-2.0
//! Finds the incompatible changes between two versions of a file. The verdicts, error types and descriptions match
//! version 8 of Confluent's registry.

use std::collections::{HashMap, HashSet};

use super::scalar::Scalar;
use super::tree::Label;
use super::types::{FieldType, Kind, MessageType, Types};
use crate::budget::{Budget, MAX_MESSAGES};
use crate::error::Error;
use crate::format::Direction;

/// An error type and its description, in which `<reader>` and `<writer>` stand for "new" and "old".
type Rule = (&'static str, &'static str);

const PACKAGE_CHANGED: Rule = (
    "PACKAGE_CHANGED",
    "The package at '<path>' in the <reader> schema does not match the package in the <writer> schema",
);
const MESSAGE_REMOVED: Rule =
    ("MESSAGE_REMOVED", "The <reader> schema is missing a MESSAGE type at path '<path>' in the <writer> schema");
const KIND_CHANGED: Rule = (
    "FIELD_KIND_CHANGED",
    "The type of a field at path '<path>' in the <reader> schema does not match the <writer> schema",
);
const SCALAR_CHANGED: Rule = (
    "FIELD_SCALAR_KIND_CHANGED",
    "The kind of a SCALAR field at path '<path>' in the <reader> schema does not match its kind in the <writer> schema",
);
const NAMED_TYPE_CHANGED: Rule = (
    "FIELD_NAMED_TYPE_CHANGED",
    "The type of a MESSAGE field at path '<path>' in the <reader> schema does not match its type in the \
     <writer> schema",
);
const LABEL_CHANGED: Rule = (
    "FIELD_NUMERIC_LABEL_CHANGED",
    "The label for a NUMERIC field at path '<path>' in the <reader> schema does not match its label in the \
     <writer> schema",
);
const REQUIRED_ADDED: Rule = (
    "REQUIRED_FIELD_ADDED",
    "A required field  at path '<path>' in the <reader> schema is missing in the <writer> schema",
);
const REQUIRED_REMOVED: Rule = (
    "REQUIRED_FIELD_REMOVED",
    "The <reader> schema is missing a required field at path: '<path>' in the <writer> schema",
);
const MEMBER_REMOVED: Rule =
    ("ONEOF_FIELD_REMOVED", "The <reader> schema is missing a oneof field at path '<path>' in the <writer> schema");
const SEVERAL_MOVED: Rule = (
    "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
    "Multiple fields in the oneof at path '<path>' in the <reader> schema are outside a oneof in the <writer> schema",
);
const MOVED_TO_EXISTING: Rule = (
    "FIELD_MOVED_TO_EXISTING_ONEOF",
    "A field in the oneof at path '<path>' in the <reader> schema is outside an existing oneof in the <writer> schema",
);

/// Why `reader` cannot read the records of `writer`.
pub(super) fn check(
    reader: &Types,
    writer: &Types,
    is_same_package: bool,
    direction: Direction,
    budget: &mut Budget,
) -> Result<Vec<String>, Error> {
    let mut comparison =
        Comparison { reader, writer, direction, budget, pending: Vec::new(), seen: HashSet::new(), found: Vec::new() };
    if !is_same_package {
        comparison.report(PACKAGE_CHANGED, "", "")?;
    }
    comparison.declarations(&reader.top_level[0], &writer.top_level[0])?;
    Ok(comparison.found)
}

struct Comparison<'a> {
    reader: &'a Types,
    writer: &'a Types,
    direction: Direction,
    budget: &'a mut Budget,
    /// Imported messages of the reader and the writer that fields lead to. Such chains are too long for recursion.
    pending: Vec<(usize, usize)>,
    /// All pairs that have been pending.
    seen: HashSet<(usize, usize)>,
    found: Vec<String>,
}

/// The fields that a message declares itself: extensions are not compared.
fn own_fields(message: &MessageType) -> impl Iterator<Item = &FieldType> {
    message.fields.iter().filter(|field| !field.is_extension())
}

fn counterpart<'a>(message: &'a MessageType, field: &FieldType) -> Option<&'a FieldType> {
    message.field(field.number).filter(|other| !other.is_extension())
}

/// One type for all that have the same encoding (protobuf.dev, "Updating A Message Type"); `None` for messages.
fn encoding(kind: Kind) -> Option<Scalar> {
    Some(match kind {
        Kind::Enum(_) | Kind::Scalar(Scalar::Int32 | Scalar::Uint32 | Scalar::Uint64 | Scalar::Bool) => Scalar::Int64,
        Kind::Scalar(Scalar::Sint32) => Scalar::Sint64,
        Kind::Scalar(Scalar::Sfixed32) => Scalar::Fixed32,
        Kind::Scalar(Scalar::Sfixed64) => Scalar::Fixed64,
        Kind::Scalar(Scalar::String) => Scalar::Bytes,
        Kind::Scalar(scalar) => scalar,
        Kind::Message(_) | Kind::Group(_) => return None,
    })
}

impl Comparison<'_> {
    fn report(&mut self, (name, description): Rule, message: &str, rest: &str) -> Result<(), Error> {
        self.budget.spend_bytes(message.len() + rest.len())?;
        if self.found.len() < MAX_MESSAGES {
            let (reader, writer) = (self.direction.reader(), self.direction.writer());
            let path = format!("#/{}{rest}", message.replace('.', "/"));
            let description =
                description.replace("<reader>", reader).replace("<writer>", writer).replace("<path>", &path);
            self.found.push(format!("{{errorType:\"{name}\", description:\"{description}\"}}"));
        }
        Ok(())
    }

    fn report_field(&mut self, rule: Rule, message: &MessageType, field: &FieldType) -> Result<(), Error> {
        let oneof = field.oneof.map_or_default(|index| format!("/{}", message.oneofs[index]));
        self.report(rule, message.local_name(), &format!("{oneof}/{}", field.number))
    }

    /// Compares the messages of two files, or the nested ones of two messages, by name.
    fn declarations(&mut self, read: &[usize], written: &[usize]) -> Result<(), Error> {
        let (reader, writer) = (self.reader, self.writer);
        let mut by_name = HashMap::new();
        for message in read.iter().map(|index| &reader.messages[*index]) {
            self.budget.spend_bytes(message.local_name().len())?;
            by_name.insert(message.local_name(), message);
        }
        for message in written.iter().map(|index| &writer.messages[*index]) {
            self.budget.spend_bytes(message.local_name().len())?;
            match by_name.get(message.local_name()) {
                _ if message.is_map_entry => {}
                Some(other) => self.messages(other, message)?,
                None if message.is_implicit => {}
                None => self.report(MESSAGE_REMOVED, message.local_name(), "")?,
            }
        }
        Ok(())
    }

    fn messages(&mut self, read: &MessageType, written: &MessageType) -> Result<(), Error> {
        self.budget.spend(1 + 2 * (read.fields.len() + written.fields.len()))?;
        self.joined_fields(read, written)?;
        self.removed_fields(read, written)?;
        for field in own_fields(read) {
            let mut broken = match counterpart(written, field) {
                Some(old) => self.fields(field, old)?,
                None => (field.label == Some(Label::Required)).then_some(REQUIRED_ADDED),
            };
            // Imported messages only add to the pending ones, so the recursion ends with them.
            if (read.file, written.file) == (0, 0) && !self.are_imports_compatible()? {
                broken = Some(NAMED_TYPE_CHANGED);
            }
            if let Some(rule) = broken {
                self.report_field(rule, read, field)?;
            }
        }
        self.declarations(&read.nested, &written.nested)
    }

    fn are_imports_compatible(&mut self) -> Result<bool, Error> {
        let found_before = self.found.len();
        while let Some((read, written)) = self.pending.pop() {
            self.messages(&self.reader.messages[read], &self.writer.messages[written])?;
        }
        Ok(self.found.len() == found_before)
    }

    /// A oneof keeps one value, so it must not join fields that the writer can set together.
    fn joined_fields(&mut self, read: &MessageType, written: &MessageType) -> Result<(), Error> {
        let mut origins = vec![Vec::new(); read.oneofs.len()];
        for field in own_fields(read) {
            if let (Some(index), Some(old)) = (field.oneof, counterpart(written, field)) {
                origins[index].push(old.oneof);
            }
        }
        for (name, origins) in read.oneofs.iter().zip(origins) {
            if origins.iter().filter(|oneof| oneof.is_none()).count() > 1 {
                self.report(SEVERAL_MOVED, read.local_name(), &format!("/{name}"))?;
            } else if origins.iter().any(|oneof| *oneof != origins[0]) {
                self.report(MOVED_TO_EXISTING, read.local_name(), &format!("/{name}"))?;
            }
        }
        Ok(())
    }

    /// A required field must stay. A member of a oneof may only go together with the whole oneof.
    fn removed_fields(&mut self, read: &MessageType, written: &MessageType) -> Result<(), Error> {
        self.budget.spend_bytes(read.oneofs.iter().chain(&written.oneofs).map(String::len).sum())?;
        let names: HashSet<_> = read.oneofs.iter().collect();
        let mut remains: Vec<_> = written.oneofs.iter().map(|name| names.contains(name)).collect();
        let (kept, removed): (Vec<_>, Vec<_>) = own_fields(written).partition(|old| counterpart(read, old).is_some());
        for index in kept.iter().filter_map(|field| field.oneof) {
            remains[index] = true;
        }
        for field in removed {
            if field.label == Some(Label::Required) {
                self.report_field(REQUIRED_REMOVED, written, field)?;
            } else if field.oneof.is_some_and(|index| remains[index]) {
                self.report_field(MEMBER_REMOVED, written, field)?;
            }
        }
        Ok(())
    }

    fn fields(&mut self, read: &FieldType, written: &FieldType) -> Result<Option<Rule>, Error> {
        match (self.reader.map_entry(read), self.writer.map_entry(written)) {
            (Some(read), Some(written)) => {
                let key = self.kinds(read.fields[0].kind, written.fields[0].kind)?;
                Ok(key.or(self.kinds(read.fields[1].kind, written.fields[1].kind)?))
            }
            (None, None) => {
                // Confluent compares only labels that are written, so a plain field of proto3 may become repeated.
                let is_relabelled = read.label.zip(written.label).is_some_and(|(read, written)| read != written);
                let label = (is_relabelled && read.kind.can_be_packed()).then_some(LABEL_CHANGED);
                Ok(self.kinds(read.kind, written.kind)?.or(label))
            }
            _ => Ok(Some(KIND_CHANGED)),
        }
    }

    fn kinds(&mut self, read: Kind, written: Kind) -> Result<Option<Rule>, Error> {
        if let Some((read, written)) = encoding(read).zip(encoding(written)) {
            return Ok((read != written).then_some(SCALAR_CHANGED));
        }
        let ((Kind::Message(read), Kind::Message(written)) | (Kind::Group(read), Kind::Group(written))) =
            (read, written)
        else {
            return Ok(Some(KIND_CHANGED));
        };
        let (new, old) = (&self.reader.messages[read], &self.writer.messages[written]);
        self.budget.spend_bytes(new.local_name().len())?;
        if new.local_name() != old.local_name() {
            return Ok(Some(NAMED_TYPE_CHANGED));
        }
        if (new.file, old.file) != (0, 0) && self.seen.insert((read, written)) {
            self.pending.push((read, written));
        }
        Ok(None)
    }
}
