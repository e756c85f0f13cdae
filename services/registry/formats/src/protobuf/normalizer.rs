// SPDX-License-Identifier: Apache-2.0
//! Rewrites a file in a canonical form: fully qualified type names, a single notation for each option, one range per
//! statement, and `map<>` for maps.

use std::collections::HashMap;
use std::mem::take;

use super::options::Options;
use super::tree::{
    Constant, Declared, Extend, Field, File, Label, Message, Ranges, Setting, camel_case, entry_name, qualify,
};
use super::types::Types;
use crate::budget::Budget;
use crate::error::Error;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    /// Declarations keep their order, and messages their indexes.
    Declared,
    /// `normalize=true`: all but types and services is sorted. Clients then do not count map entries in indexes.
    Sorted,
}

pub(super) fn normalize(file: &mut File, types: &Types, order: Order, budget: &mut Budget) -> Result<(), Error> {
    let mut normalizer = Normalizer { types, order, budget };
    if order == Order::Sorted {
        file.imports.sort();
        file.imports.dedup();
    }
    normalizer.message(&mut file.root, "File", &file.package)?;
    for service in &mut file.services {
        normalizer.options(&mut service.options, "Service", &file.package)?;
        for method in &mut service.methods {
            normalizer.options(&mut method.options, "Method", &file.package)?;
            method.messages.iter_mut().try_for_each(|(_, name)| normalizer.name(name, &file.package))?;
        }
    }
    Ok(())
}

struct Normalizer<'a> {
    types: &'a Types,
    order: Order,
    budget: &'a mut Budget,
}

impl Normalizer<'_> {
    fn name(&mut self, name: &mut String, scope: &str) -> Result<(), Error> {
        *name = format!(".{}", self.types.name_of(self.types.resolve(scope, name, self.budget)?));
        Ok(())
    }

    fn options(&mut self, settings: &mut Vec<Setting>, target: &str, scope: &str) -> Result<(), Error> {
        if settings.is_empty() {
            return Ok(());
        }
        let options = Options::new(self.types, target, scope);
        let (bytes, unknown) = options.encode(settings, self.budget)?;
        *settings = options.decode(&bytes, self.budget)?;
        settings.extend(unknown);
        if self.order == Order::Sorted {
            settings.sort_by(|a, b| a.path[0].trim_matches(['(', ')']).cmp(b.path[0].trim_matches(['(', ')'])));
        }
        Ok(())
    }

    /// `scope` is the full name of the message.
    fn message(&mut self, message: &mut Message, target: &str, scope: &str) -> Result<(), Error> {
        self.budget.spend_bytes(scope.len())?;
        self.options(&mut message.options, target, scope)?;
        self.ranges(&mut message.reserved, scope)?;
        self.ranges(&mut message.extension_ranges, scope)?;
        self.fields(&mut message.fields, scope)?;
        self.oneofs(message, scope)?;
        self.extends(message, scope)?;
        for nested in &mut message.messages {
            self.message(nested, "Message", &qualify(scope, &nested.name))?;
        }
        for enumeration in &mut message.enums {
            self.options(&mut enumeration.options, "Enum", scope)?;
            self.ranges(&mut enumeration.reserved, scope)?;
            enumeration.values.iter_mut().try_for_each(|value| self.options(&mut value.options, "EnumValue", scope))?;
            if self.order == Order::Sorted {
                // The first value of proto3 must be zero, also if there are negative ones.
                enumeration.values.sort_by(|a, b| (a.number as u32, &a.name).cmp(&(b.number as u32, &b.name)));
            }
        }
        self.fold_maps(message, scope);
        Ok(())
    }

    fn fields(&mut self, fields: &mut [Field], scope: &str) -> Result<(), Error> {
        if self.order == Order::Sorted {
            fields.sort_by_key(|field| field.number);
        }
        for field in fields {
            match &mut field.declared {
                Declared::Named(name) => self.name(name, scope)?,
                Declared::Map(inner) | Declared::Group(inner) => {
                    let scope = qualify(scope, &inner.name);
                    self.message(inner, "Message", &scope)?;
                }
                Declared::Scalar(scalar) => {
                    if let Some(default) = field.options.iter_mut().find(|setting| setting.path == ["default"])
                        && let Constant::Word(word) = &mut default.value
                        && let Some(bits) = scalar.parse_literal(word)
                    {
                        *word = scalar.print(bits);
                    }
                }
            }
            let usual_name = Constant::Text(camel_case(&field.name).into_bytes());
            field.options.retain(|setting| setting.path != ["json_name"] || setting.value != usual_name);
            self.options(&mut field.options, "Field", scope)?;
        }
        Ok(())
    }

    /// Orders the oneofs as their first fields, and drops those without fields.
    fn oneofs(&mut self, message: &mut Message, scope: &str) -> Result<(), Error> {
        let declared = take(&mut message.oneofs);
        let mut new_indexes = vec![None; declared.len()];
        for index in message.fields.iter_mut().filter_map(|field| field.oneof.as_mut()) {
            *index = *new_indexes[*index].get_or_insert_with(|| {
                message.oneofs.push(declared[*index].clone());
                message.oneofs.len() - 1
            });
        }
        message.oneofs.iter_mut().try_for_each(|oneof| self.options(&mut oneof.options, "Oneof", scope))
    }

    /// Leaves one block for each extended message.
    fn extends(&mut self, message: &mut Message, scope: &str) -> Result<(), Error> {
        let mut positions = HashMap::new();
        for mut extend in take(&mut message.extends).into_iter().filter(|extend| !extend.fields.is_empty()) {
            self.name(&mut extend.extendee, scope)?;
            let position = *positions.entry(extend.extendee.clone()).or_insert(message.extends.len());
            match message.extends.get_mut(position) {
                Some(Extend { fields, .. }) => fields.append(&mut extend.fields),
                None => message.extends.push(extend),
            }
        }
        for extend in &mut message.extends {
            self.fields(&mut extend.fields, scope)?;
        }
        Ok(())
    }

    fn ranges(&mut self, statements: &mut Vec<Ranges>, scope: &str) -> Result<(), Error> {
        let mut names = Vec::new();
        for mut ranges in take(statements) {
            self.budget.spend_bytes((ranges.numbers.len() + ranges.names.len()) * 2 * size_of::<Ranges>())?;
            names.append(&mut ranges.names);
            if ranges.options.is_empty() {
                statements
                    .extend(ranges.numbers.iter().map(|range| Ranges { numbers: vec![*range], ..Ranges::default() }));
            } else {
                // Splitting would copy the options for each range.
                self.options(&mut ranges.options, "ExtensionRange", scope)?;
                statements.push(ranges);
            }
        }
        if self.order == Order::Sorted {
            statements.sort_by_key(|ranges| ranges.numbers.first().copied());
            names.sort();
        }
        statements.extend(names.into_iter().map(|name| Ranges { names: vec![name], ..Ranges::default() }));
        Ok(())
    }

    /// Replaces a written-out entry and its field by `map<>`.
    ///
    /// With [`Order::Declared`], an entry before another message stays: a producer that has sent the entry counts it
    /// in the index of that message, and consumers count the messages of the stored text.
    fn fold_maps(&self, message: &mut Message, scope: &str) {
        let mut positions = HashMap::new();
        for (position, field) in message.fields.iter().enumerate() {
            if let (Some(Label::Repeated), Declared::Named(name)) = (field.label, &field.declared)
                && let Some((parent, entry)) = name[1..].rsplit_once('.')
                && parent == scope
                && entry == entry_name(&field.name)
            {
                positions.insert(entry.to_owned(), position);
            }
        }
        for nested in take(&mut message.messages).into_iter().rev() {
            let may_move = self.order == Order::Sorted || message.messages.is_empty();
            match positions.get(&nested.name) {
                Some(&position) if may_move && nested.is_map_entry() => {
                    message.fields[position].label = None;
                    message.fields[position].declared = Declared::Map(Box::new(nested));
                }
                _ => message.messages.push(nested),
            }
        }
        message.messages.reverse();
    }
}
