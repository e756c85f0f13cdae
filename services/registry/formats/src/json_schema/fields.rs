// SPDX-License-Identifier: Apache-2.0
//! Describes a JSON Schema as a [`Shape`], and decodes values into its fields.
//!
//! Only the types are checked. A value that breaks another rule, such as `maximum`, still fits its field.

use std::collections::BTreeMap;

use jiff::civil::{Date, DateTime, date};

use super::decimal::Decimal;
use super::graph::{Combinator, Kind, Node, NodeId, TimeFormat, follow};
use crate::budget::Budget;
use crate::error::Error;
use crate::json::Json;
use crate::shape::{Shape, ShapeBuilder, ShapeField, ShapeKind};
use crate::visitor::{Coverage, Output, Value};

const EPOCH: Date = date(1970, 1, 1);

/// A double keeps every number of this many digits.
const DOUBLE_DIGITS: usize = 15;

/// Describes the values that match all of `schemas`.
pub(super) fn describe(nodes: &[Node], schemas: &[NodeId], builder: &mut ShapeBuilder<'_>) -> Result<ShapeKind, Error> {
    let mut ids = Vec::new();
    for schema in schemas {
        collect_rules(nodes, *schema, &mut ids, builder.budget)?;
    }
    let rules = || ids.iter().map(|id| &nodes[*id]);
    // Many schemas leave out `"type": "object"` beside their properties.
    let typed = ids.iter().find(|id| nodes[**id].requires_type);
    let Some(&id) = typed.or_else(|| ids.iter().find(|id| matches!(nodes[**id].kind, Kind::Object(_)))) else {
        return Ok(if rules().any(lists_only_strings) { ShapeKind::String } else { ShapeKind::Json });
    };
    let is_integer = rules().any(|rule| matches!(rule.kind, Kind::Number { is_integer: true, .. }));
    Ok(match &nodes[id].kind {
        Kind::Boolean => ShapeKind::Boolean,
        Kind::Number { .. } if is_integer => ShapeKind::Long,
        Kind::Number { .. } => ShapeKind::Double,
        Kind::String { .. } => match rules().find_map(|rule| rule.time_format) {
            Some(TimeFormat::Date) => ShapeKind::Date,
            Some(TimeFormat::DateTime) => ShapeKind::Timestamp { is_utc: true, fraction_digits: 9 },
            None => ShapeKind::String,
        },
        Kind::Array(_) | Kind::Object(_) if !can_expand_all(nodes, &ids, builder)? => ShapeKind::Json,
        Kind::Array(array) => match array.each {
            Some(item) => ShapeKind::List(Box::new(builder.add(|builder| describe(nodes, &[item], builder))?)),
            None => ShapeKind::Json,
        },
        Kind::Object(_) => describe_object(nodes, &ids, builder)?,
        _ => ShapeKind::Json,
    })
}

fn can_expand_all(nodes: &[Node], ids: &[NodeId], builder: &mut ShapeBuilder<'_>) -> Result<bool, Error> {
    for id in ids {
        if !builder.can_expand(*id, |id| parts(&nodes[id]))? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn describe_object(nodes: &[Node], ids: &[NodeId], builder: &mut ShapeBuilder<'_>) -> Result<ShapeKind, Error> {
    let mut properties = BTreeMap::<&str, Vec<NodeId>>::new();
    for id in ids {
        let Kind::Object(object) = &nodes[*id].kind else { continue };
        for (name, schema) in &object.properties {
            builder.budget.spend_bytes(2 * size_of::<String>() + name.len())?;
            properties.entry(name).or_default().push(*schema);
        }
    }
    // The compiler numbers the properties of an object in the order of the text.
    let mut properties = Vec::from_iter(properties);
    properties.sort_by_key(|(_, schemas)| schemas[0]);
    let mut fields = Vec::new();
    for (name, schemas) in properties {
        fields.push(builder.add_field(name, |builder| describe(nodes, &schemas, builder))?);
    }
    Ok(if fields.is_empty() { ShapeKind::Json } else { ShapeKind::Record(fields) })
}

/// Adds the nodes that each value of the schema matches unless it is null. A real choice between schemas adds none.
fn collect_rules(nodes: &[Node], id: NodeId, rules: &mut Vec<NodeId>, budget: &mut Budget) -> Result<(), Error> {
    let id = follow(nodes, id);
    let Kind::Combined(combinator, branches) = &nodes[id].kind else {
        rules.push(id);
        return budget.spend(1);
    };
    budget.spend(branches.len())?;
    let mut branches: Vec<_> = branches.iter().map(|branch| branch.node).collect();
    if *combinator != Combinator::All {
        branches.retain(|branch| !matches!(nodes[follow(nodes, *branch)].kind, Kind::Null));
        if branches.len() != 1 {
            return Ok(());
        }
    }
    budget.nested(|budget| branches.into_iter().try_for_each(|branch| collect_rules(nodes, branch, rules, budget)))
}

fn lists_only_strings(rule: &Node) -> bool {
    match &rule.kind {
        // The keys are sorted, and the keys of strings begin with a quotation mark, which comes before all others.
        Kind::Enum(keys) => keys.iter().rfind(|key| *key != "null").is_some_and(|key| key.starts_with('"')),
        Kind::Const(key) => key.starts_with('"'),
        _ => false,
    }
}

fn parts(node: &Node) -> Vec<NodeId> {
    match &node.kind {
        Kind::Array(array) => array.each.into_iter().collect(),
        Kind::Object(object) => object.properties.values().copied().collect(),
        Kind::Combined(_, branches) => branches.iter().map(|branch| branch.node).collect(),
        Kind::Reference(target) => vec![*target],
        _ => Vec::new(),
    }
}

/// Decodes the text of a value whose schema has this shape.
pub(crate) fn visit(shape: &Shape, text: &str, output: &mut Output<'_>, budget: &mut Budget) -> Result<(), Error> {
    let (value, repeats_key) = Json::parse_noting_repeats(text, budget)?;
    if repeats_key {
        output.coverage = Coverage::Partial;
    }
    read(shape, "the value", &value, output, budget)
}

/// `name` is the nearest property. Errors name it, and never quote the value.
fn read(shape: &Shape, name: &str, value: &Json, output: &mut Output<'_>, budget: &mut Budget) -> Result<(), Error> {
    let expected = |what: &str| Error::invalid(format!("{name} is not {what}"));
    match (&shape.kind, value) {
        (_, Json::Null) => Ok(()),
        (ShapeKind::Json, _) => output.emit_json(shape, value, budget),
        (ShapeKind::Boolean, Json::Bool(value)) => output.emit(shape, Value::Boolean(*value), budget),
        (ShapeKind::String, Json::String(text)) => output.emit(shape, Value::Text(text), budget),
        (ShapeKind::Long, Json::Number(digits)) => {
            let number = value.as_i64().or_else(|| Decimal::parse(digits).ok()?.to_i64());
            output.emit(shape, Value::Integer(number.ok_or_else(|| expected("an integer of 64 bits"))?), budget)
        }
        (ShapeKind::Double, Json::Number(digits)) => {
            let number = value.as_f64().filter(|number| number.is_finite());
            let number = number.ok_or_else(|| expected("in the range of a double"))?;
            let is_short = digits.len() <= DOUBLE_DIGITS && !digits.contains(['e', 'E']);
            if !is_short && Decimal::parse(digits)? != Decimal::parse(&format!("{number:e}"))? {
                output.coverage = Coverage::Partial;
            }
            output.emit(shape, Value::Float(number), budget)
        }
        (ShapeKind::Date, Json::String(text)) => {
            output.emit_date(shape, parse_date(text).ok_or_else(|| expected("a date"))?, budget)
        }
        (ShapeKind::Timestamp { .. }, Json::String(text)) => {
            let nanos = parse_date_time(text, &mut output.coverage);
            output.emit_timestamp(shape, nanos.ok_or_else(|| expected("a date and time with an offset"))?, budget)
        }
        (ShapeKind::List(item_shape), Json::Array(items)) => {
            output.emit(shape, Value::Collection, budget)?;
            for item in items {
                output.emit(shape, Value::Item, budget)?;
                read(item_shape, name, item, output, budget)?;
            }
            Ok(())
        }
        (ShapeKind::Record(fields), Json::Object(members)) => {
            output.emit(shape, Value::Record, budget)?;
            read_members(fields, members, output, budget)
        }
        _ => Err(expected("of the type that its schema declares")),
    }
}

fn read_members(
    fields: &[ShapeField],
    members: &[(String, Json)],
    output: &mut Output<'_>,
    budget: &mut Budget,
) -> Result<(), Error> {
    // Members mostly have the order of the schema, so each search begins after the last match.
    let mut start = 0;
    for (name, member) in members {
        let skipped = fields[start..].iter().chain(&fields[..start]).position(|field| field.name == *name);
        budget.spend(skipped.unwrap_or(fields.len()) / 16)?;
        let Some(skipped) = skipped else {
            output.coverage = Coverage::Partial;
            continue;
        };
        let position = (start + skipped) % fields.len();
        read(&fields[position].shape, name, member, output, budget)?;
        start = position + 1;
    }
    Ok(())
}

/// The days since 1970 of RFC 3339's `full-date`.
fn parse_date(text: &str) -> Option<i64> {
    let day: Date = text.parse().ok().filter(|_| matches!(text.as_bytes(), [_, _, _, _, b'-', _, _, b'-', _, _]))?;
    Some(day.duration_since(EPOCH).as_hours() / 24)
}

/// The nanoseconds since 1970 of RFC 3339's `date-time`. jiff's timestamps end before the last day of the year 9999,
/// which many applications use for "never", so the offset is applied here.
fn parse_date_time(text: &str, coverage: &mut Coverage) -> Option<i128> {
    let (civil, rest) = text.split_at_checked("1970-01-01T00:00:00".len())?;
    let has_seconds = matches!(civil.as_bytes(), [.., b'T' | b't' | b' ', _, _, b':', _, _, b':', _, _]);
    let time: DateTime = civil.parse().ok().filter(|_| has_seconds)?;
    let (fraction, offset) = match rest.strip_prefix('.') {
        Some(rest) => rest.split_at(rest.find(|character: char| !character.is_ascii_digit())?),
        None => ("", rest),
    };
    let number = |digits: &[u8]| {
        digits.iter().try_fold(0, |number, digit| Some(10 * number + i128::from(char::from(*digit).to_digit(10)?)))
    };
    let offset_minutes = match offset.as_bytes() {
        [b'Z' | b'z'] => 0,
        [sign @ (b'+' | b'-'), digits @ ..] if digits.len() == 5 && digits[2] == b':' => {
            (60 * number(&digits[..2])? + number(&digits[3..])?) * if *sign == b'-' { -1 } else { 1 }
        }
        _ => return None,
    };
    let (kept, dropped) = fraction.as_bytes().split_at(fraction.len().min(9));
    // jiff reads a leap second as the second before it.
    if dropped.iter().any(|digit| *digit != b'0') || civil.ends_with("60") {
        *coverage = Coverage::Partial;
    }
    let nanos = number(kept)? * 10_i128.pow(9 - kept.len() as u32);
    Some(time.duration_since(EPOCH.at(0, 0, 0, 0)).as_nanos() + nanos - offset_minutes * 60_000_000_000)
}
