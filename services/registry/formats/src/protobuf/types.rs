// SPDX-License-Identifier: Apache-2.0
//! The messages and enums of a file and its imports, with all names resolved.

use std::collections::{BTreeMap, HashMap};

use super::scalar::Scalar;
use super::tree::{Label, qualify};
use super::wire::{self, DELIMITED, GROUP, Raw, VARINT};
use crate::budget::Budget;
use crate::error::Error;

#[derive(Default)]
pub(super) struct Types {
    pub(super) messages: Vec<MessageType>,
    pub(super) enums: Vec<EnumType>,
    /// Messages and enums by their full names, without a leading dot.
    pub(super) by_name: HashMap<String, Kind>,
    /// The top-level messages of each file. The first file is the schema itself.
    pub(super) top_level: Vec<Vec<usize>>,
}

/// The type of a field. The numbers are indexes of [`Types::messages`] or [`Types::enums`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Scalar(Scalar),
    Enum(usize),
    Message(usize),
    Group(usize),
}

#[derive(Default)]
pub(super) struct MessageType {
    pub(super) full_name: String,
    /// The bytes of the package at the start of the full name.
    pub(super) package_length: usize,
    /// An index of [`Types::top_level`].
    pub(super) file: usize,
    /// Sorted by number, with the extensions.
    pub(super) fields: Vec<FieldType>,
    /// The numbers of the fields by their names and their JSON names.
    pub(super) numbers: HashMap<String, u32>,
    pub(super) oneofs: Vec<String>,
    /// In the order of message indexes.
    pub(super) nested: Vec<usize>,
    pub(super) is_map_entry: bool,
    /// Whether a map or a group declares the message.
    pub(super) is_implicit: bool,
}

pub(super) struct FieldType {
    /// For an extension its full name in brackets.
    pub(super) name: String,
    /// The name in ProtoJSON, if that differs and names no other field.
    pub(super) json_name: Option<Box<str>>,
    pub(super) number: u32,
    pub(super) kind: Kind,
    /// As written, but a map is repeated, and the features of an edition apply.
    pub(super) label: Option<Label>,
    /// An index of [`MessageType::oneofs`].
    pub(super) oneof: Option<usize>,
    pub(super) is_packed: bool,
}

#[derive(Default)]
pub(super) struct EnumType {
    pub(super) full_name: String,
    /// The first name of each number.
    pub(super) names: HashMap<i32, String>,
    pub(super) numbers: HashMap<String, i32>,
}

/// Tries the full names that `name` can mean in `scope`, from the innermost scope outwards.
pub(super) fn search<T>(
    mut scope: &str,
    name: &str,
    budget: &mut Budget,
    find: &dyn Fn(&str) -> Option<T>,
) -> Result<Option<T>, Error> {
    if name.starts_with('.') {
        scope = "";
    }
    loop {
        budget.spend_bytes(scope.len() + name.len())?;
        let found = find(&qualify(scope, name.trim_start_matches('.')));
        if found.is_some() || scope.is_empty() {
            return Ok(found);
        }
        scope = scope.rsplit_once('.').map_or("", |(outer, _)| outer);
    }
}

impl Types {
    pub(super) fn resolve(&self, scope: &str, name: &str, budget: &mut Budget) -> Result<Kind, Error> {
        search(scope, name, budget, &|full_name| self.by_name.get(full_name).copied())?
            .ok_or_else(|| Error::invalid(format!("the type '{name}' in '{scope}' is not defined")))
    }

    pub(super) fn message(&self, full_name: &str) -> Option<&MessageType> {
        self.message_of(*self.by_name.get(full_name)?)
    }

    pub(super) fn message_of(&self, kind: Kind) -> Option<&MessageType> {
        if let Kind::Message(index) | Kind::Group(index) = kind { Some(&self.messages[index]) } else { None }
    }

    /// The entry, if the field is a map. Its two fields are the key and the value.
    pub(super) fn map_entry(&self, field: &FieldType) -> Option<&MessageType> {
        self.message_of(field.kind).filter(|message| message.is_map_entry && field.is_repeated())
    }

    pub(super) fn name_of(&self, kind: Kind) -> &str {
        match kind {
            Kind::Scalar(scalar) => scalar.name(),
            Kind::Enum(index) => &self.enums[index].full_name,
            Kind::Message(index) | Kind::Group(index) => &self.messages[index].full_name,
        }
    }
}

impl Kind {
    pub(super) fn wire_type(self) -> u8 {
        match self {
            Self::Scalar(scalar) => scalar.wire_type(),
            Self::Enum(_) => VARINT,
            Self::Message(_) => DELIMITED,
            Self::Group(_) => GROUP,
        }
    }

    pub(super) fn can_be_packed(self) -> bool {
        !matches!(self.wire_type(), DELIMITED | GROUP)
    }
}

impl FieldType {
    pub(super) fn is_repeated(&self) -> bool {
        self.label == Some(Label::Repeated)
    }

    pub(super) fn is_extension(&self) -> bool {
        self.name.starts_with('[')
    }

    /// Whether the absence of the field means zero (protobuf.dev, "Field Presence").
    pub(super) fn has_implicit_presence(&self) -> bool {
        matches!(self.kind, Kind::Scalar(_) | Kind::Enum(_))
            && self.label.is_none()
            && self.oneof.is_none()
            && !self.is_extension()
    }

    /// Whether a decoded message shows the field as zero or empty if its bytes lack the field.
    pub(super) fn has_value_when_absent(&self) -> bool {
        self.has_implicit_presence() || (self.is_repeated() && !self.is_extension())
    }

    pub(super) fn not_utf8(&self) -> Error {
        Error::invalid(format!("the field '{}' is not UTF-8", self.name))
    }
}

impl MessageType {
    /// The name without the package.
    pub(super) fn local_name(&self) -> &str {
        self.full_name[self.package_length..].trim_start_matches('.')
    }

    fn position(&self, number: u32) -> Option<usize> {
        self.fields.binary_search_by_key(&number, |field| field.number).ok()
    }

    pub(super) fn field(&self, number: u32) -> Option<&FieldType> {
        self.position(number).map(|position| &self.fields[position])
    }

    pub(super) fn field_named(&self, name: &str) -> Option<&FieldType> {
        self.field(*self.numbers.get(name)?)
    }

    /// Merges the occurrences of a message. Returns the values of its fields by their index in [`Self::fields`].
    ///
    /// Packed values are unpacked. Replaced members of oneofs are dropped. So are unknown fields and other wire types,
    /// which set `has_unknown_fields`.
    pub(super) fn split<'a>(
        &self,
        occurrences: &[Raw<'a>],
        has_unknown_fields: &mut bool,
        budget: &mut Budget,
    ) -> Result<BTreeMap<usize, Vec<Raw<'a>>>, Error> {
        let mut values = BTreeMap::<usize, Vec<Raw<'a>>>::new();
        let mut chosen = BTreeMap::new();
        for mut input in occurrences.iter().map(|raw| raw.bytes) {
            while !input.is_empty() {
                let (number, mut raw) = wire::read_field(&mut input, budget)?;
                let Some(position) = self.position(number) else {
                    *has_unknown_fields = true;
                    continue;
                };
                let field = &self.fields[position];
                if raw.wire_type == field.kind.wire_type() {
                    let previous = field.oneof.and_then(|oneof| chosen.insert(oneof, position));
                    if let Some(replaced) = previous.filter(|previous| *previous != position) {
                        values.remove(&replaced);
                    }
                    values.entry(position).or_default().push(raw);
                } else if raw.wire_type == DELIMITED && field.is_repeated() && field.kind.can_be_packed() {
                    while !raw.bytes.is_empty() {
                        budget.spend_bytes(size_of::<Raw<'_>>())?;
                        let item = wire::read_untagged(&mut raw.bytes, field.kind.wire_type())?;
                        values.entry(position).or_default().push(item);
                    }
                } else {
                    *has_unknown_fields = true;
                }
            }
        }
        Ok(values)
    }
}
