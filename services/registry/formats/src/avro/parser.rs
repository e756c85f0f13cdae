// SPDX-License-Identifier: Apache-2.0
//! Reads Avro schemas (specification, "Schema Declaration"). The depth of the JSON text bounds the recursion.

use std::collections::{BTreeMap, BTreeSet};

use super::decimal::Decimal;
use super::types::{Definition, Enum, Field, Kind, Name, Properties, Record, Type, TypeId, Types};
use crate::budget::Budget;
use crate::error::Error;
use crate::json::Json;

/// Keys that are no properties of a type. Java drops them from the types that have no use for them.
const TYPE_KEYS: [&str; 10] =
    ["type", "name", "namespace", "doc", "aliases", "fields", "symbols", "size", "items", "values"];

/// Keys that are no properties of a field.
const FIELD_KEYS: [&str; 6] = ["type", "name", "doc", "aliases", "default", "order"];

/// Reads several texts, each of which may use the names of the earlier ones.
#[derive(Default)]
pub(super) struct Parser {
    pub types: Types,
    /// The first type of the latest text.
    pub first_own: TypeId,
    /// Pairs of types from different texts that have the same name.
    pub redefinitions: Vec<(TypeId, TypeId)>,
    names: BTreeMap<String, TypeId>,
}

impl Parser {
    pub(super) fn read_text(&mut self, text: &str, budget: &mut Budget) -> Result<TypeId, Error> {
        let steps_before = budget.remaining();
        let mut schema = Json::parse_with_comments(text, budget)?;
        // The types copy the texts, defaults and properties.
        budget.spend(steps_before - budget.remaining())?;
        respell_numbers(&mut schema);
        self.first_own = self.types.len();
        self.read_type(&schema, "", budget)
    }

    fn add(&mut self, kind: Kind) -> TypeId {
        self.types.push(Type { kind, definition: None, properties: Vec::new(), decimal: None });
        self.types.len() - 1
    }

    fn read_type(&mut self, schema: &Json, namespace: &str, budget: &mut Budget) -> Result<TypeId, Error> {
        budget.spend_bytes(size_of::<Type>() + namespace.len())?;
        match schema {
            Json::String(name) => match Kind::primitive(name) {
                Some(kind) => Ok(self.add(kind)),
                None => self.look_up(name, namespace),
            },
            Json::Array(branches) => self.read_union(branches, namespace, budget),
            Json::Object(_) => self.read_object(schema, namespace, budget),
            _ => Err(Error::invalid(format!("a type must be a name, an object or an array, not {schema}"))),
        }
    }

    fn look_up(&self, name: &str, namespace: &str) -> Result<TypeId, Error> {
        // The canonical text has no leading dot, and would mean the other type.
        if name.starts_with('.') && self.names.contains_key(&format!("{namespace}{name}")) && !namespace.is_empty() {
            return Err(Error::invalid(format!("the type {namespace}{name} hides the type {name}")));
        }
        let found = [namespace, ""].into_iter().find_map(|namespace| self.names.get(&Name::new(name, namespace).full));
        found.copied().ok_or_else(|| Error::invalid(format!("the type \"{name}\" is not defined")))
    }

    fn read_union(&mut self, branches: &[Json], namespace: &str, budget: &mut Budget) -> Result<TypeId, Error> {
        let (mut ids, mut names) = (Vec::new(), BTreeSet::new());
        for branch in branches {
            if branch.as_array().is_some() {
                return Err(Error::invalid("a union may not contain a union"));
            }
            let id = self.read_type(branch, namespace, budget)?;
            let name = self.types[id].full_name();
            if !names.insert(name.to_owned()) {
                return Err(Error::invalid(format!("a union contains {name} twice")));
            }
            ids.push(id);
        }
        Ok(self.add(Kind::Union(ids)))
    }

    fn read_object(&mut self, schema: &Json, namespace: &str, budget: &mut Budget) -> Result<TypeId, Error> {
        let keyword = required_text(schema, "type")?;
        let id = if matches!(keyword, "record" | "error" | "enum" | "fixed") {
            self.read_named(schema, keyword, namespace, budget)?
        } else {
            let kind = match (keyword, Kind::primitive(keyword)) {
                (_, Some(kind)) => kind,
                ("array", _) => Kind::Array(self.read_type(required(schema, "items")?, namespace, budget)?),
                ("map", _) => Kind::Map(self.read_type(required(schema, "values")?, namespace, budget)?),
                _ => return self.look_up(keyword, namespace),
            };
            self.add(kind)
        };
        let added = &mut self.types[id];
        added.properties = read_properties(schema, &TYPE_KEYS);
        match added.kind {
            Kind::Enum(_) => added.properties.retain(|(key, _)| key != "default"),
            Kind::Bytes | Kind::Fixed(_) => added.decimal = Decimal::from_schema(schema),
            _ => {}
        }
        Ok(id)
    }

    fn read_named(
        &mut self,
        schema: &Json,
        keyword: &str,
        enclosing: &str,
        budget: &mut Budget,
    ) -> Result<TypeId, Error> {
        let definition = read_definition(schema, enclosing, budget)?;
        let namespace = definition.name.namespace().to_owned();
        // The name exists before the kind, so that fields can refer to their own record.
        let id = self.add(Kind::Null);
        match self.names.insert(definition.name.full.clone(), id) {
            Some(earlier) if earlier < self.first_own => self.redefinitions.push((earlier, id)),
            Some(_) => return Err(Error::invalid(format!("the type {} has two definitions", definition.name.full))),
            None => {}
        }
        self.types[id].definition = Some(Box::new(definition));
        self.types[id].kind = match keyword {
            "enum" => Kind::Enum(Box::new(read_enum(schema)?)),
            "fixed" => {
                let size = required(schema, "size")?.as_i64().filter(|size| (0..=i32::MAX.into()).contains(size));
                Kind::Fixed(size.ok_or_else(|| invalid_key(schema, "size", "a number of bytes"))? as usize)
            }
            _ => {
                let listed = required(schema, "fields")?.as_array();
                let mut fields = Vec::new();
                for field in listed.ok_or_else(|| invalid_key(schema, "fields", "an array"))? {
                    fields.push(self.read_field(field, &namespace, budget)?);
                }
                let positions = index_names(&mut fields.iter().map(|field| &field.name), "field")?;
                Kind::Record(Box::new(Record { is_error: keyword == "error", fields, positions }))
            }
        };
        Ok(id)
    }

    fn read_field(&mut self, field: &Json, namespace: &str, budget: &mut Budget) -> Result<Field, Error> {
        let name = required_text(field, "name")?.to_owned();
        let type_id = self.read_type(required(field, "type")?, namespace, budget)?;
        let default = match (field.get("default"), &self.types[type_id].kind) {
            // JSON has no other spelling of NaN and the infinities.
            (Some(Json::String(text)), Kind::Float | Kind::Double) => {
                Some(spell_double(text.trim().parse().map_err(|_| invalid_key(field, "default", "a number"))?))
            }
            (default, _) => default.cloned(),
        };
        let order = field.get("order").map(|order| order.as_str().unwrap_or_default().to_ascii_lowercase());
        let order = order.filter(|order| order != "ascending");
        if !matches!(order.as_deref(), None | Some("descending" | "ignore")) {
            return Err(invalid_key(field, "order", "ascending, descending or ignore"));
        }
        let (mut aliases, mut seen) = (read_texts(field, "aliases")?, BTreeSet::new());
        aliases.retain(|alias| seen.insert(alias.clone()));
        let doc = optional_text(field, "doc").map(str::to_owned);
        Ok(Field { name, type_id, doc, default, order, aliases, properties: read_properties(field, &FIELD_KEYS) })
    }
}

fn read_definition(schema: &Json, enclosing: &str, budget: &mut Budget) -> Result<Definition, Error> {
    let name = Name::new(required_text(schema, "name")?, optional_text(schema, "namespace").unwrap_or(enclosing));
    budget.spend_bytes(size_of::<Definition>() + 3 * name.full.len())?;
    check_name(name.simple(), "type")?;
    if Kind::primitive(&name.full).is_some() {
        return Err(Error::invalid(format!("{} is the name of a primitive type", name.full)));
    }
    let (mut aliases, mut sorted_aliases) = (Vec::new(), BTreeSet::new());
    for alias in read_texts(schema, "aliases")? {
        let alias = Name::new(&alias, name.namespace());
        budget.spend_bytes(2 * (size_of::<Name>() + alias.full.len()))?;
        check_name(alias.simple(), "type")?;
        if sorted_aliases.insert(alias.full.clone()) {
            aliases.push(alias);
        }
    }
    Ok(Definition { name, doc: optional_text(schema, "doc").map(str::to_owned), aliases, sorted_aliases })
}

fn read_enum(schema: &Json) -> Result<Enum, Error> {
    required(schema, "symbols")?;
    let symbols = read_texts(schema, "symbols")?;
    let positions = index_names(&mut symbols.iter(), "symbol")?;
    let default = optional_text(schema, "default");
    if default.is_some_and(|default| !positions.contains_key(default)) {
        return Err(invalid_key(schema, "default", "one of the symbols"));
    }
    Ok(Enum { symbols, positions, default: default.map(str::to_owned) })
}

/// The position of each name. Refuses invalid and repeated names.
fn index_names(names: &mut dyn Iterator<Item = &String>, what: &str) -> Result<BTreeMap<String, usize>, Error> {
    let mut positions = BTreeMap::new();
    for (position, name) in names.enumerate() {
        check_name(name, what)?;
        if positions.insert(name.clone(), position).is_some() {
            return Err(Error::invalid(format!("the {what} {name} occurs twice")));
        }
    }
    Ok(positions)
}

/// Unlike the specification, Java allows all letters of Unicode, and any namespace.
fn check_name(name: &str, what: &str) -> Result<(), Error> {
    if name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|character| character.is_alphanumeric() || character == '_')
    {
        return Ok(());
    }
    Err(Error::invalid(format!("\"{name}\" is no valid name of a {what}: use letters, '_', and after them digits")))
}

fn read_properties(object: &Json, reserved: &[&str]) -> Properties {
    let members = object.as_object().unwrap_or_default();
    members.iter().filter(|(key, _)| !reserved.contains(&key.as_str())).cloned().collect()
}

/// An array of strings, which is empty if the key is missing.
fn read_texts(object: &Json, key: &str) -> Result<Vec<String>, Error> {
    let Some(value) = object.get(key) else { return Ok(Vec::new()) };
    let texts = value.as_array().and_then(|items| items.iter().map(|item| item.as_str().map(str::to_owned)).collect());
    texts.ok_or_else(|| invalid_key(object, key, "an array of strings"))
}

fn required<'a>(object: &'a Json, key: &str) -> Result<&'a Json, Error> {
    object.get(key).ok_or_else(|| Error::invalid(format!("\"{key}\" is missing in {object}")))
}

fn required_text<'a>(object: &'a Json, key: &str) -> Result<&'a str, Error> {
    required(object, key)?.as_str().ok_or_else(|| invalid_key(object, key, "a string"))
}

fn optional_text<'a>(object: &'a Json, key: &str) -> Option<&'a str> {
    object.get(key)?.as_str()
}

fn invalid_key(object: &Json, key: &str, expected: &str) -> Error {
    Error::invalid(format!("\"{key}\" must be {expected} in {object}"))
}

/// Gives each number the spelling that it has after Jackson has read and written it.
fn respell_numbers(value: &mut Json) {
    match value {
        Json::Number(digits) if digits == "-0" => *value = Json::from(0),
        Json::Number(digits) if digits.contains(['.', 'e', 'E']) => {
            *value = spell_double(digits.parse().unwrap_or(f64::NAN));
        }
        Json::Array(items) => items.iter_mut().for_each(respell_numbers),
        Json::Object(members) => members.iter_mut().map(|(_, value)| value).for_each(respell_numbers),
        _ => {}
    }
}

/// A number as Java's `Double.toString` spells it. NaN and the infinities are strings.
pub(super) fn spell_double(number: f64) -> Json {
    if number.is_nan() {
        Json::from("NaN")
    } else if number.is_infinite() {
        Json::from(if number > 0.0 { "Infinity" } else { "-Infinity" })
    } else if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        Json::Number(format!("{number:?}"))
    } else {
        let shortest = format!("{number:E}");
        Json::Number(if shortest.contains('.') { shortest } else { format!("{number:.1E}") })
    }
}
