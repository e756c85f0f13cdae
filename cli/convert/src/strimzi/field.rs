// SPDX-License-Identifier: Apache-2.0
//! Reads the fields of a resource, and records which of them the mapping has used. All others are reported.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use odradek_crds::Kind;
use serde_json::{Map, Value};

use crate::{Finding, Severity, schema};

/// A loss concerns security if the path of the field has one of these, in any case. Parts of words also find misspelled
/// fields, and Kafka's settings.
const SECURITY_WORDS: &str = "auth tls ssl sasl secur cert clusterca clientsca networkpolic sourcerange acl principal \
    password super.user superuser policy.class perpodservice externalbootstrapservice";

/// What the mapping has done with a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Use {
    /// It has asked for the field, so the name is known.
    Asked,
    /// It has asked for fields or items within the field.
    Entered,
    /// It has converted or reported the field, with all that is within it.
    Done,
}

/// One of Strimzi's resources.
#[derive(Debug)]
pub(super) struct Document {
    /// File, document, kind and name.
    pub(super) source: String,
    pub(super) kind: String,
    pub(super) name: String,
    pub(super) namespace: Option<String>,
    value: Value,
    /// By path.
    uses: RefCell<BTreeMap<String, Use>>,
    findings: RefCell<Vec<Finding>>,
}

impl Document {
    /// The caller has checked kind, name and namespace.
    pub(super) fn new(source: &str, value: Value) -> Self {
        let text = |pointer| value.pointer(pointer).and_then(Value::as_str).map(str::to_owned);
        let (kind, name) = (text("/kind").unwrap_or_default(), text("/metadata/name").unwrap_or_default());
        let namespace = text("/metadata/namespace");
        let source = format!("{kind} {name} ({source})");
        Self { source, kind, name, namespace, value, uses: RefCell::default(), findings: RefCell::default() }
    }

    /// Kind, namespace and name.
    pub(super) fn object(&self) -> String {
        let namespace = self.namespace.as_ref().map_or_default(|namespace| format!("{namespace}/"));
        format!("{} {namespace}{}", self.kind, self.name)
    }

    pub(super) fn root(&self) -> Field<'_> {
        Field { document: self, value: &self.value, path: String::new() }
    }

    /// The findings so far, and one for each field that was not used.
    pub(super) fn take_findings(&self) -> Vec<Finding> {
        self.root().report_unused();
        self.findings.take()
    }
}

/// A place in a document. It need not exist; a field that is null does not.
#[derive(Clone, Debug)]
pub(super) struct Field<'a> {
    document: &'a Document,
    value: &'a Value,
    path: String,
}

impl<'a> Field<'a> {
    /// The value, without using it.
    pub(super) fn peek(&self) -> &'a Value {
        self.value
    }

    /// The whole resource that has the field, without using it.
    pub(super) fn peek_resource(&self) -> &'a Value {
        &self.document.value
    }

    pub(super) fn exists(&self) -> bool {
        !self.value.is_null()
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        std::ptr::eq(self.document, other.document) && self.path == other.path
    }

    /// Kind and name of the document.
    pub(super) fn object(&self) -> String {
        self.document.object()
    }

    fn mark(&self, new: Use) {
        if self.exists() {
            let mut uses = self.document.uses.borrow_mut();
            let present = uses.entry(self.path.clone()).or_insert(new);
            *present = new.max(*present);
        }
    }

    fn use_(&self) -> Option<Use> {
        self.document.uses.borrow().get(&self.path).copied()
    }

    fn child(&self, name: &str) -> Self {
        let path = if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            format!("{}[{name:?}]", self.path)
        } else if self.path.is_empty() {
            name.to_owned()
        } else {
            format!("{}.{name}", self.path)
        };
        Self { document: self.document, value: &self.value[name], path }
    }

    fn children(&self) -> Vec<Self> {
        let item = |(index, value)| Self { document: self.document, value, path: format!("{}[{index}]", self.path) };
        match self.value {
            Value::Object(fields) => fields.keys().map(|name| self.child(name)).collect(),
            Value::Array(items) => items.iter().enumerate().map(item).collect(),
            _ => Vec::new(),
        }
    }

    /// The field with this name.
    pub(super) fn get(&self, name: &str) -> Self {
        if self.value.is_object() {
            self.mark(Use::Entered);
        }
        let child = self.child(name);
        child.mark(Use::Asked);
        child
    }

    /// The field at a path with dots.
    pub(super) fn at(&self, path: &str) -> Self {
        path.split('.').fold(self.clone(), |field, name| field.get(name))
    }

    /// The fields of an object whose names the user chooses.
    pub(super) fn entries(&self) -> Vec<(&'a str, Self)> {
        let Some(fields) = self.value.as_object() else { return Vec::new() };
        self.mark(Use::Entered);
        fields.keys().map(|name| (name.as_str(), self.get(name))).filter(|(_, field)| field.exists()).collect()
    }

    /// The items of a list.
    pub(super) fn items(&self) -> Vec<Self> {
        if !self.value.is_array() {
            return Vec::new();
        }
        self.mark(Use::Entered);
        self.children().into_iter().inspect(|item| item.mark(Use::Asked)).collect()
    }

    /// Uses the field without a finding: the result has the same meaning without it.
    pub(super) fn accept(&self) {
        self.mark(Use::Done);
    }

    /// Uses the field if it is a string.
    pub(super) fn text(&self) -> Option<&'a str> {
        self.value.as_str().inspect(|_| self.accept())
    }

    /// Uses the field if it is a boolean.
    pub(super) fn flag(&self) -> Option<bool> {
        self.value.as_bool().inspect(|_| self.accept())
    }

    /// Uses the field if it is an integer.
    pub(super) fn integer(&self) -> Option<i64> {
        self.value.as_i64().inspect(|_| self.accept())
    }

    /// The parts of the value that a field of one of Odradek's kinds accepts; null if there are none.
    pub(super) fn copy_as(&self, kind: Kind, path: &str) -> Value {
        self.copy(schema::of_field(kind, path))
    }

    /// The parts of the value that the schema accepts; null if there are none.
    pub(super) fn copy(&self, schema: &Value) -> Value {
        let copy = match (schema["type"].as_str(), self.value) {
            (Some("object"), Value::Object(fields)) => {
                self.mark(Use::Entered);
                let field = |name: &String| {
                    let schema = schema["properties"].get(name).or_else(|| schema.get("additionalProperties"))?;
                    Some((name.clone(), self.get(name).copy(schema))).filter(|(_, value)| !value.is_null())
                };
                Value::Object(fields.keys().filter_map(field).collect::<Map<_, _>>())
            }
            (Some("array"), Value::Array(_)) => {
                let items = self.items().into_iter().map(|item| item.copy(&schema["items"]));
                let mut items: Vec<Value> = items.filter(|item| !item.is_null()).collect();
                if schema["x-kubernetes-list-type"] == "set" {
                    let mut seen = BTreeSet::new();
                    items.retain(|item| seen.insert(item.to_string()));
                }
                Value::Array(items)
            }
            (Some("string") | None, Value::String(_))
            | (Some("integer" | "number") | None, Value::Number(_))
            | (Some("boolean"), Value::Bool(_)) => {
                self.accept();
                self.value.clone()
            }
            // The schema's error would have the value, which may be a password in the place of a reference.
            _ => return Value::Null,
        };
        let mut errors = Vec::new();
        schema::check(&copy, schema, "", &mut errors);
        let Some(error) = errors.first() else { return copy };
        self.report_unused();
        self.refuse(&format!("not valid here ({}); correct it", error.trim_start_matches([':', '.', ' '])));
        Value::Null
    }

    /// Adds a finding, also if the field does not exist. Does not use the field.
    pub(super) fn remark(&self, severity: Severity, message: &str) {
        let (object, path, message) = (self.object(), self.path.clone(), message.to_owned());
        self.document.findings.borrow_mut().push(Finding { severity, object, path, message });
    }

    /// If the field exists, uses it and adds a finding, which stands for all that is within the field.
    pub(super) fn report(&self, severity: Severity, message: &str) {
        if self.exists() {
            self.accept();
            self.remark(severity, message);
        }
    }

    pub(super) fn note(&self, message: &str) {
        self.report(Severity::Note, message);
    }

    pub(super) fn lose(&self, message: &str) {
        self.report(Severity::Lost, message);
    }

    /// Reports a loss, which concerns security if the path says so.
    pub(super) fn refuse(&self, message: &str) {
        self.report(if self.concerns_security() { Severity::Security } else { Severity::Lost }, message);
    }

    /// Reports the fields with these names, which are separated by spaces.
    pub(super) fn report_each(&self, names: &str, severity: Severity, message: &str) {
        for name in names.split_whitespace() {
            self.get(name).report(severity, message);
        }
    }

    pub(super) fn concerns_security(&self) -> bool {
        let path = self.path.to_ascii_lowercase();
        SECURITY_WORDS.split_whitespace().any(|word| path.contains(word))
    }

    /// This field if it is not used, or those within it that are not.
    pub(super) fn unused(&self) -> Vec<Self> {
        match self.use_() {
            _ if !self.exists() => Vec::new(),
            Some(Use::Done) => Vec::new(),
            Some(Use::Entered) => self.children().iter().flat_map(Self::unused).collect(),
            Some(Use::Asked) | None => vec![self.clone()],
        }
    }

    /// Reports the fields that are not used.
    pub(super) fn report_unused(&self) {
        for field in self.unused() {
            field.refuse(match field.use_() {
                None => {
                    "not converted, since it is unknown here; check its spelling, its place, and the type beside it"
                }
                Some(_) => "not converted, since the value has another type than expected; correct it",
            });
        }
    }

    /// Runs `convert`, and returns the result if it has used the whole field without a loss.
    pub(super) fn whole<T>(&self, convert: impl FnOnce(&Self) -> T) -> Option<T> {
        let before = self.document.findings.borrow().len();
        let result = convert(self);
        self.report_unused();
        let findings = self.document.findings.borrow();
        findings[before..].iter().all(|finding| finding.severity == Severity::Note).then_some(result)
    }
}
