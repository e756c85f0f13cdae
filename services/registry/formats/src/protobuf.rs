// SPDX-License-Identifier: Apache-2.0
//! Protobuf schemas in proto2, proto3 or an edition, given as text or as a base64-encoded descriptor.
//!
//! Both forms become a syntax [`tree`], which is used for printing and normalisation. The [`linker`] turns the trees of
//! a schema and its imports into [`types`], which are used to compare schemas and to convert records.
//!
//! The crates protox and prost-reflect are not used because a budget cannot bound their work: they collect an error for
//! each pair of a field and a reserved range, and copy options for each range. They also reject files that Confluent's
//! registry stores.

mod compatibility;
mod decoder;
mod descriptor_reader;
mod descriptor_writer;
mod encoder;
mod entities;
mod extensions;
mod features;
mod fields;
mod json_forms;
mod lexer;
mod linker;
mod normalizer;
mod options;
mod parser;
mod printer;
mod reserved;
mod scalar;
mod tags;
mod tree;
mod types;
mod well_known;
mod wire;

use std::collections::{HashMap, HashSet};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};

use self::normalizer::{Order, normalize};
use self::tree::{File, Import, qualify};
use self::types::Types;
use crate::budget::{Budget, MAX_SCHEMA_BYTES};
use crate::error::Error;
use crate::format::{Dependency, Direction, Notation};
use crate::json::Json;
use crate::shape::{Shape, ShapeBuilder, ShapeKind};
use crate::tagging::TagEditor;
use crate::visitor::Output;

pub(crate) struct ProtobufSchema {
    /// The syntax tree is not kept: it is ten times as large, and only registration needs it.
    text: String,
    package: String,
    types: Types,
    /// The file that message indexes refer to, as an index of [`Types::top_level`].
    indexed_file: usize,
    /// Why the imports alone do not define all types that the file uses.
    import_error: Option<Error>,
}

impl ProtobufSchema {
    pub(crate) fn parse(text: &str, dependencies: &[Dependency<'_>], budget: &mut Budget) -> Result<Self, Error> {
        let file = match descriptor_bytes(text) {
            Some(bytes) => parser::parse(&descriptor_text(&bytes, dependencies, budget)?, budget)?,
            None => parser::parse(text, budget)?,
        };
        let (types, import_error) = link(&file, dependencies, budget)?;
        // A file of nothing but one public import stands for the imported file, as in Confluent's clients.
        let is_alias = types.top_level[0].is_empty() && matches!(&*file.imports, [import] if import.is_public);
        let indexed_file = usize::from(is_alias && types.top_level.len() > 1);
        Ok(Self {
            text: storable(printer::print(&file, budget)?)?,
            package: file.package,
            types,
            indexed_file,
            import_error,
        })
    }

    pub(crate) fn validate_fields(&self, budget: &mut Budget) -> Result<(), Error> {
        if let Some(error) = &self.import_error {
            return Err(explain(error.clone(), "an import is missing"));
        }
        let file = parser::parse(&self.text, budget)?;
        reserved::check(&file.root, budget)
    }

    pub(crate) fn top_level_fields(&self) -> Vec<String> {
        let messages = &self.types.top_level[self.indexed_file];
        let fields = messages.iter().flat_map(|index| &self.types.messages[*index].fields);
        fields.filter(|field| field.oneof.is_none() && !field.is_extension()).map(|field| field.name.clone()).collect()
    }

    pub(crate) fn record_name(&self) -> Option<&str> {
        Some(&self.types.messages[*self.types.top_level[self.indexed_file].first()?].full_name)
    }

    pub(crate) fn canonical_text(&self) -> &str {
        &self.text
    }

    pub(crate) fn normalized_text(&self, budget: &mut Budget) -> Result<String, Error> {
        let text = printer::print(&self.normalized(Order::Sorted, budget)?, budget)?;
        storable(if text.is_empty() { self.text.clone() } else { text })
    }

    pub(crate) fn identity(&self, budget: &mut Budget) -> Result<String, Error> {
        printer::print(&self.normalized(Order::Declared, budget)?, budget)
    }

    pub(crate) fn serialized_text(&self, budget: &mut Budget) -> Result<String, Error> {
        let bytes = descriptor_writer::write(&self.normalized(Order::Declared, budget)?, &self.types, budget)?;
        budget.spend_bytes(2 * bytes.len())?;
        Ok(STANDARD.encode(bytes))
    }

    pub(crate) fn text_without_extensions(&self, budget: &mut Budget) -> Result<String, Error> {
        let mut file = parser::parse(&self.text, budget)?;
        extensions::remove(&mut file);
        printer::print(&file, budget)
    }

    fn normalized(&self, order: Order, budget: &mut Budget) -> Result<File, Error> {
        let mut file = parser::parse(&self.text, budget)?;
        normalize(&mut file, &self.types, order, budget)?;
        file.syntax = file.syntax.filter(|_| file.is_proto3());
        Ok(file)
    }

    pub(crate) fn visit_tags(&self, editor: &mut TagEditor, budget: &mut Budget) -> Result<String, Error> {
        let mut file = parser::parse(&self.text, budget)?;
        entities::visit(&mut file.root, "", editor, budget)?;
        printer::print(&file, budget)
    }

    pub(crate) fn check_reads(
        &self,
        writer: &Self,
        direction: Direction,
        budget: &mut Budget,
    ) -> Result<Vec<String>, Error> {
        compatibility::check(&self.types, &writer.types, self.package == writer.package, direction, budget)
    }

    pub(crate) fn decode(&self, notation: Notation, bytes: &[u8], budget: &mut Budget) -> Result<Json, Error> {
        let (message, fields) = self.find_message(bytes)?;
        decoder::decode(&self.types, notation, &self.types.messages[message], fields, budget)
    }

    pub(crate) fn describe(&self, message: usize, builder: &mut ShapeBuilder<'_>) -> Result<ShapeKind, Error> {
        if message >= self.types.messages.len() {
            return Err(Error::invalid("the schema has no such message"));
        }
        fields::describe(&self.types, message, builder)
    }

    pub(crate) fn visit(
        &self,
        message: usize,
        shape: &Shape,
        bytes: &[u8],
        output: &mut Output<'_>,
        budget: &mut Budget,
    ) -> Result<(), Error> {
        let (found, content) = self.find_message(bytes)?;
        if found != message {
            return Err(Error::invalid("the message indexes name another message than the expected one"));
        }
        fields::visit(&self.types, &self.types.messages[message], shape, content, output, budget)
    }

    /// The message of a record as an index of [`Types::messages`], and the bytes of its fields.
    pub(crate) fn find_message<'a>(&self, bytes: &'a [u8]) -> Result<(usize, &'a [u8]), Error> {
        let mut fields = bytes;
        match (self.read_indexes(&mut fields), &self.types.top_level[self.indexed_file][..]) {
            (Ok(message), _) => Ok((message, fields)),
            // KafkaJS writes no indexes. Among several messages a guess could show values under wrong names.
            (Err(_), &[only]) => Ok((only, bytes)),
            (Err(error), _) => Err(error),
        }
    }

    pub(crate) fn encode(&self, value: &Json, name: Option<&str>, budget: &mut Budget) -> Result<Vec<u8>, Error> {
        let mut bytes = match name {
            Some(name) => {
                self.indexes_of(name).ok_or_else(|| Error::invalid(format!("the schema has no message '{name}'")))?
            }
            None => vec![0],
        };
        let message = &self.types.messages[self.read_indexes(&mut bytes.as_slice())?];
        bytes.extend(encoder::encode(&self.types, message, value, budget)?);
        Ok(bytes)
    }

    /// Reads a count and that number of indexes, all zigzag varints: the path to a nested message. No index means `[0]`.
    fn read_indexes(&self, bytes: &mut &[u8]) -> Result<usize, Error> {
        let unknown = || Error::invalid("the schema has no message at the message indexes");
        let mut next = || usize::try_from(wire::unzigzag(wire::read_varint(bytes)?)).map_err(|_| unknown());
        let at = |list: &[usize], index: usize| list.get(index).copied().ok_or_else(unknown);
        let count = next()?;
        let mut message = at(&self.types.top_level[self.indexed_file], if count == 0 { 0 } else { next()? })?;
        for _ in 1..count {
            message = at(&self.types.messages[message].nested, next()?)?;
        }
        Ok(message)
    }

    /// The encoded indexes of a message, whose name may leave out the package.
    fn indexes_of(&self, name: &str) -> Option<Vec<u8>> {
        let types = &self.types;
        let wanted =
            types.message(&qualify(&self.package, name)).or_else(|| types.message(name.trim_start_matches('.')))?;
        if wanted.file != self.indexed_file {
            return None;
        }
        let mut out = wire::Writer::default();
        out.varint(wire::zigzag(wanted.local_name().split('.').count() as i64));
        let mut list = &types.top_level[self.indexed_file];
        for part in wanted.local_name().split('.') {
            let index = list.iter().position(|id| types.messages[*id].full_name.rsplit('.').next() == Some(part))?;
            out.varint(wire::zigzag(index as i64));
            list = &types.messages[list[index]].nested;
        }
        Some(if out.0 == [2, 0] { vec![0] } else { out.0 })
    }
}

/// The text of a file has `;` or `{`, so it is never base64.
fn descriptor_bytes(text: &str) -> Option<Vec<u8>> {
    STANDARD_NO_PAD.decode(text.trim().trim_end_matches('=')).ok().filter(|bytes| !bytes.is_empty())
}

fn descriptor_text(bytes: &[u8], dependencies: &[Dependency<'_>], budget: &mut Budget) -> Result<String, Error> {
    // The file or its imports declare the custom options, so only a second reading has them.
    let outline = descriptor_reader::read(bytes, &Types::default(), budget)
        .map_err(|error| explain(error, "the schema is neither a .proto file nor a descriptor in base64"))?;
    let (types, _) = link(&outline, dependencies, budget)?;
    drop(outline);
    let mut file = descriptor_reader::read(bytes, &types, budget)?;
    normalize(&mut file, &types, Order::Declared, budget)?;
    let text = printer::print(&file, budget)?;
    // An edition has no statement `syntax`, so nothing remains of a file without declarations.
    storable(if text.is_empty() { "syntax = \"proto2\";\n".to_owned() } else { text })
}

/// Resolves the types that a file uses. If its imports are not enough, all references and well-known files are
/// searched, as in Confluent's registry, and the result includes the error of the first attempt.
fn link(file: &File, dependencies: &[Dependency<'_>], budget: &mut Budget) -> Result<(Types, Option<Error>), Error> {
    let error = match link_imports(file, file.imports.clone(), dependencies, budget) {
        Err(error @ Error::Invalid(_)) => error,
        linked => return Ok((linked?, None)),
    };
    let import = |path: &str| Import { is_public: false, path: path.to_owned() };
    let mut imports: Vec<Import> = well_known::paths().map(import).collect();
    imports.extend(dependencies.iter().map(|dependency| import(dependency.name)));
    // The last imports take precedence.
    imports.extend_from_slice(&file.imports);
    match link_imports(file, imports, dependencies, budget) {
        Err(Error::Invalid(_)) => Err(error),
        linked => Ok((linked?, Some(error))),
    }
}

/// The types of a file and of all that it imports. As in Confluent's registry, a reference replaces a well-known file,
/// and an import needs no reference while none of its types is used.
fn link_imports(
    file: &File,
    mut pending: Vec<Import>,
    dependencies: &[Dependency<'_>],
    budget: &mut Budget,
) -> Result<Types, Error> {
    let texts: HashMap<_, _> = dependencies.iter().map(|dependency| (dependency.name, dependency.text)).collect();
    let (mut imported, mut seen, mut missing) = (Vec::new(), HashSet::new(), None);
    while let Some(Import { path, .. }) = pending.pop() {
        if !seen.insert(path.clone()) {
            continue;
        }
        budget.spend_bytes(size_of::<File>())?;
        let built_in = well_known::text(&path);
        let Some(text) = texts.get(path.as_str()).copied().or(built_in.as_deref()) else {
            missing = Some(path);
            continue;
        };
        let parsed = match descriptor_bytes(text) {
            Some(bytes) => descriptor_reader::read(&bytes, &Types::default(), budget),
            None => parser::parse(text, budget),
        };
        let mut parsed = parsed.map_err(|error| explain(error, &format!("the reference '{path}' is invalid")))?;
        pending.append(&mut parsed.imports);
        imported.push(parsed);
    }
    let files: Vec<_> = std::iter::once(file).chain(&imported).collect();
    linker::link(&files, budget).map_err(|error| match missing {
        Some(path) => explain(error, &format!("the import '{path}' is not among the references")),
        None => error,
    })
}

fn explain(error: Error, context: &str) -> Error {
    if let Error::Invalid(message) = error { Error::invalid(format!("{context}: {message}")) } else { error }
}

/// Refuses a text that could be stored, but not parsed again.
fn storable(text: String) -> Result<String, Error> {
    match text.len() {
        0 => Err(Error::invalid("the schema is empty")),
        1..=MAX_SCHEMA_BYTES => Ok(text),
        _ => Err(Error::TooLarge(format!("the formatted schema has more than {MAX_SCHEMA_BYTES} bytes"))),
    }
}
