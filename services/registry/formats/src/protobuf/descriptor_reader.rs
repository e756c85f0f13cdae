// SPDX-License-Identifier: Apache-2.0
//! Reads a `FileDescriptorProto`. Names and numbers are not checked here: the caller prints the tree and parses the text.

use std::collections::{HashMap, HashSet};

use super::lexer::unescape;
use super::options::Options;
use super::parser::parse_syntax;
use super::scalar::Scalar;
use super::tags::{self, TYPE_GROUP, enum_value, enumeration, field, file, message, method, range};
use super::tree::{
    Constant, Declared, Enum, EnumValue, Extend, Field, File, Import, Label, Message, Method, Oneof, Ranges, Service,
    Setting, Syntax,
};
use super::types::Types;
use super::wire::{self, DELIMITED, Raw};
use crate::budget::{Budget, MAX_DEPTH};
use crate::error::Error;

/// Custom options are read only if `types` declares them.
pub(super) fn read(bytes: &[u8], types: &Types, budget: &mut Budget) -> Result<File, Error> {
    Reader { types, is_proto3: false, budget }.file(bytes)
}

/// The fields of one message of `descriptor.proto`.
struct Fields<'a>(Vec<(u32, Raw<'a>)>);

impl<'a> Fields<'a> {
    fn all(&self, number: u32) -> impl DoubleEndedIterator<Item = Raw<'a>> {
        self.0.iter().filter(move |field| field.0 == number).map(|field| field.1)
    }

    fn last(&self, number: u32) -> Option<Raw<'a>> {
        self.all(number).next_back()
    }

    fn integer(&self, number: u32) -> i32 {
        self.last(number).unwrap_or_default().bits as i32
    }

    fn string(&self, number: u32) -> String {
        text(self.last(number).unwrap_or_default())
    }
}

fn text(raw: Raw<'_>) -> String {
    String::from_utf8_lossy(raw.bytes).into_owned()
}

struct Reader<'a> {
    types: &'a Types,
    is_proto3: bool,
    budget: &'a mut Budget,
}

impl Reader<'_> {
    /// Also pays for the node that the fields become.
    fn split<'b>(&mut self, mut bytes: &'b [u8]) -> Result<Fields<'b>, Error> {
        self.budget.spend_bytes(size_of::<Message>() + bytes.len())?;
        let mut fields = Vec::new();
        while !bytes.is_empty() {
            self.budget.spend(2)?;
            fields.push(wire::read_field(&mut bytes, self.budget)?);
        }
        Ok(Fields(fields))
    }

    fn options(&mut self, parent: &Fields<'_>, number: u32, target: &str) -> Result<Vec<Setting>, Error> {
        let Some(raw) = parent.last(number) else { return Ok(Vec::new()) };
        Options::new(self.types, target, "").decode(raw.bytes, self.budget)
    }

    fn file(&mut self, bytes: &[u8]) -> Result<File, Error> {
        let fields = self.split(bytes)?;
        let syntax = match fields.string(file::SYNTAX).as_str() {
            "editions" => None,
            "" => Some(Syntax::Proto2),
            name => Some(parse_syntax(name)?),
        };
        let mut result = File {
            syntax,
            package: fields.string(file::PACKAGE),
            imports: fields.all(file::DEPENDENCY).map(|raw| Import { is_public: false, path: text(raw) }).collect(),
            ..File::default()
        };
        self.is_proto3 = result.is_proto3();
        let mut public = HashSet::new();
        for mut raw in fields.all(file::PUBLIC_DEPENDENCY) {
            public.extend((raw.wire_type != DELIMITED).then_some(raw.bits));
            while !raw.bytes.is_empty() {
                self.budget.spend(1)?;
                public.insert(wire::read_varint(&mut raw.bytes)?);
            }
        }
        for (index, import) in (0..).zip(&mut result.imports) {
            import.is_public = public.contains(&index);
        }
        result.root.options = self.options(&fields, file::OPTIONS, "File")?;
        self.declarations(&fields, &file::DECLARATIONS, &mut result.root, 0)?;
        for raw in fields.all(file::SERVICE) {
            result.services.push(self.service(raw.bytes)?);
        }
        Ok(result)
    }

    fn declarations(
        &mut self,
        fields: &Fields<'_>,
        numbers: &tags::Declarations,
        parent: &mut Message,
        depth: usize,
    ) -> Result<(), Error> {
        for raw in fields.all(numbers.message) {
            // For the free slots of the growing list.
            self.budget.spend_bytes(size_of::<Message>())?;
            parent.messages.push(self.message(raw.bytes, depth + 1)?);
        }
        for raw in fields.all(numbers.enumeration) {
            parent.enums.push(self.enumeration(raw.bytes)?);
        }
        for raw in fields.all(numbers.extension) {
            let extension = self.split(raw.bytes)?;
            let fields = vec![self.field(&extension, 0)?];
            parent.extends.push(Extend { extendee: extension.string(field::EXTENDEE), fields });
        }
        move_groups_into_fields(parent);
        Ok(())
    }

    fn message(&mut self, bytes: &[u8], depth: usize) -> Result<Message, Error> {
        if depth > MAX_DEPTH {
            return Err(Error::TooDeep);
        }
        let fields = self.split(bytes)?;
        let mut result = Message {
            name: fields.string(tags::NAME),
            options: self.options(&fields, message::OPTIONS, "Message")?,
            reserved: self.ranges(&fields, message::RESERVED_RANGE, 1)?,
            extension_ranges: self.ranges(&fields, message::EXTENSION_RANGE, 1)?,
            ..Message::default()
        };
        result.reserved.extend(reserved_names(&fields, message::RESERVED_NAME));
        for raw in fields.all(message::ONEOF) {
            let oneof = self.split(raw.bytes)?;
            let options = self.options(&oneof, tags::ONEOF_OPTIONS, "Oneof")?;
            result.oneofs.push(Oneof { name: oneof.string(tags::NAME), options });
        }
        for raw in fields.all(message::FIELD) {
            let field = self.split(raw.bytes)?;
            result.fields.push(self.field(&field, result.oneofs.len())?);
        }
        self.declarations(&fields, &message::DECLARATIONS, &mut result, depth)?;
        Ok(result)
    }

    fn field(&mut self, fields: &Fields<'_>, oneof_count: usize) -> Result<Field, Error> {
        let name = fields.string(tags::NAME);
        let invalid = |what: &str| Error::invalid(format!("the field '{name}' has an invalid {what}"));
        let is_proto3_optional = fields.integer(field::PROTO3_OPTIONAL) != 0;
        let oneof = fields.last(field::ONEOF_INDEX).filter(|_| !is_proto3_optional).map(|raw| raw.bits as usize);
        if oneof.is_some_and(|index| index >= oneof_count) {
            return Err(invalid("oneof index"));
        }
        let label = match fields.integer(field::LABEL) {
            label if label == Label::Repeated as i32 => Some(Label::Repeated),
            label if label == Label::Required as i32 => Some(Label::Required),
            _ => (is_proto3_optional || (!self.is_proto3 && oneof.is_none())).then_some(Label::Optional),
        };
        let type_name = fields.string(field::TYPE_NAME);
        let declared = match fields.integer(field::TYPE) {
            number if type_name.is_empty() => {
                Declared::Scalar(Scalar::from_number(number).ok_or_else(|| invalid("type"))?)
            }
            TYPE_GROUP => {
                let name = type_name.rsplit('.').next().unwrap_or_default().to_owned();
                Declared::Group(Box::new(Message { name, ..Message::default() }))
            }
            _ => Declared::Named(type_name),
        };
        let mut options = self.options(fields, field::OPTIONS, "Field")?;
        if let Some(raw) = fields.last(field::DEFAULT_VALUE) {
            let value = match declared {
                Declared::Scalar(Scalar::String) => Constant::Text(raw.bytes.to_vec()),
                Declared::Scalar(Scalar::Bytes) => {
                    Constant::Text(unescape(raw.bytes).ok_or_else(|| invalid("default"))?)
                }
                _ => Constant::Word(text(raw)),
            };
            options.push(Setting::new("default", value));
        }
        if let Some(raw) = fields.last(field::JSON_NAME) {
            options.push(Setting::new("json_name", Constant::Text(raw.bytes.to_vec())));
        }
        Ok(Field { label, declared, name, number: fields.integer(field::NUMBER) as u32, oneof, options })
    }

    /// `excess` is the distance from the last number to the stored end: 1 for messages, 0 for enums.
    fn ranges(&mut self, parent: &Fields<'_>, number: u32, excess: i32) -> Result<Vec<Ranges>, Error> {
        let mut statements = Vec::new();
        for raw in parent.all(number) {
            let fields = self.split(raw.bytes)?;
            let numbers = vec![(fields.integer(range::START), fields.integer(range::END).saturating_sub(excess))];
            let options = self.options(&fields, range::OPTIONS, "ExtensionRange")?;
            statements.push(Ranges { numbers, names: Vec::new(), options });
        }
        Ok(statements)
    }

    fn enumeration(&mut self, bytes: &[u8]) -> Result<Enum, Error> {
        let fields = self.split(bytes)?;
        let mut reserved = self.ranges(&fields, enumeration::RESERVED_RANGE, 0)?;
        reserved.extend(reserved_names(&fields, enumeration::RESERVED_NAME));
        let mut values = Vec::new();
        for raw in fields.all(enumeration::VALUE) {
            let value = self.split(raw.bytes)?;
            let options = self.options(&value, enum_value::OPTIONS, "EnumValue")?;
            values.push(EnumValue {
                name: value.string(tags::NAME),
                number: value.integer(enum_value::NUMBER),
                options,
            });
        }
        let options = self.options(&fields, enumeration::OPTIONS, "Enum")?;
        Ok(Enum { name: fields.string(tags::NAME), values, reserved, options })
    }

    fn service(&mut self, bytes: &[u8]) -> Result<Service, Error> {
        let fields = self.split(bytes)?;
        let mut methods = Vec::new();
        for raw in fields.all(tags::SERVICE_METHOD) {
            let rpc = self.split(raw.bytes)?;
            let messages = method::MESSAGES.map(|(streaming, name)| (rpc.integer(streaming) != 0, rpc.string(name)));
            let options = self.options(&rpc, method::OPTIONS, "Method")?;
            methods.push(Method { name: rpc.string(tags::NAME), messages, options });
        }
        let options = self.options(&fields, tags::SERVICE_OPTIONS, "Service")?;
        Ok(Service { name: fields.string(tags::NAME), methods, options })
    }
}

fn reserved_names(parent: &Fields<'_>, number: u32) -> Option<Ranges> {
    let names: Vec<_> = parent.all(number).map(text).collect();
    (!names.is_empty()).then(|| Ranges { names, ..Ranges::default() })
}

fn move_groups_into_fields(parent: &mut Message) {
    let mut groups = HashMap::new();
    for field in parent.fields.iter_mut().chain(parent.extends.iter_mut().flat_map(|extend| &mut extend.fields)) {
        if let Declared::Group(group) = &mut field.declared {
            groups.insert(group.name.clone(), group);
        }
    }
    parent.messages.retain_mut(|message| {
        let Some(group) = groups.remove(&message.name) else { return true };
        **group = std::mem::take(message);
        false
    });
}
