// SPDX-License-Identifier: Apache-2.0
//! Prints Avro schemas with the same text as Java's `Schema.toString`. Unlike the specification's
//! "Parsing Canonical Form", this text keeps documentation, defaults and properties.

use std::collections::BTreeSet;

use super::parser::spell_double;
use super::types::{Definition, Field, Kind, Name, Properties, Type, TypeId};
use crate::budget::Budget;
use crate::error::Error;
use crate::json::Json;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Style {
    Canonical,
    /// With sorted properties and aliases, as after Confluent's `normalize=true`.
    Normalized,
}

/// The text of a type. Of the types in `imported` it has only the names.
pub(super) fn print(
    types: &[Type],
    root: TypeId,
    imported: &[Type],
    style: Style,
    budget: &mut Budget,
) -> Result<String, Error> {
    budget.spend(imported.len())?;
    let defined = imported.iter().filter(|imported| imported.definition.is_some()).map(Type::full_name).collect();
    let text = Printer { types, style, defined }.print_type(root, "", budget)?.to_string();
    budget.spend_bytes(4 * text.len())?;
    Ok(text)
}

struct Printer<'a> {
    types: &'a [Type],
    style: Style,
    /// The full names that a reader of the text knows at this point.
    defined: BTreeSet<&'a str>,
}

impl Printer<'_> {
    fn print_type(&mut self, id: TypeId, namespace: &str, budget: &mut Budget) -> Result<Json, Error> {
        let printed = &self.types[id];
        budget.spend_bytes(size_of::<Type>() + printed.full_name().len() + namespace.len())?;
        let definition = printed.definition.as_deref();
        if let Some(definition) = definition
            && !self.defined.insert(&definition.name.full)
        {
            return Ok(definition.name.relative_to(namespace).into());
        }
        let mut members = self.print_header(printed, namespace);
        let namespace = definition.map_or(namespace, |definition| definition.name.namespace());
        let print = |printer: &mut Self, id, budget: &mut Budget| {
            budget.nested(|budget| printer.print_type(id, namespace, budget))
        };
        match &printed.kind {
            Kind::Union(branches) => {
                let mut texts = Vec::new();
                for branch in branches {
                    texts.push(print(self, *branch, budget)?);
                }
                return Ok(Json::Array(texts));
            }
            Kind::Array(items) => members.push(member("items", print(self, *items, budget)?)),
            Kind::Map(values) => members.push(member("values", print(self, *values, budget)?)),
            Kind::Fixed(size) => members.push(member("size", Json::from(*size as i64))),
            Kind::Enum(enumeration) => {
                members.push(member("symbols", strings(&enumeration.symbols)));
                members.extend(optional_member("default", enumeration.default.as_deref()));
            }
            Kind::Record(record) => {
                let mut fields = Vec::new();
                for field in &record.fields {
                    let field_type = print(self, field.type_id, budget)?;
                    fields.push(self.print_field(field, field_type));
                }
                members.push(member("fields", Json::Array(fields)));
            }
            primitive if printed.properties.is_empty() => return Ok(primitive.name().into()),
            _ => {}
        }
        members.extend(self.print_properties(&printed.properties, leading_keys(printed)));
        members.extend(definition.and_then(|definition| self.print_aliases(definition)));
        Ok(Json::Object(members))
    }

    fn print_header(&self, printed: &Type, namespace: &str) -> Properties {
        let is_error = matches!(&printed.kind, Kind::Record(record) if record.is_error);
        let keyword = if is_error && self.style == Style::Canonical { "error" } else { printed.kind.name() };
        let mut members = vec![member("type", keyword.into())];
        if let Some(Definition { name, doc, .. }) = printed.definition.as_deref() {
            members.push(member("name", name.simple().into()));
            members.extend(optional_member("namespace", Some(name.namespace()).filter(|own| *own != namespace)));
            let doc = doc.as_deref().filter(|doc| self.style == Style::Canonical || !doc.is_empty());
            members.extend(optional_member("doc", doc));
        }
        members
    }

    fn print_aliases(&self, definition: &Definition) -> Option<(String, Json)> {
        let mut aliases: Vec<&Name> = definition.aliases.iter().collect();
        if self.style == Style::Normalized {
            aliases.sort_by_key(|alias| &alias.full);
        }
        let texts = aliases.iter().map(|alias| alias.relative_to(definition.name.namespace()).into());
        (!aliases.is_empty()).then(|| member("aliases", Json::Array(texts.collect())))
    }

    fn print_field(&self, field: &Field, field_type: Json) -> Json {
        let (mut default, mut aliases) = (field.default.clone(), field.aliases.clone());
        if self.style == Style::Normalized {
            aliases.sort();
            if let Some(default) = &mut default {
                default.sort_keys();
                self.normalize_numbers(default, field.type_id);
            }
        }
        let mut members = vec![member("name", field.name.as_str().into()), member("type", field_type)];
        members.extend(optional_member("doc", field.doc.as_deref()));
        members.extend(default.map(|default| member("default", default)));
        members.extend(optional_member("order", field.order.as_deref()));
        members.extend((!aliases.is_empty()).then(|| member("aliases", strings(&aliases))));
        members.extend(self.print_properties(&field.properties, &[]));
        Json::Object(members)
    }

    /// Turns `1` into `1.0` where the type is floating-point. The depth of the default bounds the recursion.
    fn normalize_numbers(&self, default: &mut Json, id: TypeId) {
        match (&self.types[id].kind, default) {
            (Kind::Float | Kind::Double, default) => {
                if let Some(number) = default.as_f64() {
                    *default = spell_double(number);
                }
            }
            (Kind::Union(branches), default) if !branches.is_empty() => self.normalize_numbers(default, branches[0]),
            (Kind::Array(id), Json::Array(items)) => {
                for item in items {
                    self.normalize_numbers(item, *id);
                }
            }
            (Kind::Map(id), Json::Object(members)) => {
                for (_, value) in members {
                    self.normalize_numbers(value, *id);
                }
            }
            (Kind::Record(record), Json::Object(members)) => {
                for (name, value) in members {
                    if let Some(position) = record.positions.get(name) {
                        self.normalize_numbers(value, record.fields[*position].type_id);
                    }
                }
            }
            _ => {}
        }
    }

    fn print_properties(&self, properties: &Properties, leading_keys: &[&str]) -> Properties {
        let mut properties = properties.clone();
        if self.style == Style::Normalized {
            properties.sort_by_cached_key(|(key, _)| (!leading_keys.contains(&key.as_str()), key.clone()));
            properties.iter_mut().map(|(_, value)| value).for_each(Json::sort_keys);
        }
        properties
    }
}

/// The properties of a valid logical type, which come first in a normalised text.
fn leading_keys(printed: &Type) -> &'static [&'static str] {
    if let Some(decimal) = printed.decimal {
        return if decimal.scale == 0 { &["logicalType", "precision"] } else { &["logicalType", "precision", "scale"] };
    }
    let logical_type = printed.properties.iter().find(|(key, _)| key == "logicalType");
    match (&printed.kind, logical_type.and_then(|(_, name)| name.as_str()).unwrap_or_default()) {
        (_, "uuid")
        | (Kind::Int, "date" | "time-millis")
        | (
            Kind::Long,
            "time-micros"
            | "timestamp-millis"
            | "timestamp-micros"
            | "local-timestamp-millis"
            | "local-timestamp-micros",
        ) => &["logicalType"],
        _ => &[],
    }
}

fn member(key: &str, value: Json) -> (String, Json) {
    (key.to_owned(), value)
}

fn optional_member(key: &str, text: Option<&str>) -> Option<(String, Json)> {
    text.map(|text| member(key, text.into()))
}

fn strings(texts: &[String]) -> Json {
    Json::Array(texts.iter().cloned().map(Json::String).collect())
}
