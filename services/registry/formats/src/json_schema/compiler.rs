// SPDX-License-Identifier: Apache-2.0
//! Checks the keywords of a schema and builds its graph. A list of pending schemas replaces recursion, so chains of references
//! take no stack. As in Confluent's registry, unknown keywords and unused definitions are not checked.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use super::decimal::Decimal;
use super::draft::Draft;
use super::graph::{
    ArrayRules, Branch, Combinator, FALSE, Kind, Limit, Node, NodeId, ObjectRules, ROOT, Remainder, TRUE, TimeFormat,
    lookup_bytes, value_key,
};
use super::pattern;
use super::resources::{Place, Resources, Scope};
use crate::budget::Budget;
use crate::error::Error;
use crate::json::Json;

/// A name in a half-full tree, without its text.
const NAME_BYTES: usize = 80;
/// The smallest tree has room for 11 names.
const TREE_BYTES: usize = 368;

/// The types that have keywords: the name, the limits, and the other keywords.
const TYPES: [(&str, &[&str], &[&str]); 4] = [
    (
        "array",
        &["maxItems", "minItems", "maxContains", "minContains"],
        &["items", "prefixItems", "additionalItems", "unevaluatedItems", "contains", "uniqueItems"],
    ),
    (
        "object",
        &["maxProperties", "minProperties"],
        &[
            "properties",
            "patternProperties",
            "additionalProperties",
            "unevaluatedProperties",
            "propertyNames",
            "required",
            "dependencies",
            "dependentRequired",
            "dependentSchemas",
        ],
    ),
    ("number", &["maximum", "minimum", "exclusiveMaximum", "exclusiveMinimum"], &["multipleOf"]),
    ("string", &["maxLength", "minLength"], &["pattern"]),
];

pub(super) fn compile(root: &Json, dependencies: &[(&str, Json)], budget: &mut Budget) -> Result<Vec<Node>, Error> {
    let mut resources = Resources::default();
    let place = resources.add("", root, budget)?;
    for (name, document) in dependencies {
        resources.add(name, document, budget)?;
    }
    let nodes = [Kind::Anything, Kind::Nothing, Kind::Anything].map(plain).into();
    let mut compiler =
        Compiler { resources, budget, nodes, ids: HashMap::new(), pending: Vec::new(), place, scope: None };
    let root = compiler.schedule(place)?;
    compiler.nodes[ROOT].kind = Kind::Reference(root);
    while let Some((id, place, scope)) = compiler.pending.pop() {
        compiler.place = place;
        compiler.scope = scope;
        compiler.nodes[id] = compiler.build()?;
    }
    shorten_references(&mut compiler.nodes)?;
    compiler.nodes.shrink_to_fit();
    Ok(compiler.nodes)
}

/// Lets each reference name the end of its chain.
fn shorten_references(nodes: &mut [Node]) -> Result<(), Error> {
    for mut end in 0..nodes.len() {
        let mut chain = Vec::new();
        while let Kind::Reference(next) = nodes[end].kind {
            if chain.len() == nodes.len() {
                return Err(Error::invalid("a $ref refers only to itself"));
            }
            chain.push(std::mem::replace(&mut end, next));
        }
        for id in chain {
            nodes[id].kind = Kind::Reference(end);
        }
    }
    Ok(())
}

fn plain(kind: Kind) -> Node {
    Node { kind, ..Node::default() }
}

fn expected(keyword: &str, expectation: &str, found: &Json) -> Error {
    Error::invalid(format!("{keyword} must be {expectation}, not {found}"))
}

struct Compiler<'a, 'b> {
    resources: Resources<'a>,
    budget: &'b mut Budget,
    nodes: Vec<Node>,
    /// A schema gets a node for each scope, because the targets of its dynamic references depend on the scope.
    ids: HashMap<(*const Json, Scope), NodeId>,
    pending: Vec<(NodeId, Place<'a>, Scope)>,
    /// The schema that is being built.
    place: Place<'a>,
    scope: Scope,
}

impl<'a> Compiler<'a, '_> {
    /// The value of a keyword, if the draft has it.
    fn get(&self, keyword: &str) -> Option<&'a Json> {
        let (value, draft) = (self.place.json.get(keyword)?, self.place.draft);
        let is_known = match keyword {
            "const" | "contains" | "propertyNames" => draft >= Draft::V6,
            "if" | "then" | "else" => draft >= Draft::V7,
            "dependencies" => draft <= Draft::V7,
            "additionalItems" => draft <= Draft::V2019,
            "$recursiveRef" => draft == Draft::V2019,
            "dependentRequired" | "dependentSchemas" | "unevaluatedItems" | "unevaluatedProperties" => {
                draft >= Draft::V2019
            }
            "maxContains" | "minContains" => draft >= Draft::V2019 && self.get("contains").is_some(),
            "$dynamicRef" | "prefixItems" => draft == Draft::V2020,
            _ => true,
        };
        is_known.then_some(value)
    }

    fn read<T>(
        &self,
        keyword: &str,
        expectation: &str,
        convert: fn(&'a Json) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        self.get(keyword).map(|value| convert(value).ok_or_else(|| expected(keyword, expectation, value))).transpose()
    }

    fn push(&mut self, node: Node) -> Result<NodeId, Error> {
        // Lists and tables grow by doubling.
        self.budget.spend_bytes(3 * size_of::<Node>())?;
        self.nodes.push(node);
        Ok(self.nodes.len() - 1)
    }

    /// The id of a schema, whose node may be built later.
    fn schedule(&mut self, place: Place<'a>) -> Result<NodeId, Error> {
        let scope = self.resources.enter(self.scope, place, self.budget)?;
        let key = (std::ptr::from_ref(place.json), scope);
        match (place.json, self.ids.get(&key)) {
            (Json::Bool(accepts), _) => Ok(if *accepts { TRUE } else { FALSE }),
            (_, Some(id)) => Ok(*id),
            (Json::Object(members), None) => {
                self.budget.spend(members.len())?;
                if scope.is_some() {
                    // Parsing has paid for reading the schema once, but each scope reads it again.
                    self.budget.spend_bytes(place.json.to_string().len())?;
                }
                let id = self.push(Node::default())?;
                self.ids.insert(key, id);
                self.pending.push((id, place, scope));
                Ok(id)
            }
            (other, None) => Err(expected("a schema", "an object or a boolean", other)),
        }
    }

    fn child(&mut self, json: &'a Json) -> Result<NodeId, Error> {
        self.schedule(self.resources.child(self.place, json))
    }

    fn schema(&mut self, keyword: &str) -> Result<Option<NodeId>, Error> {
        self.get(keyword).map(|json| self.child(json)).transpose()
    }

    fn build(&mut self) -> Result<Node, Error> {
        let mut parts = Vec::new();
        for keyword in ["$ref", "$recursiveRef", "$dynamicRef"] {
            if let Some(reference) = self.read(keyword, "a string", Json::as_str)? {
                let target = if keyword == "$ref" {
                    self.resources.resolve(self.place, reference, self.budget)?
                } else {
                    self.resources.resolve_dynamic(self.place, self.scope, reference, self.budget)?
                };
                parts.push(plain(Kind::Reference(self.schedule(target)?)));
            }
        }
        // Older drafts ignore the keywords beside `$ref`.
        if parts.is_empty() || self.place.draft >= Draft::V2019 {
            self.add_general_parts(&mut parts)?;
            // These come last, since `unevaluatedProperties` and `unevaluatedItems` depend on all others.
            self.add_typed_parts(&mut parts)?;
        }
        let node =
            if parts.len() > 1 { self.combine(Combinator::All, parts)? } else { parts.pop().unwrap_or_default() };
        let is_connect_bytes = self.get("connect.type").and_then(Json::as_str) == Some("bytes");
        Ok(Node { has_default: self.get("default").is_some(), is_connect_bytes, ..node })
    }

    fn combine(&mut self, combinator: Combinator, parts: Vec<Node>) -> Result<Node, Error> {
        let mut branches = Vec::new();
        for (fingerprint, part) in (0..).zip(parts) {
            branches.push(Branch { node: self.push(Node { is_part: true, ..part })?, fingerprint });
        }
        Ok(plain(Kind::Combined(combinator, branches)))
    }

    fn add_general_parts(&mut self, parts: &mut Vec<Node>) -> Result<(), Error> {
        if let Some(values) = self.read("enum", "an array", Json::as_array)? {
            self.budget.spend_bytes(TREE_BYTES)?;
            let keys = values.iter().map(|value| value_key(value, self.budget));
            parts.push(plain(Kind::Enum(keys.collect::<Result<_, _>>()?)));
        }
        if let Some(value) = self.get("const") {
            parts.push(plain(Kind::Const(value_key(value, self.budget)?)));
        }
        for (keyword, combinator) in
            [("allOf", Combinator::All), ("anyOf", Combinator::Any), ("oneOf", Combinator::One)]
        {
            let Some(schemas) = self.read(keyword, "an array", Json::as_array)? else { continue };
            let mut branches = Vec::new();
            for schema in schemas {
                let text = schema.to_string();
                self.budget.spend_bytes(size_of::<Branch>() + text.len())?;
                let fingerprint = BuildHasherDefault::<DefaultHasher>::new().hash_one(text);
                branches.push(Branch { node: self.child(schema)?, fingerprint });
            }
            parts.push(plain(Kind::Combined(combinator, branches)));
        }
        parts.extend(self.schema("not")?.map(Kind::Not).map(plain));
        if let Some(condition) = self.schema("if")? {
            let (then, otherwise) = (self.schema("then")?.unwrap_or(TRUE), self.schema("else")?.unwrap_or(TRUE));
            parts.push(plain(Kind::Conditional { condition, then, otherwise }));
        }
        Ok(())
    }

    fn add_typed_parts(&mut self, parts: &mut Vec<Node>) -> Result<(), Error> {
        match self.get("type") {
            Some(Json::String(name)) => parts.push(self.typed(name)?),
            Some(list) => {
                let types = self.names("type", list)?.iter().map(|name| self.typed(name)).collect::<Result<_, _>>()?;
                parts.push(self.combine(Combinator::Any, types)?);
            }
            None => {
                for (name, limits, others) in TYPES {
                    if limits.iter().chain(others).any(|keyword| self.get(keyword).is_some()) {
                        parts.push(Node { requires_type: false, ..self.typed(name)? });
                    }
                }
            }
        }
        Ok(())
    }

    fn typed(&mut self, name: &str) -> Result<Node, Error> {
        let kind = match name {
            "null" => Kind::Null,
            "boolean" => Kind::Boolean,
            "integer" | "number" => {
                let divisor = |value| number(value).filter(Decimal::is_divisor);
                let divisor = self.read("multipleOf", "a positive number of at most 37 digits", divisor)?;
                Kind::Number { is_integer: name == "integer", divisor }
            }
            "string" => {
                let pattern = self.read("pattern", "a string", Json::as_str)?;
                pattern.map(pattern::translate).transpose()?;
                Kind::String { pattern: pattern.map(str::to_owned) }
            }
            "array" => Kind::Array(Box::new(self.array()?)),
            "object" => Kind::Object(Box::new(self.object()?)),
            _ => return Err(Error::invalid(format!("JSON Schema has no type {name:?}"))),
        };
        let name = if name == "integer" { "number" } else { name };
        let mut limits = Vec::new();
        for keyword in TYPES.iter().filter(|(known, ..)| *known == name).flat_map(|(_, limits, _)| *limits) {
            limits.extend(self.limit(keyword, name != "number")?);
        }
        self.budget.spend_bytes(limits.capacity() * size_of::<Limit>())?;
        let time_format = match self.get("format").and_then(Json::as_str) {
            Some("date") => Some(TimeFormat::Date),
            Some("date-time") => Some(TimeFormat::DateTime),
            _ => None,
        };
        Ok(Node { limits, requires_type: true, time_format, ..plain(kind) })
    }

    fn limit(&self, keyword: &'static str, is_count: bool) -> Result<Option<Limit>, Error> {
        let is_upper = keyword.starts_with("max") || keyword == "exclusiveMaximum";
        let mut is_exclusive = keyword.starts_with("exclusive");
        if self.place.draft == Draft::V4 && !is_count {
            if is_exclusive {
                return Ok(None);
            }
            let flag = if is_upper { "exclusiveMaximum" } else { "exclusiveMinimum" };
            is_exclusive = self.read(flag, "a boolean in draft 4", Json::as_bool)? == Some(true);
        }
        let mut value = if is_count {
            self.read(keyword, "an integer", |value| number(value).filter(Decimal::is_integer))?
        } else {
            self.read(keyword, "a number", number)?
        };
        if value.is_none()
            && keyword == "minContains"
            && self.place.draft >= Draft::V2019
            && self.get("contains").is_some()
        {
            value = Some(Decimal::parse("1")?);
        }
        let beyond = if is_upper { Ordering::Greater } else { Ordering::Less };
        Ok(value.map(|value| Limit { keyword, value, beyond, is_exclusive }))
    }

    fn array(&mut self) -> Result<ArrayRules, Error> {
        self.budget.spend_bytes(size_of::<ArrayRules>())?;
        let is_2020 = self.place.draft == Draft::V2020;
        let (mut each, mut additional) = (None, self.schema("additionalItems")?);
        let mut tuple = self.read("prefixItems", "an array", Json::as_array)?;
        match self.get("items") {
            Some(Json::Array(schemas)) if !is_2020 => tuple = Some(schemas),
            Some(items) if is_2020 && (tuple.is_some() || items.as_bool().is_some()) => {
                additional = Some(self.child(items)?);
            }
            Some(items) => each = Some(self.child(items)?),
            None => {}
        }
        Ok(ArrayRules {
            each,
            tuple: tuple.unwrap_or_default().iter().map(|item| self.child(item)).collect::<Result<_, _>>()?,
            remainder: Remainder { additional, unevaluated: self.schema("unevaluatedItems")? },
            ignores_additional: self.get("items").is_none(),
            contains: self.schema("contains")?,
            contains_evaluates: is_2020,
            is_unique: self.read("uniqueItems", "a boolean", Json::as_bool)? == Some(true),
        })
    }

    fn object(&mut self) -> Result<ObjectRules, Error> {
        self.budget.spend_bytes(size_of::<ObjectRules>())?;
        let mut rules = ObjectRules {
            properties: self.named_schemas("properties")?,
            patterns: self.named_schemas("patternProperties")?,
            remainder: Remainder {
                additional: self.schema("additionalProperties")?,
                unevaluated: self.schema("unevaluatedProperties")?,
            },
            names: self.schema("propertyNames")?,
            required: self.get("required").map(|list| self.names("required", list)).transpose()?.unwrap_or_default(),
            dependent_schemas: self.named_schemas("dependentSchemas")?,
            ..ObjectRules::default()
        };
        rules.patterns.keys().try_for_each(|pattern| pattern::translate(pattern).map(drop))?;
        for keyword in ["dependencies", "dependentRequired"] {
            for (name, value) in self.members(keyword)? {
                if keyword == "dependencies" && value.as_array().is_none() {
                    rules.dependent_schemas.insert(name.clone(), self.child(value)?);
                } else {
                    rules.dependent_names.insert(name.clone(), self.names(keyword, value)?);
                }
            }
        }
        rules.dependent_names.retain(|_, names| !names.is_empty());
        let dependent = rules.dependent_names.iter().flat_map(|(name, names)| names.iter().chain([name]));
        rules.condition_bytes =
            lookup_bytes(rules.required.iter().chain(dependent).chain(rules.dependent_schemas.keys()));
        Ok(rules)
    }

    fn members(&mut self, keyword: &str) -> Result<&'a [(String, Json)], Error> {
        let Some(members) = self.read(keyword, "an object", Json::as_object)? else { return Ok(&[]) };
        self.budget.spend_bytes(TREE_BYTES + members.len() * NAME_BYTES)?;
        Ok(members)
    }

    fn named_schemas(&mut self, keyword: &str) -> Result<BTreeMap<String, NodeId>, Error> {
        self.members(keyword)?.iter().map(|(name, schema)| Ok((name.clone(), self.child(schema)?))).collect()
    }

    fn names(&mut self, keyword: &str, list: &Json) -> Result<BTreeSet<String>, Error> {
        let invalid = || expected(keyword, "an array of strings", list);
        let items = list.as_array().ok_or_else(invalid)?;
        self.budget.spend_bytes(TREE_BYTES + items.len() * NAME_BYTES)?;
        items.iter().map(|item| item.as_str().map(str::to_owned).ok_or_else(invalid)).collect()
    }
}

fn number(value: &Json) -> Option<Decimal> {
    if let Json::Number(text) = value { Decimal::parse(text).ok() } else { None }
}
