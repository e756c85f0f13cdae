// SPDX-License-Identifier: Apache-2.0
//! The rules for names and defaults that only new schemas must follow. The parser does not enforce them, because
//! registries have stored schemas that break them.

use super::types::{Kind, Record, Type, TypeId};
use crate::budget::Budget;
use crate::error::Error;
use crate::json::Json;

pub(super) fn validate(types: &[Type], budget: &mut Budget) -> Result<(), Error> {
    for named in types.iter().filter(|named| named.definition.is_some()) {
        let owner = named.full_name();
        owner.split('.').try_for_each(|part| check_name(part, owner, budget))?;
        if let Kind::Enum(enumeration) = &named.kind {
            enumeration.symbols.iter().try_for_each(|symbol| check_name(symbol, owner, budget))?;
        }
        let Kind::Record(record) = &named.kind else { continue };
        for field in &record.fields {
            check_name(&field.name, owner, budget)?;
            if let Some(default) = &field.default
                && !is_default_of(types, field.type_id, default, budget)?
            {
                let (name, expected) = (&field.name, types[field.type_id].full_name());
                return Err(Error::invalid(format!(
                    "the default of the field {owner}.{name} has the wrong type: expected {expected}, found {default}"
                )));
            }
        }
    }
    Ok(())
}

/// Checks a name, or one part of a namespace (specification, "Names").
fn check_name(name: &str, owner: &str, budget: &mut Budget) -> Result<(), Error> {
    budget.spend_bytes(name.len())?;
    if name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    {
        return Ok(());
    }
    Err(Error::invalid(format!("the name \"{name}\" in the type {owner} must match [A-Za-z_][A-Za-z0-9_]*")))
}

/// Whether Avro 1.12 for Java can use the value as a default. That library accepts any branch of a union, ignores
/// unknown fields, and pads or cuts a string to the size of a fixed type.
fn is_default_of(types: &[Type], id: TypeId, value: &Json, budget: &mut Budget) -> Result<bool, Error> {
    if let Json::String(text) | Json::Number(text) = value {
        budget.spend_bytes(text.len())?;
    }
    budget.nested(|budget| match (&types[id].kind, value) {
        (Kind::Null, Json::Null)
        | (Kind::Boolean, Json::Bool(_))
        | (Kind::Float | Kind::Double, Json::Number(_))
        | (Kind::String | Kind::Bytes | Kind::Fixed(_), Json::String(_)) => Ok(true),
        (Kind::Int, _) => Ok(value.as_i64().is_some_and(|number| i32::try_from(number).is_ok())),
        (Kind::Long, _) => Ok(value.as_i64().is_some()),
        (Kind::Float | Kind::Double, Json::String(text)) => {
            Ok(matches!(text.as_str(), "NaN" | "Infinity" | "-Infinity"))
        }
        (Kind::Enum(enumeration), Json::String(symbol)) => Ok(enumeration.positions.contains_key(symbol)),
        (Kind::Array(id), Json::Array(items)) => are_defaults(types, items.iter().map(|item| (*id, item)), budget),
        (Kind::Map(id), Json::Object(members)) => {
            are_defaults(types, members.iter().map(|(_, item)| (*id, item)), budget)
        }
        (Kind::Record(record), Json::Object(members)) => is_record_default(types, record, members, budget),
        (Kind::Union(branches), _) => {
            for branch in branches {
                if is_default_of(types, *branch, value, budget)? {
                    return Ok(true);
                }
            }
            Ok(false)
        }
        _ => Ok(false),
    })
}

fn are_defaults<'a>(
    types: &[Type],
    values: impl Iterator<Item = (TypeId, &'a Json)>,
    budget: &mut Budget,
) -> Result<bool, Error> {
    for (id, value) in values {
        if !is_default_of(types, id, value, budget)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn is_record_default(
    types: &[Type],
    record: &Record,
    members: &[(String, Json)],
    budget: &mut Budget,
) -> Result<bool, Error> {
    budget.spend(record.fields.len())?;
    let mut values: Vec<Option<&Json>> = record.fields.iter().map(|field| field.default.as_ref()).collect();
    for (name, value) in members {
        budget.spend_bytes(name.len())?;
        if let Some(position) = record.positions.get(name) {
            values[*position] = Some(value);
        }
    }
    if values.iter().any(Option::is_none) {
        return Ok(false);
    }
    are_defaults(types, record.fields.iter().map(|field| field.type_id).zip(values.into_iter().flatten()), budget)
}
