// SPDX-License-Identifier: Apache-2.0
//! Writes a `FileDescriptorProto`, as clients without a parser request it with `format=serialized`.

use std::collections::HashSet;

use super::features::required_edition;
use super::lexer::escape;
use super::options::Options;
use super::scalar::Scalar;
use super::tags::{
    self, TYPE_ENUM, TYPE_GROUP, TYPE_MESSAGE, enum_value, enumeration, field, file, message, method, range,
};
use super::tree::{Constant, Declared, Enum, Field, File, Label, Message, Ranges, Service, Setting, qualify, setting};
use super::types::{Kind, Types};
use super::wire::Writer;
use crate::budget::Budget;
use crate::error::Error;

/// A schema has no file name. Confluent's registry gives this one, and its clients replace it.
const FILE_NAME: &str = "default";

/// `source` must be normalized.
pub(super) fn write(source: &File, types: &Types, budget: &mut Budget) -> Result<Vec<u8>, Error> {
    let mut writer = DescriptorWriter { types, is_proto3: source.is_proto3(), edition: None, budget };
    let mut out = named(FILE_NAME);
    if !source.package.is_empty() {
        out.string(file::PACKAGE, &source.package);
    }
    for (index, import) in (0..).zip(&source.imports) {
        out.string(file::DEPENDENCY, &import.path);
        if import.is_public {
            out.integer(file::PUBLIC_DEPENDENCY, index);
        }
    }
    writer.declarations(&mut out, &file::DECLARATIONS, &source.root, &source.package)?;
    for service in &source.services {
        out.bytes(file::SERVICE, &writer.service(service)?.0);
    }
    writer.options(&mut out, file::OPTIONS, &source.root.options, "File")?;
    if source.is_proto3() {
        out.string(file::SYNTAX, "proto3");
    } else if let Some(edition) = writer.edition {
        out.string(file::SYNTAX, "editions");
        out.integer(file::EDITION, edition);
    }
    Ok(out.0)
}

fn named(name: &str) -> Writer {
    let mut out = Writer::default();
    out.string(tags::NAME, name);
    out
}

struct DescriptorWriter<'a> {
    types: &'a Types,
    is_proto3: bool,
    /// The edition that the options written so far require. Libraries reject features in a descriptor of proto2.
    edition: Option<i64>,
    budget: &'a mut Budget,
}

impl DescriptorWriter<'_> {
    fn options(&mut self, out: &mut Writer, number: u32, settings: &[Setting], target: &str) -> Result<(), Error> {
        if !settings.is_empty() {
            self.edition = self.edition.max(settings.iter().filter_map(required_edition).max());
            let (mut bytes, unknown) = Options::new(self.types, target, "").encode(settings, self.budget)?;
            // Clients need the tags even if the file imports `descriptor.proto`, but not `confluent/meta.proto`.
            bytes.extend(Options::new(&Types::default(), target, "").encode(&unknown, self.budget)?.0);
            if !bytes.is_empty() {
                out.bytes(number, &bytes);
            }
        }
        Ok(())
    }

    fn declarations(
        &mut self,
        out: &mut Writer,
        numbers: &tags::Declarations,
        parent: &Message,
        scope: &str,
    ) -> Result<(), Error> {
        for nested in parent.nested() {
            out.bytes(numbers.message, &self.message(nested, &qualify(scope, &nested.name))?.0);
        }
        for source in &parent.enums {
            out.bytes(numbers.enumeration, &self.enumeration(source)?.0);
        }
        for extend in &parent.extends {
            for source in &extend.fields {
                self.budget.spend_bytes(extend.extendee.len())?;
                let mut extension = self.field(source, scope)?;
                extension.string(field::EXTENDEE, &extend.extendee);
                out.bytes(numbers.extension, &extension.0);
            }
        }
        self.budget.spend_bytes(scope.len() + out.0.len())
    }

    fn message(&mut self, source: &Message, scope: &str) -> Result<Writer, Error> {
        let mut out = named(&source.name);
        for oneof in &source.oneofs {
            let mut declaration = named(&oneof.name);
            self.options(&mut declaration, tags::ONEOF_OPTIONS, &oneof.options, "Oneof")?;
            out.bytes(message::ONEOF, &declaration.0);
        }
        let mut names: HashSet<_> = source.fields.iter().map(|member| member.name.clone()).collect();
        names.extend(source.oneofs.iter().map(|oneof| oneof.name.clone()));
        let mut oneof_count = source.oneofs.len();
        for member in &source.fields {
            let mut declaration = self.field(member, scope)?;
            if let Some(index) = member.oneof {
                declaration.integer(field::ONEOF_INDEX, index as i64);
            } else if self.is_proto3 && member.label == Some(Label::Optional) {
                // An optional field of proto3 is the only member of a synthetic oneof, which protoc names like this.
                let mut name = format!("_{}", member.name.strip_prefix('_').unwrap_or(&member.name));
                while !names.insert(name.clone()) {
                    self.budget.spend_bytes(name.len())?;
                    name.insert(0, 'X');
                }
                out.bytes(message::ONEOF, &named(&name).0);
                declaration.integer(field::ONEOF_INDEX, oneof_count as i64);
                oneof_count += 1;
            }
            out.bytes(message::FIELD, &declaration.0);
        }
        self.options(&mut out, message::OPTIONS, &source.options, "Message")?;
        self.ranges(&mut out, message::EXTENSION_RANGE, &source.extension_ranges, 1)?;
        self.ranges(&mut out, message::RESERVED_RANGE, &source.reserved, 1)?;
        reserved_names(&mut out, message::RESERVED_NAME, &source.reserved);
        self.declarations(&mut out, &message::DECLARATIONS, source, scope)?;
        Ok(out)
    }

    fn field(&mut self, source: &Field, scope: &str) -> Result<Writer, Error> {
        let mut out = named(&source.name);
        out.integer(field::NUMBER, source.number.into());
        let label = if source.is_repeated() { Label::Repeated } else { source.label.unwrap_or(Label::Optional) };
        out.integer(field::LABEL, label as i64);
        if let Declared::Scalar(scalar) = source.declared {
            out.integer(field::TYPE, scalar as i64);
        } else {
            let kind = self.types.resolve(scope, source.declared.name(), self.budget)?;
            let number = match (&source.declared, kind) {
                (Declared::Group(_), _) => TYPE_GROUP,
                (_, Kind::Enum(_)) => TYPE_ENUM,
                _ => TYPE_MESSAGE,
            };
            out.integer(field::TYPE, number.into());
            out.string(field::TYPE_NAME, &format!(".{}", self.types.name_of(kind)));
        }
        match (setting(&source.options, "default"), &source.declared) {
            (Some(Constant::Text(bytes)), Declared::Scalar(Scalar::Bytes)) => {
                let escaped: String = bytes.chunks(1).map(|byte| escape(byte, char::is_ascii_control)).collect();
                out.string(field::DEFAULT_VALUE, &escaped);
            }
            (Some(Constant::Text(bytes)), Declared::Scalar(Scalar::String)) => out.bytes(field::DEFAULT_VALUE, bytes),
            (Some(Constant::Word(word)), Declared::Scalar(Scalar::Float | Scalar::Double)) => {
                out.string(field::DEFAULT_VALUE, word.strip_suffix(".0").unwrap_or(word));
            }
            (Some(Constant::Word(word)), _) => out.string(field::DEFAULT_VALUE, word),
            _ => {}
        }
        self.options(&mut out, field::OPTIONS, &source.options, "Field")?;
        // Unlike protoc, this omits the default name: Confluent's Java client would take it for an explicit option.
        if let Some(Constant::Text(name)) = setting(&source.options, "json_name") {
            out.bytes(field::JSON_NAME, name);
        }
        if self.is_proto3 && source.label == Some(Label::Optional) {
            out.integer(field::PROTO3_OPTIONAL, 1);
        }
        Ok(out)
    }

    /// `excess` is the distance from the last number to the stored end: 1 for messages, 0 for enums.
    fn ranges(&mut self, out: &mut Writer, number: u32, statements: &[Ranges], excess: i64) -> Result<(), Error> {
        for ranges in statements {
            let mut options = Writer::default();
            self.options(&mut options, range::OPTIONS, &ranges.options, "ExtensionRange")?;
            for &(first, last) in &ranges.numbers {
                self.budget.spend_bytes(options.0.len())?;
                let mut declaration = Writer(options.0.clone());
                declaration.integer(range::START, first.into());
                declaration.integer(range::END, i64::from(last) + excess);
                out.bytes(number, &declaration.0);
            }
        }
        Ok(())
    }

    fn enumeration(&mut self, source: &Enum) -> Result<Writer, Error> {
        let mut out = named(&source.name);
        for value in &source.values {
            let mut declaration = named(&value.name);
            declaration.integer(enum_value::NUMBER, value.number.into());
            self.options(&mut declaration, enum_value::OPTIONS, &value.options, "EnumValue")?;
            out.bytes(enumeration::VALUE, &declaration.0);
        }
        self.options(&mut out, enumeration::OPTIONS, &source.options, "Enum")?;
        self.ranges(&mut out, enumeration::RESERVED_RANGE, &source.reserved, 0)?;
        reserved_names(&mut out, enumeration::RESERVED_NAME, &source.reserved);
        Ok(out)
    }

    fn service(&mut self, source: &Service) -> Result<Writer, Error> {
        let mut out = named(&source.name);
        for rpc in &source.methods {
            let mut declaration = named(&rpc.name);
            for ((is_stream, name), (streaming, type_name)) in rpc.messages.iter().zip(method::MESSAGES) {
                declaration.string(type_name, name);
                if *is_stream {
                    declaration.integer(streaming, 1);
                }
            }
            self.options(&mut declaration, method::OPTIONS, &rpc.options, "Method")?;
            out.bytes(tags::SERVICE_METHOD, &declaration.0);
        }
        self.options(&mut out, tags::SERVICE_OPTIONS, &source.options, "Service")?;
        Ok(out)
    }
}

fn reserved_names(out: &mut Writer, number: u32, statements: &[Ranges]) {
    for name in statements.iter().flat_map(|ranges| &ranges.names) {
        out.string(number, name);
    }
}
