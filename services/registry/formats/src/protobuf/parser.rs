// SPDX-License-Identifier: Apache-2.0
//! Parses the text of a `.proto` file (protobuf.dev, the language specifications of proto2, proto3 and the editions).

use super::features::FEATURES;
use super::lexer::Lexer;
use super::scalar::{Scalar, integer_literal};
use super::tree::{
    Constant, Declared, Enum, EnumValue, Extend, Field, File, Import, Label, Message, Method, Oneof, Ranges, Service,
    Setting, Syntax, entry_name,
};
use super::wire::MAX_FIELD_NUMBER;
use crate::budget::{Budget, MAX_DEPTH};
use crate::error::Error;

pub(super) fn parse(text: &str, budget: &mut Budget) -> Result<File, Error> {
    Parser { lexer: Lexer::new(text, budget)?, is_proto3: false, edition: None }.file()
}

pub(super) fn parse_syntax(name: &str) -> Result<Syntax, Error> {
    match name {
        "proto2" => Ok(Syntax::Proto2),
        "proto3" => Ok(Syntax::Proto3),
        _ => Err(Error::invalid(format!("the syntax '{name}' is not supported; use proto2, proto3 or an edition"))),
    }
}

struct Parser<'a, 'b> {
    lexer: Lexer<'a, 'b>,
    is_proto3: bool,
    /// The year in the statement `edition`.
    edition: Option<u16>,
}

impl Parser<'_, '_> {
    /// Appends a node, and pays for the memory that the list takes for it.
    fn push<T>(&mut self, list: &mut Vec<T>, node: T) -> Result<(), Error> {
        if list.len() == list.capacity() {
            let additional = 1 + list.len() / 2;
            self.lexer.budget.spend_bytes(additional * size_of::<T>())?;
            list.reserve_exact(additional);
        }
        list.push(node);
        Ok(())
    }

    /// Skips empty statements, and takes the `}` that ends a block.
    fn has_statement(&mut self) -> Result<bool, Error> {
        while self.lexer.accept(";")? {}
        Ok(!self.lexer.accept("}")?)
    }

    fn file(&mut self) -> Result<File, Error> {
        let mut file = File::default();
        if self.lexer.accept("syntax")? {
            self.lexer.require("=")?;
            file.syntax = Some(parse_syntax(&self.lexer.string()?)?);
            self.lexer.require(";")?;
        } else if self.lexer.accept("edition")? {
            self.lexer.require("=")?;
            self.edition = match self.lexer.string()?.as_str() {
                "2023" => Some(2023),
                "2024" => Some(2024),
                name => return Err(Error::invalid(format!("the edition '{name}' is not supported; use 2023 or 2024"))),
            };
            self.lexer.require(";")?;
        }
        self.is_proto3 = file.is_proto3();
        while !self.lexer.token.is_empty() {
            if file.package.is_empty() && self.lexer.accept("package")? {
                if !self.lexer.is_at_identifier() {
                    return Err(self.lexer.expected("a name"));
                }
                file.package = self.lexer.dotted_name()?;
                self.lexer.require(";")?;
            } else if self.lexer.accept("import")? {
                let is_for_options = self.edition >= Some(2024) && self.lexer.accept("option")?;
                let is_public = !is_for_options && !self.lexer.accept("weak")? && self.lexer.accept("public")?;
                let path = self.lexer.string()?;
                self.push(&mut file.imports, Import { is_public, path })?;
                self.lexer.require(";")?;
            } else if self.lexer.accept("service")? {
                let service = self.service()?;
                self.push(&mut file.services, service)?;
            } else if !self.lexer.accept(";")? && !self.declaration(&mut file.root, 0)? {
                return Err(self.lexer.expected("a declaration, such as 'message'"));
            }
        }
        Ok(file)
    }

    /// Parses a statement that both files and messages may have, if one follows.
    fn declaration(&mut self, parent: &mut Message, depth: usize) -> Result<bool, Error> {
        self.skip_visibility()?;
        if self.lexer.accept("message")? {
            let name = self.lexer.identifier()?;
            let message = self.message(name, depth + 1)?;
            self.push(&mut parent.messages, *message)?;
        } else if self.lexer.accept("enum")? {
            let enumeration = self.enumeration()?;
            self.push(&mut parent.enums, enumeration)?;
        } else if self.lexer.accept("extend")? {
            let mut extend = Extend { extendee: self.lexer.dotted_name()?, fields: Vec::new() };
            self.lexer.require("{")?;
            while self.has_statement()? {
                self.field(&mut extend.fields, None, depth)?;
            }
            self.push(&mut parent.extends, extend)?;
        } else {
            return self.option_statement(&mut parent.options);
        }
        Ok(true)
    }

    /// Skips `export` or `local` before a type. Visibility restricts imports, and has no effect on records.
    fn skip_visibility(&mut self) -> Result<(), Error> {
        if self.edition >= Some(2024)
            && matches!(self.lexer.token, "export" | "local")
            && matches!(self.lexer.peek()?, "message" | "enum")
        {
            self.lexer.advance()?;
        }
        Ok(())
    }

    fn message(&mut self, name: String, depth: usize) -> Result<Box<Message>, Error> {
        // The last level is left for the entry of a map.
        if depth >= MAX_DEPTH {
            return Err(Error::TooDeep);
        }
        let mut message = Box::new(Message { name, ..Message::default() });
        self.lexer.require("{")?;
        while self.has_statement()? {
            if self.lexer.accept("reserved")? {
                self.ranges(&mut message.reserved, 1, MAX_FIELD_NUMBER as i32, true)?;
            } else if self.lexer.accept("extensions")? {
                self.ranges(&mut message.extension_ranges, 1, MAX_FIELD_NUMBER as i32, false)?;
            } else if self.lexer.accept("oneof")? {
                self.oneof(&mut message, depth)?;
            } else if !self.declaration(&mut message, depth)? {
                self.field(&mut message.fields, None, depth)?;
            }
        }
        Ok(message)
    }

    fn oneof(&mut self, message: &mut Message, depth: usize) -> Result<(), Error> {
        let mut oneof = Oneof { name: self.lexer.identifier()?, options: Vec::new() };
        let fields_before = message.fields.len();
        self.lexer.require("{")?;
        while self.has_statement()? {
            if !self.option_statement(&mut oneof.options)? {
                self.field(&mut message.fields, Some(message.oneofs.len()), depth)?;
            }
        }
        // Confluent's registry accepts an empty oneof, but no descriptor may have one.
        if message.fields.len() == fields_before { Ok(()) } else { self.push(&mut message.oneofs, oneof) }
    }

    fn label(&mut self, oneof: Option<usize>) -> Result<Option<Label>, Error> {
        let label = match self.lexer.token {
            "required" if self.is_proto3 => return Err(self.lexer.error("proto3 has no required fields")),
            "optional" => Label::Optional,
            "required" => Label::Required,
            "repeated" => Label::Repeated,
            _ => return Ok(None),
        };
        if oneof.is_some() {
            return Err(self.lexer.error("a field of a oneof has no label"));
        }
        self.lexer.advance().map(|_| Some(label))
    }

    fn field(&mut self, fields: &mut Vec<Field>, oneof: Option<usize>, depth: usize) -> Result<(), Error> {
        let mut field = self.field_without_body(oneof)?;
        if field.declared.name() == "group" && self.lexer.token == "{" && !self.is_proto3 {
            self.lexer.budget.spend_bytes(size_of::<Message>())?;
            field.declared = Declared::Group(self.message(field.name.clone(), depth + 1)?);
            field.name.make_ascii_lowercase();
        } else {
            self.lexer.require(";")?;
        }
        self.push(fields, field)
    }

    fn field_without_body(&mut self, oneof: Option<usize>) -> Result<Field, Error> {
        let mut label = self.label(oneof)?;
        let mut declared = self.type_name()?;
        if label.is_none() && oneof.is_none() {
            if declared.name() == "map" && self.lexer.accept("<")? {
                declared = self.map()?;
            } else if self.edition.is_some() {
                label = Some(Label::Optional);
            } else if !self.is_proto3 {
                return Err(self.lexer.error("a field of proto2 must be 'optional', 'required' or 'repeated'"));
            }
        }
        let name = self.lexer.identifier()?;
        self.lexer.require("=")?;
        let number = self.integer(1, MAX_FIELD_NUMBER as i32)? as u32;
        let mut options = self.option_list()?;
        options.sort_by_key(|setting| (setting.path == ["json_name"], setting.path == ["default"]));
        Ok(Field { label, declared, name, number, oneof, options })
    }

    fn type_name(&mut self) -> Result<Declared, Error> {
        let name = self.lexer.dotted_name()?;
        Ok(Scalar::from_name(&name).map_or(Declared::Named(name), Declared::Scalar))
    }

    fn map(&mut self) -> Result<Declared, Error> {
        self.lexer.budget.spend_bytes(2 * size_of::<Message>())?;
        let options = vec![Setting::new("map_entry", Constant::Word("true".to_owned()))];
        let mut entry = Message { options, ..Message::default() };
        for (number, name, end) in [(1, "key", ","), (2, "value", ">")] {
            let (declared, name) = (self.type_name()?, name.to_owned());
            self.push(&mut entry.fields, Field { label: None, declared, name, number, oneof: None, options: vec![] })?;
            self.lexer.require(end)?;
        }
        if !entry.is_map_entry() {
            return Err(self.lexer.error("the key of a map must be an integer, a bool or a string"));
        }
        entry.name = entry_name(self.lexer.token);
        Ok(Declared::Map(Box::new(entry)))
    }

    fn integer(&mut self, min: i32, max: i32) -> Result<i32, Error> {
        let sign = if self.lexer.accept("-")? { -1 } else { 1 };
        match integer_literal(self.lexer.token).and_then(|number| i32::try_from(sign * number).ok()) {
            Some(number) if (min..=max).contains(&number) => self.lexer.advance().map(|_| number),
            _ => Err(self.lexer.expected(&format!("a number from {min} to {max}"))),
        }
    }

    fn ranges(&mut self, statements: &mut Vec<Ranges>, min: i32, max: i32, is_reserved: bool) -> Result<(), Error> {
        let mut ranges = Ranges::default();
        loop {
            if is_reserved && self.lexer.is_at_string() {
                let name = self.lexer.string()?;
                self.push(&mut ranges.names, name)?;
            } else if is_reserved && self.edition.is_some() && self.lexer.is_at_identifier() {
                let name = self.lexer.identifier()?;
                self.push(&mut ranges.names, name)?;
            } else {
                let first = self.integer(min, max)?;
                let mut last = first;
                if self.lexer.accept("to")? {
                    last = if self.lexer.accept("max")? { max } else { self.integer(first, max)? };
                }
                ranges.numbers.push((first, last));
            }
            if !self.lexer.accept(",")? {
                break;
            }
        }
        if !is_reserved {
            ranges.options = self.option_list()?;
        }
        self.lexer.require(";")?;
        self.push(statements, ranges)
    }

    fn enumeration(&mut self) -> Result<Enum, Error> {
        let mut enumeration = Enum { name: self.lexer.identifier()?, ..Enum::default() };
        self.lexer.require("{")?;
        while self.has_statement()? {
            if self.lexer.accept("reserved")? {
                self.ranges(&mut enumeration.reserved, i32::MIN, i32::MAX, true)?;
            } else if !self.option_statement(&mut enumeration.options)? {
                let name = self.lexer.identifier()?;
                self.lexer.require("=")?;
                let value = EnumValue { name, number: self.integer(i32::MIN, i32::MAX)?, options: self.option_list()? };
                self.push(&mut enumeration.values, value)?;
                self.lexer.require(";")?;
            }
        }
        Ok(enumeration)
    }

    fn service(&mut self) -> Result<Service, Error> {
        let mut service = Service { name: self.lexer.identifier()?, ..Service::default() };
        self.lexer.require("{")?;
        while self.has_statement()? {
            if self.option_statement(&mut service.options)? {
                continue;
            }
            self.lexer.require("rpc")?;
            let (name, request) = (self.lexer.identifier()?, self.method_message()?);
            self.lexer.require("returns")?;
            let mut method = Method { name, messages: [request, self.method_message()?], options: Vec::new() };
            if !self.lexer.accept(";")? {
                self.lexer.require("{")?;
                while self.has_statement()? {
                    if !self.option_statement(&mut method.options)? {
                        return Err(self.lexer.expected("'option'"));
                    }
                }
            }
            self.push(&mut service.methods, method)?;
        }
        Ok(service)
    }

    fn method_message(&mut self) -> Result<(bool, String), Error> {
        self.lexer.require("(")?;
        let message = (self.lexer.accept("stream")?, self.lexer.dotted_name()?);
        self.lexer.require(")").map(|()| message)
    }

    /// Parses `option ...;`, if it follows.
    fn option_statement(&mut self, options: &mut Vec<Setting>) -> Result<bool, Error> {
        if !self.lexer.accept("option")? {
            return Ok(false);
        }
        self.setting(options)?;
        self.lexer.require(";").map(|()| true)
    }

    /// Parses `[...]`, if it follows.
    fn option_list(&mut self) -> Result<Vec<Setting>, Error> {
        let mut options = Vec::new();
        if self.lexer.accept("[")? {
            while options.is_empty() || self.lexer.accept(",")? {
                self.setting(&mut options)?;
            }
            self.lexer.require("]")?;
        }
        Ok(options)
    }

    fn setting(&mut self, options: &mut Vec<Setting>) -> Result<(), Error> {
        let mut path = Vec::new();
        while path.is_empty() || self.lexer.accept(".")? {
            let part = self.option_name("(", ")")?;
            self.push(&mut path, part)?;
        }
        self.lexer.require("=")?;
        let mut value = self.constant(path.len())?;
        // The printed text must stay within the depth that can be parsed.
        if path.len() + 2 * value.depth() <= MAX_DEPTH {
            value.merge_repeated_keys();
        }
        let mut setting = Setting { path, value };
        // A descriptor gives this notation too, and Confluent's Java client looks for the option by this name.
        if self.edition.is_some() && setting.path[0] == FEATURES {
            setting = Setting::new(FEATURES, setting.whole_value());
        }
        self.push(options, setting)
    }

    /// An identifier; or the name of an extension or the URL of a type, between the two symbols.
    fn option_name(&mut self, open: &str, close: &str) -> Result<String, Error> {
        if !self.lexer.accept(open)? {
            return self.lexer.identifier();
        }
        let mut name = self.lexer.dotted_name()?;
        if self.lexer.accept("/")? {
            name = format!("{name}/{}", self.lexer.dotted_name()?);
        }
        self.lexer.require(close).map(|()| format!("{open}{name}{close}"))
    }

    fn constant(&mut self, depth: usize) -> Result<Constant, Error> {
        if depth > MAX_DEPTH {
            return Err(Error::TooDeep);
        }
        if self.lexer.accept("[")? {
            let mut items = Vec::new();
            while !self.lexer.accept("]")? {
                let item = self.constant(depth + 1)?;
                self.push(&mut items, item)?;
                self.lexer.accept(",")?;
            }
            return Ok(Constant::List(items));
        }
        if matches!(self.lexer.token, "{" | "<") {
            let close = if self.lexer.advance()? == "{" { "}" } else { ">" };
            let mut members = Vec::new();
            while !self.lexer.accept(close)? {
                let name = self.option_name("[", "]")?;
                self.lexer.accept(":")?;
                let value = self.constant(depth + 1)?;
                self.push(&mut members, (name, value))?;
                while self.lexer.accept(",")? || self.lexer.accept(";")? {}
            }
            return Ok(Constant::Message(members));
        }
        self.literal()
    }

    fn literal(&mut self) -> Result<Constant, Error> {
        if self.lexer.is_at_string() {
            return self.lexer.bytes().map(Constant::Text);
        }
        let sign = if !self.lexer.accept("+")? && self.lexer.accept("-")? { "-" } else { "" };
        if !self.lexer.is_at_number() && !self.lexer.is_at_identifier() {
            return Err(self.lexer.expected("a value"));
        }
        Ok(Constant::Word([sign, self.lexer.advance()?].concat()))
    }
}
