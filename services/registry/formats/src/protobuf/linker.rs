// SPDX-License-Identifier: Apache-2.0
//! Builds the [`Types`] of parsed files.
//!
//! The linker rejects only what would make records ambiguous: unknown types, and names or numbers that are used twice.
//! It does not enforce protoc's other rules, because Confluent's registry stores files that break them, and the
//! subjects with such files must keep working after a migration.

use super::features::Features;
use super::tree::{Constant, Declared, Enum, Field, File, Label, Message, camel_case, flag, qualify, setting};
use super::types::{EnumType, FieldType, Kind, MessageType, Types};
use crate::budget::Budget;
use crate::error::Error;

/// The bytes of an entry in a hash table of names, with its free slots and the smallest allocation of a name.
const NAME_ENTRY_BYTES: usize = 96;

/// The first file is the schema itself. If two files declare a type, the earlier one counts: references may lead to
/// one file under two names.
pub(super) fn link(files: &[&File], budget: &mut Budget) -> Result<Types, Error> {
    let features = files.iter().map(|file| Features::new(file.is_proto3()).with_options(&file.root.options)).collect();
    let mut linker = Linker { types: Types::default(), sources: Vec::new(), first_enum: 0, files, features, budget };
    for (index, file) in files.iter().enumerate() {
        linker.first_enum = linker.types.enums.len();
        let top_level = linker.declare(index, &file.package, &file.root)?;
        linker.types.top_level.push(top_level);
    }
    let sources = std::mem::take(&mut linker.sources);
    for (index, message) in sources.iter().enumerate() {
        linker.add_fields(index, message)?;
    }
    for (index, message) in sources.iter().enumerate() {
        let linked = &linker.types.messages[index];
        linker.add_extensions(linked.file, &linked.full_name.clone(), message)?;
    }
    for (index, file) in files.iter().enumerate() {
        linker.add_extensions(index, &file.package, &file.root)?;
        for (_, name) in file.services.iter().flat_map(|service| &service.methods).flat_map(|method| &method.messages) {
            linker.resolve_message(&file.package, name)?;
        }
    }
    for message in &mut linker.types.messages {
        // Unrelated files may extend a message with the same number. The first extension counts.
        message.fields.sort_by_key(|field| field.number);
        message.fields.dedup_by_key(|field| field.number);
    }
    Ok(linker.types)
}

struct Linker<'a, 'b> {
    types: Types,
    /// The declaration of each of [`Types::messages`].
    sources: Vec<&'a Message>,
    /// The index of the first enum of the file that is being declared.
    first_enum: usize,
    files: &'a [&'a File],
    /// The features that the fields of each file inherit.
    features: Vec<Features>,
    budget: &'b mut Budget,
}

impl<'a> Linker<'a, '_> {
    /// Gives a name to a type, unless an earlier file has.
    fn claim(&mut self, file: usize, full_name: &str, kind: Kind) -> Result<bool, Error> {
        self.budget.spend_bytes(NAME_ENTRY_BYTES + 2 * (size_of::<MessageType>() + full_name.len()))?;
        match *self.types.by_name.entry(full_name.to_owned()).or_insert(kind) {
            owner if owner == kind => Ok(true),
            Kind::Enum(index) if index < self.first_enum => Ok(false),
            Kind::Message(index) if self.types.messages[index].file < file => Ok(false),
            _ => Err(Error::invalid(format!("'{full_name}' is defined twice"))),
        }
    }

    /// Declares the types in a file or message, and returns the indexes of the messages.
    fn declare(&mut self, file: usize, scope: &str, parent: &'a Message) -> Result<Vec<usize>, Error> {
        let mut indexes = Vec::new();
        for (position, message) in parent.nested().enumerate() {
            let (full_name, index) = (qualify(scope, &message.name), self.types.messages.len());
            if !self.claim(file, &full_name, Kind::Message(index))? {
                continue;
            }
            self.sources.push(message);
            self.types.messages.push(MessageType {
                full_name: full_name.clone(),
                package_length: self.files[file].package.len(),
                file,
                oneofs: message.oneofs.iter().map(|oneof| oneof.name.clone()).collect(),
                is_map_entry: message.is_map_entry(),
                is_implicit: position >= parent.messages.len(),
                ..MessageType::default()
            });
            self.types.messages[index].nested = self.declare(file, &full_name, message)?;
            indexes.push(index);
        }
        parent.enums.iter().try_for_each(|enumeration| self.declare_enum(file, scope, enumeration))?;
        Ok(indexes)
    }

    fn declare_enum(&mut self, file: usize, scope: &str, enumeration: &Enum) -> Result<(), Error> {
        let mut linked = EnumType { full_name: qualify(scope, &enumeration.name), ..EnumType::default() };
        for value in &enumeration.values {
            self.budget.spend_bytes(2 * (NAME_ENTRY_BYTES + value.name.len()))?;
            linked.names.entry(value.number).or_insert_with(|| value.name.clone());
            if linked.numbers.insert(value.name.clone(), value.number).is_some() {
                return Err(Error::invalid(format!("'{}.{}' is defined twice", linked.full_name, value.name)));
            }
        }
        if self.claim(file, &linked.full_name, Kind::Enum(self.types.enums.len()))? {
            self.types.enums.push(linked);
        }
        Ok(())
    }

    fn resolve_message(&mut self, scope: &str, name: &str) -> Result<usize, Error> {
        match self.types.resolve(scope, name, self.budget)? {
            Kind::Message(index) => Ok(index),
            _ => Err(Error::invalid(format!("the type '{name}' in '{scope}' is no message"))),
        }
    }

    fn field(&mut self, inherited: Features, scope: &str, name: String, field: &Field) -> Result<FieldType, Error> {
        self.budget.spend_bytes(size_of::<FieldType>() + 2 * NAME_ENTRY_BYTES + 3 * name.len())?;
        let kind = match &field.declared {
            Declared::Scalar(scalar) => Kind::Scalar(*scalar),
            Declared::Group(group) => Kind::Group(self.resolve_message(scope, &group.name)?),
            declared => self.types.resolve(scope, declared.name(), self.budget)?,
        };
        let features = inherited.with_options(&field.options);
        let kind = match kind {
            Kind::Message(index) if features.is_delimited && !self.types.messages[index].is_map_entry => {
                Kind::Group(index)
            }
            _ => kind,
        };
        let label = if field.label == Some(Label::Optional) { features.presence } else { field.label };
        let prefers_packed = flag(&field.options, "packed").unwrap_or(features.is_packed);
        Ok(FieldType {
            name,
            json_name: None,
            number: field.number,
            kind,
            label: if field.is_repeated() { Some(Label::Repeated) } else { label },
            oneof: field.oneof,
            is_packed: field.is_repeated() && kind.can_be_packed() && prefers_packed,
        })
    }

    fn add_fields(&mut self, index: usize, message: &Message) -> Result<(), Error> {
        let scope = self.types.messages[index].full_name.clone();
        let mut features = self.features[self.types.messages[index].file];
        // The value of a map is always prefixed with its length.
        features.is_delimited &= !self.types.messages[index].is_map_entry;
        let mut fields = Vec::with_capacity(message.fields.len());
        for field in &message.fields {
            fields.push(self.field(features, &scope, field.name.clone(), field)?);
            if self.types.messages[index].numbers.insert(field.name.clone(), field.number).is_some() {
                return Err(Error::invalid(format!("'{scope}.{}' is defined twice", field.name)));
            }
        }
        fields.sort_by_key(|field| field.number);
        if let Some(pair) = fields.windows(2).find(|pair| pair[0].number == pair[1].number) {
            return Err(Error::invalid(format!("'{scope}' has two fields with the number {}", pair[0].number)));
        }
        let linked = &mut self.types.messages[index];
        linked.fields = fields;
        for field in &message.fields {
            let json_name = match setting(&field.options, "json_name") {
                Some(Constant::Text(name)) => String::from_utf8_lossy(name).into_owned(),
                _ => camel_case(&field.name),
            };
            linked.numbers.entry(json_name).or_insert_with_key(|name| {
                let position = linked.fields.partition_point(|other| other.number < field.number);
                linked.fields[position].json_name = Some(name.as_str().into());
                field.number
            });
        }
        Ok(())
    }

    fn add_extensions(&mut self, file: usize, scope: &str, parent: &Message) -> Result<(), Error> {
        for extend in &parent.extends {
            let index = self.resolve_message(scope, &extend.extendee)?;
            for field in &extend.fields {
                let linked =
                    self.field(self.features[file], scope, format!("[{}]", qualify(scope, &field.name)), field)?;
                let extendee = &mut self.types.messages[index];
                if extendee.is_map_entry || matches!(field.declared, Declared::Map(_)) {
                    return Err(Error::invalid(format!("the extension {} cannot be or extend a map", linked.name)));
                }
                if !extendee.numbers.contains_key(&linked.name) {
                    extendee.numbers.insert(linked.name.clone(), linked.number);
                    extendee.fields.push(linked);
                }
            }
        }
        Ok(())
    }
}
