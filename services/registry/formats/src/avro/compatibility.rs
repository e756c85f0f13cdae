// SPDX-License-Identifier: Apache-2.0
//! Checks whether a reader's schema can read all data written with a writer's schema (Avro's specification,
//! "Schema Resolution").
//!
//! The messages and their paths match what Confluent's registry reports. For that reason, a pair of types is reported
//! with the path at which it was first compared, and the path restarts inside a branch of a union.

use std::collections::BTreeMap;

use super::printer::{Style, print};
use super::types::{Enum, Field, Kind, Record, Type, TypeId};
use crate::budget::{Budget, MAX_MESSAGES};
use crate::error::{Error, shorten};
use crate::format::Direction;

/// Java compares the fields of all pairs of branches, also of records with different names. That changes paths in later
/// messages, but no verdict. Larger unions skip it: 300 types of events with 20 fields would exceed the budget.
const MAX_BRANCHES_COMPARED_IN_FULL: usize = 8;

/// A type of the reader and a type of the writer.
type Pair = (TypeId, TypeId);

/// Indexes of [`Comparison::messages`].
type Findings = Vec<usize>;

pub(super) fn check(
    reader: &[Type],
    writer: &[Type],
    roots: Pair,
    direction: Direction,
    budget: &mut Budget,
) -> Result<Vec<String>, Error> {
    let mut comparison = Comparison { reader, writer, direction, compared: BTreeMap::new(), messages: Vec::new() };
    match comparison.compare(roots, "", budget) {
        Ok(findings) => Ok(findings.into_iter().map(|index| comparison.messages[index].clone()).collect()),
        // An ambiguous alias ends the comparison, also within a branch of a union.
        Err(Error::Invalid(message)) => Ok(vec![message]),
        Err(error) => Err(error),
    }
}

#[derive(Clone, Copy)]
enum Problem {
    Name,
    Size,
    Symbols,
    Default,
    Type,
    Branch,
}

struct Comparison<'a> {
    reader: &'a [Type],
    writer: &'a [Type],
    direction: Direction,
    /// A pair has no findings while it is being compared, which ends the recursion of recursive records.
    compared: BTreeMap<Pair, Findings>,
    messages: Vec<String>,
}

impl Comparison<'_> {
    fn compare(&mut self, pair: Pair, path: &str, budget: &mut Budget) -> Result<Findings, Error> {
        budget.spend_bytes(path.len())?;
        if reads_primitive(&self.reader[pair.0].kind, &self.writer[pair.1].kind) {
            return Ok(Vec::new());
        }
        let findings = if let Some(findings) = self.compared.get(&pair) {
            findings.clone()
        } else {
            self.compared.insert(pair, Vec::new());
            let mut findings = budget.nested(|budget| self.compare_kinds(pair, path, budget))?;
            findings.truncate(MAX_MESSAGES);
            self.compared.insert(pair, findings.clone());
            findings
        };
        budget.spend_bytes(2 * (size_of::<(Pair, Findings)>() + size_of_val(findings.as_slice())))?;
        Ok(findings)
    }

    fn compare_kinds(&mut self, pair: Pair, path: &str, budget: &mut Budget) -> Result<Findings, Error> {
        let (reader, writer) = (&self.reader[pair.0], &self.writer[pair.1]);
        let mut findings = Vec::new();
        if reader.kind.name() == writer.kind.name() && have_different_names(reader, writer, budget)? {
            let detail = format!("expected: {}", writer.full_name());
            findings = self.report(Problem::Name, &format!("{path}/name"), &detail, budget)?;
        }
        findings.extend(match (&reader.kind, &writer.kind) {
            (Kind::Array(read), Kind::Array(written)) => {
                self.compare((*read, *written), &format!("{path}/items"), budget)
            }
            (Kind::Map(read), Kind::Map(written)) => self.compare((*read, *written), &format!("{path}/values"), budget),
            (Kind::Fixed(read), Kind::Fixed(written)) if read == written => Ok(Vec::new()),
            (Kind::Fixed(read), Kind::Fixed(written)) => self.report(
                Problem::Size,
                &format!("{path}/size"),
                &format!("expected: {written}, found: {read}"),
                budget,
            ),
            (Kind::Enum(read), Kind::Enum(written)) => self.compare_symbols(read, written, path, budget),
            (Kind::Record(read), Kind::Record(written)) => self.compare_fields(read, written, pair.1, path, budget),
            (_, Kind::Union(written)) => self.compare_each_branch(pair.0, written, path, budget),
            (Kind::Union(read), _) => self.find_branch(read, pair.1, path, budget),
            _ => {
                let detail =
                    format!("reader type: {} not compatible with writer type: {}", label(reader), label(writer));
                self.report(Problem::Type, path, &detail, budget)
            }
        }?);
        Ok(findings)
    }

    fn compare_each_branch(
        &mut self,
        reader: TypeId,
        branches: &[TypeId],
        path: &str,
        budget: &mut Budget,
    ) -> Result<Findings, Error> {
        let mut findings = Vec::new();
        for (index, branch) in branches.iter().enumerate() {
            let of_branch = self.compare((reader, *branch), "", budget)?;
            if !of_branch.is_empty() && matches!(self.reader[reader].kind, Kind::Union(_)) {
                findings.extend(self.report_missing_branch(*branch, &format!("{path}/{index}"), budget)?);
            } else {
                findings.extend(of_branch);
            }
        }
        Ok(findings)
    }

    fn find_branch(
        &mut self,
        branches: &[TypeId],
        writer: TypeId,
        path: &str,
        budget: &mut Budget,
    ) -> Result<Findings, Error> {
        for branch in branches {
            let is_skipped = branches.len() > MAX_BRANCHES_COMPARED_IN_FULL
                && have_different_names(&self.reader[*branch], &self.writer[writer], budget)?;
            if !is_skipped && self.compare((*branch, writer), "", budget)?.is_empty() {
                return Ok(Vec::new());
            }
        }
        self.report_missing_branch(writer, path, budget)
    }

    fn compare_symbols(
        &mut self,
        reader: &Enum,
        writer: &Enum,
        path: &str,
        budget: &mut Budget,
    ) -> Result<Findings, Error> {
        let mut missing = Vec::new();
        for symbol in writer.positions.keys() {
            budget.spend_bytes(symbol.len())?;
            if reader.default.is_none() && !reader.positions.contains_key(symbol) {
                missing.push(symbol.as_str());
            }
        }
        if missing.is_empty() {
            return Ok(Vec::new());
        }
        self.report(Problem::Symbols, &format!("{path}/symbols"), &format!("[{}]", missing.join(", ")), budget)
    }

    fn compare_fields(
        &mut self,
        reader: &Record,
        writer: &Record,
        writer_id: TypeId,
        path: &str,
        budget: &mut Budget,
    ) -> Result<Findings, Error> {
        let mut findings = Vec::new();
        for (index, field) in reader.fields.iter().enumerate() {
            let written =
                match (self.find_field(field, index, writer, writer_id, budget)?, &self.reader[field.type_id].kind) {
                    (Some(written), _) => written,
                    (None, _) if field.default.is_some() => continue,
                    // The default of an enum is not the field's. Java reports this case as a mismatch with the record.
                    (None, Kind::Enum(enumeration)) if enumeration.default.is_some() => writer_id,
                    (None, _) => {
                        findings.extend(self.report(
                            Problem::Default,
                            &format!("{path}/fields/{index}"),
                            &field.name,
                            budget,
                        )?);
                        continue;
                    }
                };
            findings.extend(self.compare((field.type_id, written), &format!("{path}/fields/{index}/type"), budget)?);
        }
        Ok(findings)
    }

    /// The type of the writer's field that has the name or an alias of the reader's field.
    fn find_field(
        &self,
        field: &Field,
        index: usize,
        writer: &Record,
        writer_id: TypeId,
        budget: &mut Budget,
    ) -> Result<Option<TypeId>, Error> {
        let mut found = None;
        for name in std::iter::once(&field.name).chain(&field.aliases) {
            budget.spend_bytes(name.len())?;
            if let Some(position) = writer.positions.get(name)
                && found.replace(writer.fields[*position].type_id).is_some()
            {
                return Err(Error::invalid(format!(
                    "Unexpected exception during compatibility check: Reader record field {} type:{} pos:{index} \
                     matches multiple fields in writer record schema {}",
                    field.name,
                    label(&self.reader[field.type_id]),
                    print(self.writer, writer_id, &[], Style::Canonical, budget)?
                )));
            }
        }
        Ok(found)
    }

    fn report_missing_branch(&mut self, writer: TypeId, path: &str, budget: &mut Budget) -> Result<Findings, Error> {
        let detail = format!("reader union lacking writer type: {}", label(&self.writer[writer]));
        self.report(Problem::Branch, path, &detail, budget)
    }

    fn report(&mut self, problem: Problem, path: &str, detail: &str, budget: &mut Budget) -> Result<Findings, Error> {
        let path = if path.is_empty() { "path '/'".to_owned() } else { format!("path '{path}'") };
        let reader = format!("{} schema", self.direction.reader());
        let writer = format!("{} schema", self.direction.writer());
        let (code, description) = match problem {
            Problem::Name => ("NAME_MISMATCH", format!("The name of the schema has changed ({path})")),
            Problem::Size => (
                "FIXED_SIZE_MISMATCH",
                format!("The size of FIXED type field at {path} in the {reader} does not match with the {writer}"),
            ),
            Problem::Symbols => (
                "MISSING_ENUM_SYMBOLS",
                format!("The {reader} is missing enum symbols '{detail}' at {path} in the {writer}"),
            ),
            Problem::Default => (
                "READER_FIELD_MISSING_DEFAULT_VALUE",
                format!(
                    "The field '{detail}' at {path} in the {reader} has no default value and is missing in the {writer}"
                ),
            ),
            Problem::Type => (
                "TYPE_MISMATCH",
                format!("The type ({path}) of a field in the {reader} does not match with the {writer}"),
            ),
            Problem::Branch => (
                "MISSING_UNION_BRANCH",
                format!("The {reader} is missing a type inside a union field at {path} in the {writer}"),
            ),
        };
        let message = format!("{{errorType:'{code}', description:'{description}', additionalInfo:'{detail}'}}");
        budget.spend_bytes(size_of::<String>() + message.capacity())?;
        self.messages.push(shorten(message));
        Ok(vec![self.messages.len() - 1])
    }
}

/// Whether both types are primitive, and equal or promotable.
fn reads_primitive(reader: &Kind, writer: &Kind) -> bool {
    matches!(
        (reader, writer),
        (Kind::Null, Kind::Null)
            | (Kind::Boolean, Kind::Boolean)
            | (Kind::Int | Kind::Long | Kind::Float | Kind::Double, Kind::Int)
            | (Kind::Long | Kind::Float | Kind::Double, Kind::Long)
            | (Kind::Float | Kind::Double, Kind::Float)
            | (Kind::Double, Kind::Double)
            | (Kind::Bytes | Kind::String, Kind::Bytes | Kind::String)
    )
}

/// Whether both types have names, and they do not match. Namespaces count only in aliases.
fn have_different_names(reader: &Type, writer: &Type, budget: &mut Budget) -> Result<bool, Error> {
    budget.spend_bytes(writer.full_name().len())?;
    let (Some(reader), Some(writer)) = (&reader.definition, &writer.definition) else { return Ok(false) };
    Ok(reader.name.simple() != writer.name.simple() && !reader.sorted_aliases.contains(&writer.name.full))
}

fn label(labelled: &Type) -> String {
    labelled.kind.name().to_ascii_uppercase()
}
