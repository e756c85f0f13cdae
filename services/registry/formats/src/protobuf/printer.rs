// SPDX-License-Identifier: Apache-2.0
//! Prints a syntax tree in the layout that Confluent's registry returns.

use super::lexer::escape;
use super::tree::{Constant, Declared, Enum, Field, File, Label, Message, Ranges, Service, Setting};
use super::wire::MAX_FIELD_NUMBER;
use crate::budget::Budget;
use crate::error::Error;

pub(super) fn print(file: &File, budget: &mut Budget) -> Result<String, Error> {
    let mut printer = Printer { text: String::new(), depth: 0, budget };
    printer.file(file)?;
    Ok(printer.text)
}

struct Printer<'a> {
    text: String,
    depth: usize,
    budget: &'a mut Budget,
}

impl Printer<'_> {
    /// Appends parts of one line, after the indentation if they begin it.
    fn write(&mut self, parts: &[&str]) -> Result<(), Error> {
        let before = self.text.len();
        if self.text.ends_with('\n') {
            self.text.push_str(&"  ".repeat(self.depth));
        }
        self.text.extend(parts.iter().copied());
        self.budget.spend_bytes(self.text.len() - before)
    }

    fn open(&mut self, parts: &[&str]) -> Result<(), Error> {
        self.write(parts)?;
        self.depth += 1;
        Ok(())
    }

    fn close(&mut self, text: &str) -> Result<(), Error> {
        self.depth -= 1;
        self.write(&[text])
    }

    /// A section with statements ends the line of its block's `{`, or follows an empty line.
    fn section(&mut self, statements: usize) -> Result<(), Error> {
        if statements == 0 {
            return Ok(());
        }
        // An empty line has the indentation of the block's braces.
        let depth = self.depth;
        self.depth = depth.saturating_sub(1);
        self.write(&["\n"])?;
        self.depth = depth;
        Ok(())
    }

    fn file(&mut self, file: &File) -> Result<(), Error> {
        if file.syntax.is_some() {
            self.write(&["syntax = \"", if file.is_proto3() { "proto3" } else { "proto2" }, "\";\n"])?;
        }
        if !file.package.is_empty() {
            self.write(&["package ", &file.package, ";\n"])?;
        }
        self.section(file.imports.len())?;
        for (is_public, keyword) in [(false, "import "), (true, "import public ")] {
            for import in file.imports.iter().filter(|import| import.is_public == is_public) {
                self.write(&[keyword, &quote(import.path.as_bytes()), ";\n"])?;
            }
        }
        self.option_section(&file.root.options)?;
        self.types(&file.root)?;
        self.extends(&file.root)?;
        self.section(file.services.len())?;
        file.services.iter().try_for_each(|service| self.service(service))
    }

    fn types(&mut self, parent: &Message) -> Result<(), Error> {
        self.section(parent.messages.len() + parent.enums.len())?;
        for message in &parent.messages {
            self.write(&["message ", &message.name])?;
            self.body(message)?;
        }
        parent.enums.iter().try_for_each(|enumeration| self.enumeration(enumeration))
    }

    fn body(&mut self, message: &Message) -> Result<(), Error> {
        self.open(&[" {"])?;
        self.section(message.reserved.len())?;
        self.ranges("reserved ", &message.reserved, MAX_FIELD_NUMBER as i32)?;
        self.option_section(&message.options)?;
        // The fields outside of oneofs, and then those of each oneof.
        let mut fields = vec![Vec::new(); 1 + message.oneofs.len()];
        for field in &message.fields {
            fields[field.oneof.map_or(0, |index| index + 1)].push(field);
        }
        self.fields(&fields[0])?;
        self.section(message.oneofs.len())?;
        for (oneof, members) in message.oneofs.iter().zip(&fields[1..]) {
            self.open(&["oneof ", &oneof.name, " {"])?;
            self.option_section(&oneof.options)?;
            self.fields(members)?;
            self.close("}\n")?;
        }
        self.section(message.extension_ranges.len())?;
        self.ranges("extensions ", &message.extension_ranges, MAX_FIELD_NUMBER as i32)?;
        self.extends(message)?;
        self.types(message)?;
        self.close("}\n")
    }

    fn extends(&mut self, parent: &Message) -> Result<(), Error> {
        self.section(parent.extends.len())?;
        for extend in &parent.extends {
            self.open(&["extend ", &extend.extendee, " {"])?;
            self.fields(&extend.fields.iter().collect::<Vec<_>>())?;
            self.close("}\n")?;
        }
        Ok(())
    }

    fn fields(&mut self, fields: &[&Field]) -> Result<(), Error> {
        self.section(fields.len())?;
        for field in fields {
            let label = match field.label {
                None => "",
                Some(Label::Optional) => "optional ",
                Some(Label::Required) => "required ",
                Some(Label::Repeated) => "repeated ",
            };
            match &field.declared {
                Declared::Group(group) => self.write(&[label, "group ", &group.name]),
                Declared::Map(entry) => {
                    let [key, value] = [0, 1].map(|index| entry.fields[index].declared.name());
                    self.write(&["map<", key, ", ", value, "> ", &field.name])
                }
                declared => self.write(&[label, declared.name(), " ", &field.name]),
            }?;
            self.write(&[" = ", &field.number.to_string()])?;
            self.option_list(&field.options)?;
            if let Declared::Group(group) = &field.declared { self.body(group) } else { self.write(&[";\n"]) }?;
        }
        Ok(())
    }

    fn ranges(&mut self, keyword: &str, statements: &[Ranges], max: i32) -> Result<(), Error> {
        for ranges in statements {
            let numbers = ranges.numbers.iter().map(|&(first, last)| match last {
                _ if last == first => first.to_string(),
                _ if last >= max => format!("{first} to max"),
                _ => format!("{first} to {last}"),
            });
            for (index, item) in numbers.chain(ranges.names.iter().map(|name| quote(name.as_bytes()))).enumerate() {
                self.write(&[if index == 0 { keyword } else { ", " }, &item])?;
            }
            self.option_list(&ranges.options)?;
            self.write(&[";\n"])?;
        }
        Ok(())
    }

    fn enumeration(&mut self, enumeration: &Enum) -> Result<(), Error> {
        self.open(&["enum ", &enumeration.name, " {"])?;
        self.section(enumeration.reserved.len() + enumeration.options.len() + enumeration.values.len())?;
        self.ranges("reserved ", &enumeration.reserved, i32::MAX)?;
        self.option_statements(&enumeration.options)?;
        for value in &enumeration.values {
            self.write(&[&value.name, " = ", &value.number.to_string()])?;
            self.option_list(&value.options)?;
            self.write(&[";\n"])?;
        }
        self.close("}\n")
    }

    fn service(&mut self, service: &Service) -> Result<(), Error> {
        self.open(&["service ", &service.name, " {"])?;
        self.option_section(&service.options)?;
        self.section(service.methods.len())?;
        for method in &service.methods {
            self.write(&["rpc ", &method.name])?;
            for ((is_stream, name), before) in method.messages.iter().zip([" (", " returns ("]) {
                self.write(&[before, if *is_stream { "stream " } else { "" }, name, ")"])?;
            }
            if !method.options.is_empty() {
                self.open(&[" {"])?;
                self.option_section(&method.options)?;
                self.close("}")?;
            }
            self.write(&[";\n"])?;
        }
        self.close("}\n")
    }

    fn option_section(&mut self, options: &[Setting]) -> Result<(), Error> {
        self.section(options.len())?;
        self.option_statements(options)
    }

    fn option_statements(&mut self, options: &[Setting]) -> Result<(), Error> {
        options.iter().try_for_each(|setting| self.setting("option ", setting, ";\n"))
    }

    fn option_list(&mut self, options: &[Setting]) -> Result<(), Error> {
        match options {
            [] => Ok(()),
            [setting] => self.setting(" [", setting, "]"),
            _ => {
                self.open(&[" [\n"])?;
                for (index, setting) in options.iter().enumerate() {
                    self.setting("", setting, line_end(index, options.len()))?;
                }
                self.close("]")
            }
        }
    }

    fn setting(&mut self, before: &str, setting: &Setting, after: &str) -> Result<(), Error> {
        self.write(&[before, &setting.path.join("."), " = "])?;
        self.constant(&setting.value, after)
    }

    fn constant(&mut self, constant: &Constant, after: &str) -> Result<(), Error> {
        match constant {
            Constant::Word(word) => self.write(&[word])?,
            Constant::Text(bytes) => self.write(&[&quote(bytes)])?,
            Constant::List(items) => {
                self.open(&["[\n"])?;
                for (index, item) in items.iter().enumerate() {
                    self.constant(item, line_end(index, items.len()))?;
                }
                self.close("]")?;
            }
            Constant::Message(members) => {
                self.open(&["{\n"])?;
                for (index, (name, value)) in members.iter().enumerate() {
                    self.write(&[name, ": "])?;
                    self.constant(value, line_end(index, members.len()))?;
                }
                self.close("}")?;
            }
        }
        self.write(&[after])
    }
}

fn line_end(index: usize, count: usize) -> &'static str {
    if index + 1 == count { "\n" } else { ",\n" }
}

/// Confluent's registry prints control characters as they are. NUL stays escaped here, because protoc rejects it.
fn quote(bytes: &[u8]) -> String {
    format!("\"{}\"", escape(bytes, |character| *character == '\0'))
}
