// SPDX-License-Identifier: Apache-2.0
//! Converts options between the text of a `.proto` file and the bytes of a descriptor.

use std::sync::LazyLock;

use super::scalar::Scalar;
use super::tree::{Constant, Setting};
use super::types::{FieldType, Kind, MessageType, Types, search};
use super::wire::{Raw, Writer};
use super::{linker, parser, well_known};
use crate::budget::{Budget, MAX_DEPTH};
use crate::error::Error;

/// The levels of messages in an option. Printed, each of them may also be in a list.
const MAX_OPTION_DEPTH: usize = MAX_DEPTH / 2 - 1;

/// The standard options and Confluent's options, for files that do not import them.
static STANDARD: LazyLock<Types> = LazyLock::new(|| {
    let budget = &mut Budget::default();
    let files = ["google/protobuf/descriptor.proto", "confluent/meta.proto"].map(|path| {
        let text = well_known::text(path).expect("the file is built in");
        parser::parse(&text, budget).expect("the built-in file is valid")
    });
    linker::link(&files.each_ref(), budget).expect("the built-in files define all of their types")
});

/// The options of one declaration.
pub(super) struct Options<'a> {
    types: &'a Types,
    message: &'a MessageType,
    /// Where the names of extensions are resolved.
    scope: &'a str,
}

impl<'a> Options<'a> {
    /// `target` is the kind of declaration: `Field` stands for `google.protobuf.FieldOptions`.
    pub(super) fn new(types: &'a Types, target: &str, scope: &'a str) -> Self {
        let name = format!("google.protobuf.{target}Options");
        let types = if types.message(&name).is_some() { types } else { &*STANDARD };
        Self { types, message: types.message(&name).expect("descriptor.proto has the target"), scope }
    }

    /// Returns the bytes, and the settings that match no declared option. Confluent's registry accepts those.
    pub(super) fn encode(&self, settings: &[Setting], budget: &mut Budget) -> Result<(Vec<u8>, Vec<Setting>), Error> {
        let (mut bytes, mut unknown) = (Vec::new(), Vec::new());
        for setting in settings {
            let value = setting.whole_value();
            let mut out = Writer::default();
            if self.write_member(&mut out, self.message, (&setting.path[0], &value), 0, budget)? {
                bytes.extend(out.0);
            } else {
                unknown.push(setting.clone());
            }
        }
        Ok((bytes, unknown))
    }

    /// Returns whether the message has such a field, and the value matches its type.
    fn write_member(
        &self,
        out: &mut Writer,
        message: &MessageType,
        (name, value): (&str, &Constant),
        depth: usize,
        budget: &mut Budget,
    ) -> Result<bool, Error> {
        let field = if name.starts_with(['(', '[']) {
            let find = |full_name: &str| message.field_named(&format!("[{full_name}]"));
            search(self.scope, &name[1..name.len() - 1], budget, &find)?
        } else {
            message.field_named(name)
        };
        let Some(field) = field.filter(|_| depth < MAX_OPTION_DEPTH) else { return Ok(false) };
        let items = match value {
            Constant::List(items) if field.is_repeated() => items.as_slice(),
            _ => std::slice::from_ref(value),
        };
        for item in items {
            let mut content = Writer::default();
            let bits = match (field.kind, item) {
                (Kind::Scalar(Scalar::String | Scalar::Bytes), Constant::Text(bytes)) => {
                    content.0.clone_from(bytes);
                    Some(0)
                }
                (Kind::Scalar(scalar), Constant::Word(word)) => scalar.parse_literal(word),
                (Kind::Enum(index), Constant::Word(word)) => match self.types.enums[index].numbers.get(word) {
                    Some(number) => Some(i64::from(*number) as u64),
                    None => Scalar::Int32.parse_literal(word),
                },
                (Kind::Message(index) | Kind::Group(index), Constant::Message(members)) => {
                    let inner = &self.types.messages[index];
                    for (name, value) in members {
                        if !self.write_member(&mut content, inner, (name, value), depth + 1, budget)? {
                            return Ok(false);
                        }
                    }
                    Some(0)
                }
                _ => None,
            };
            let Some(bits) = bits else { return Ok(false) };
            budget.spend_bytes(content.0.len())?;
            out.field(field.number, Raw { wire_type: field.kind.wire_type(), bits, bytes: &content.0 });
        }
        Ok(true)
    }

    /// The settings in the order of their field numbers. Unknown numbers are dropped, since they have no name.
    pub(super) fn decode(&self, bytes: &[u8], budget: &mut Budget) -> Result<Vec<Setting>, Error> {
        let mut settings = Vec::new();
        for (name, value) in self.read_members(self.message, &[Raw { bytes, ..Raw::default() }], 0, budget)? {
            let name = name.replace('[', "(").replace(']', ")");
            for item in value.into_items() {
                budget.spend_bytes(2 * size_of::<Setting>() + name.len())?;
                settings.push(Setting::new(&name, item));
            }
        }
        Ok(settings)
    }

    fn read_members(
        &self,
        message: &MessageType,
        occurrences: &[Raw<'_>],
        depth: usize,
        budget: &mut Budget,
    ) -> Result<Vec<(String, Constant)>, Error> {
        if depth > MAX_OPTION_DEPTH {
            return Err(Error::TooDeep);
        }
        let mut members = Vec::new();
        for (position, values) in message.split(occurrences, &mut false, budget)? {
            let field = &message.fields[position];
            budget.spend_bytes(4 * size_of::<(String, Constant)>() + field.name.len())?;
            if field.has_implicit_presence() && values.last().is_some_and(|raw| raw.bits == 0 && raw.bytes.is_empty()) {
                continue;
            }
            let mut items = Vec::new();
            for item in values.chunks(if field.is_repeated() { 1 } else { values.len() }) {
                items.push(self.read_value(field, item, depth, budget)?);
            }
            if self.types.map_entry(field).is_some() {
                items.sort();
            }
            members.push((field.name.clone(), if items.len() == 1 { items.remove(0) } else { Constant::List(items) }));
        }
        Ok(members)
    }

    fn read_value(
        &self,
        field: &FieldType,
        occurrences: &[Raw<'_>],
        depth: usize,
        budget: &mut Budget,
    ) -> Result<Constant, Error> {
        let raw = occurrences.last().copied().unwrap_or_default();
        budget.spend_bytes(2 * size_of::<Constant>() + raw.bytes.len())?;
        Ok(match field.kind {
            Kind::Scalar(Scalar::String | Scalar::Bytes) => Constant::Text(raw.bytes.to_vec()),
            Kind::Scalar(scalar) => Constant::Word(scalar.print(raw.bits)),
            Kind::Enum(index) => {
                let name = self.types.enums[index].names.get(&(raw.bits as i32));
                budget.spend_bytes(name.map_or(0, String::len))?;
                Constant::Word(name.cloned().unwrap_or_else(|| Scalar::Int32.print(raw.bits)))
            }
            Kind::Message(index) | Kind::Group(index) => {
                let mut members = self.read_members(&self.types.messages[index], occurrences, depth + 1, budget)?;
                members.sort();
                Constant::Message(members)
            }
        })
    }
}
