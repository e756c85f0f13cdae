// SPDX-License-Identifier: Apache-2.0
//! Finds Strimzi's resources in files with YAML or JSON.

use std::collections::BTreeMap;

use serde_json::Value;
use thiserror::Error;

use super::field::Document;
use super::namespaces;
use crate::{Conversion, Severity, names};

/// Maximum size of all files together. `kubectl get` prints up to 3 KiB for a topic, so 20,000 of them fit.
pub const MAX_BYTES: usize = 64 << 20;
/// Maximum number of values in a file, also after aliases are replaced: one for 16 bytes of [`MAX_BYTES`].
const MAX_NODES: usize = MAX_BYTES / 16;

const GROUP: &str = "kafka.strimzi.io";
const VERSIONS: [&str; 2] = ["v1", "v1beta2"];
const KINDS: [&str; 9] = [
    "Kafka",
    "KafkaNodePool",
    "KafkaTopic",
    "KafkaUser",
    "KafkaBridge",
    "KafkaConnect",
    "KafkaConnector",
    "KafkaMirrorMaker2",
    "KafkaRebalance",
];
/// Kinds for clients of a cluster that Strimzi has removed.
const CLIENT_KINDS: [&str; 2] = ["KafkaConnectS2I", "KafkaMirrorMaker"];

/// A file with any number of documents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// Its name in errors.
    pub name: String,
    /// YAML or JSON.
    pub text: String,
}

/// Why nothing is converted: the file or the object, and the next step.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{0}")]
pub struct InputError(pub(super) String);

/// Why one document is skipped.
struct Defect {
    source: String,
    problem: String,
    severity: Severity,
}

/// The resources of the converted kinds. Adds a finding for each other document.
pub(super) fn parse(files: &[File], conversion: &mut Conversion) -> Result<Vec<Document>, InputError> {
    let mut documents = Vec::new();
    let mut sources = Vec::new();
    let mut defects = Vec::new();
    for file in files {
        for (source, value) in values(file, &mut defects)? {
            if !is_converted(&source, &value, conversion) {
                continue;
            }
            if let Some(problem) = identity_problem(&value) {
                let severity = match value["kind"].as_str() {
                    // The results for the other documents depend on these.
                    Some("Kafka" | "KafkaNodePool") => return Err(InputError(format!("{source}: {problem}"))),
                    Some(
                        "KafkaTopic" | "KafkaBridge" | "KafkaConnect" | "KafkaConnector" | "KafkaMirrorMaker2"
                        | "KafkaRebalance",
                    ) => Severity::Lost,
                    _ => Severity::Security,
                };
                defects.push(Defect { source, problem, severity });
                continue;
            }
            documents.push(Document::new(&source, value));
            sources.push(source);
        }
    }
    namespaces::complete(&mut documents);
    let mut first_sources = BTreeMap::new();
    for (object, source) in documents.iter().map(Document::object).zip(&sources) {
        if let Some(first) = first_sources.insert(object.clone(), source) {
            return Err(InputError(format!("{source}: {object} is also in {first}; give only one of them")));
        }
    }
    for Defect { source, problem, severity } in defects {
        if documents.is_empty() {
            return Err(InputError(format!("{source}: {problem}")));
        }
        conversion.report(severity, &source, "", format!("skipped: {problem}"));
    }
    if documents.is_empty() {
        return Err(InputError(format!("the input has none of {} of {GROUP}; name files with them", KINDS.join(", "))));
    }
    Ok(documents)
}

/// The documents of a text. The error has line and column, since the parser's message may quote a password.
fn parse_yaml(text: &str, nodes: usize) -> Result<Vec<Value>, Option<(u64, u64)>> {
    let options = serde_yaml::options! {
        budget: serde_yaml::budget! { max_nodes: nodes, max_events: 2 * MAX_NODES, max_documents: MAX_NODES },
        // As kubectl reads them.
        legacy_octal_numbers: true,
    };
    serde_yaml::from_multiple_with_options(text, options)
        .map_err(|error| error.location().map(|place| (place.line(), place.column())))
}

/// Parses each document of a file with a defect alone. `None` stands for a document that is skipped.
fn parse_separately(file: &File, defects: &mut Vec<Defect>) -> Result<Vec<Option<Value>>, InputError> {
    let is_marker = |at: &usize| file.text[at + 3..].starts_with(char::is_whitespace);
    let ends = file.text.match_indices("\n---").map(|(at, _)| at + 1).filter(is_marker);
    let (mut parsed, mut start, mut lines) = (Vec::new(), 0, 0);
    for end in ends.chain([file.text.len()]) {
        let text = &file.text[start..end];
        // The documents share the limit of the file.
        match parse_yaml(text, MAX_NODES.saturating_mul(text.len()).div_ceil(file.text.len().max(1))) {
            Ok(values) => parsed.extend(values.into_iter().map(Some)),
            Err(place) => {
                let place = place.map(|(line, column)| format!(", line {}, column {column}", lines + line));
                let source = format!("{}{}", file.name, place.unwrap_or_default());
                let problem = "not valid YAML, too deeply nested, or with a duplicate key or too many values; correct \
                    the file, or render it if it is a template";
                let severity = severity_of_skipping(text).ok_or_else(|| InputError(format!("{source}: {problem}")))?;
                defects.push(Defect { source, problem: problem.to_owned(), severity });
                parsed.push(None);
            }
        }
        (start, lines) = (end, lines + text.lines().count() as u64);
    }
    Ok(parsed)
}

/// Judges a document that is not valid YAML by its words. `None` if it may have a converted kind other than
/// `KafkaRebalance`, without which the other resources are still usable.
fn severity_of_skipping(text: &str) -> Option<Severity> {
    let words = || text.split(|char: char| !char.is_alphanumeric() && char != '/').filter(|word| !word.is_empty());
    let pairs = words().zip(words().skip(1));
    let mut converted = pairs.filter(|(key, value)| *key == "kind" && KINDS.contains(value)).peekable();
    if converted.peek().is_some() {
        return converted.all(|(_, kind)| kind == "KafkaRebalance").then_some(Severity::Lost);
    }
    let kind = text.lines().find_map(|line| line.strip_prefix("kind:")?.split_whitespace().next());
    if kind
        .is_some_and(|kind| kind.trim_matches(['"', '\'']).chars().all(char::is_alphanumeric) && !kind.contains("List"))
    {
        return Some(Severity::Note);
    }
    (!text.contains(GROUP)).then_some(Severity::Lost)
}

/// The documents of a file and the items of its lists, each with its source.
fn values(file: &File, defects: &mut Vec<Defect>) -> Result<Vec<(String, Value)>, InputError> {
    let parsed = match parse_yaml(&file.text, MAX_NODES) {
        Ok(parsed) => parsed.into_iter().map(Some).collect(),
        Err(_) => parse_separately(file, defects)?,
    };
    let mut values = Vec::new();
    for (number, value) in (1..).zip(parsed) {
        let Some(mut value) = value else { continue };
        let source = format!("{}, document {number}", file.name);
        let is_list = value["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
        match value.get_mut("items").filter(|_| is_list).and_then(Value::as_array_mut).map(std::mem::take) {
            Some(items) => {
                values.extend((1..).zip(items).map(|(number, item)| (format!("{source}, item {number}"), item)));
            }
            None => values.push((source, value)),
        }
    }
    Ok(values)
}

fn group_and_version(value: &Value) -> (&str, &str) {
    value["apiVersion"].as_str().and_then(|text| text.split_once('/')).unwrap_or_default()
}

/// Whether the document is meant to have one of the converted kinds. Otherwise adds a finding.
fn is_converted(source: &str, value: &Value, conversion: &mut Conversion) -> bool {
    let ((group, _), kind) = (group_and_version(value), value["kind"].as_str());
    let (severity, message) = match kind.unwrap_or_default() {
        kind if KINDS.contains(&kind) && (group.is_empty() || group.contains("strimzi")) => return true,
        kind if KINDS.contains(&kind) => (Severity::Lost, "skipped, since its apiVersion is that of another operator"),
        _ if group != GROUP => (Severity::Note, "skipped, since it is none of Strimzi's resources for Kafka"),
        kind if CLIENT_KINDS.contains(&kind) => {
            (Severity::Note, "skipped; keep Strimzi for it, and give it the new bootstrap address")
        }
        _ => return true,
    };
    let name = value["metadata"]["name"].as_str();
    let object = kind.zip(name).map_or_else(|| source.to_owned(), |(kind, name)| format!("{kind} {name}"));
    conversion.report(severity, &object, "", message);
    false
}

/// What is wrong with kind, version, name or namespace.
fn identity_problem(value: &Value) -> Option<String> {
    let ((group, version), kind) = (group_and_version(value), value["kind"].as_str().unwrap_or_default());
    if !KINDS.contains(&kind) {
        return Some(format!("kind: {GROUP} has no {kind:?}; check its spelling"));
    }
    if group != GROUP || !VERSIONS.contains(&version) {
        let api_version = value["apiVersion"].as_str().unwrap_or_default();
        return Some(format!("apiVersion: {api_version:?} is not supported; use {GROUP}/v1 or v1beta2"));
    }
    // Both become parts of shell commands.
    let (name, namespace) = (value["metadata"]["name"].as_str(), &value["metadata"]["namespace"]);
    if !name.is_some_and(names::is_name) {
        return Some("metadata.name: missing or not valid; use lower-case letters, digits, - and .".to_owned());
    }
    let is_valid = namespace.is_null() || namespace.as_str().is_some_and(names::is_namespace);
    (!is_valid).then(|| "metadata.namespace: not valid; use lower-case letters, digits and -".to_owned())
}
