// SPDX-License-Identifier: Apache-2.0
//! Finds Strimzi's resources in files with YAML or JSON.

use std::collections::BTreeMap;

use serde_json::Value;
use thiserror::Error;

use super::field::Document;
use crate::{Conversion, Severity, names};

/// Maximum size of all files together. `kubectl get` prints up to 3 KiB for a topic, so 20,000 of them fit.
pub const MAX_BYTES: usize = 64 << 20;
/// Maximum number of values in a file, also after aliases are replaced: one for 16 bytes of [`MAX_BYTES`].
const MAX_NODES: usize = MAX_BYTES / 16;

const GROUP: &str = "kafka.strimzi.io";
const VERSIONS: [&str; 2] = ["v1", "v1beta2"];
const KINDS: [&str; 4] = ["Kafka", "KafkaNodePool", "KafkaTopic", "KafkaUser"];
/// Strimzi's kinds for programs that are clients of a cluster.
const CLIENT_KINDS: [&str; 5] =
    ["KafkaConnect", "KafkaConnector", "KafkaMirrorMaker", "KafkaMirrorMaker2", "KafkaBridge"];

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

/// The resources of the four kinds. Adds a finding for each other document.
pub(super) fn parse(files: &[File], conversion: &mut Conversion) -> Result<Vec<Document>, InputError> {
    let mut documents = Vec::new();
    let mut sources = BTreeMap::new();
    for file in files {
        for (source, value) in values(file)? {
            if !is_converted(&source, &value, conversion)? {
                continue;
            }
            let document = Document::new(&source, value);
            if let Some(first) = sources.insert(document.object(), source.clone()) {
                let object = document.object();
                return Err(InputError(format!("{source}: {object} is also in {first}; give only one of them")));
            }
            documents.push(document);
        }
    }
    if documents.is_empty() {
        return Err(InputError(format!("the input has none of {} of {GROUP}; name files with them", KINDS.join(", "))));
    }
    Ok(documents)
}

/// The documents of a file and the items of its lists, each with its source.
fn values(file: &File) -> Result<Vec<(String, Value)>, InputError> {
    let options = serde_yaml::options! {
        budget: serde_yaml::budget! { max_nodes: MAX_NODES, max_events: 2 * MAX_NODES, max_documents: MAX_NODES },
        // As kubectl reads them.
        legacy_octal_numbers: true,
    };
    let parsed: Vec<Value> = serde_yaml::from_multiple_with_options(&file.text, options).map_err(|error| {
        // The parser's message quotes the file, which may have passwords.
        let place = error.location().map(|place| format!(", line {}, column {}", place.line(), place.column()));
        InputError(format!(
            "{}{}: not valid YAML, too deeply nested, or with a duplicate key or too many values; correct the file, \
             or render it if it is a template",
            file.name,
            place.unwrap_or_default()
        ))
    })?;
    let mut values = Vec::new();
    for (number, mut value) in (1..).zip(parsed) {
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

/// Whether the document has one of the four kinds. Otherwise adds a finding.
fn is_converted(source: &str, value: &Value, conversion: &mut Conversion) -> Result<bool, InputError> {
    let (api_version, kind) = (value["apiVersion"].as_str().unwrap_or_default(), value["kind"].as_str());
    let (group, version) = api_version.split_once('/').unwrap_or_default();
    let (name, namespace) = (value["metadata"]["name"].as_str(), &value["metadata"]["namespace"]);
    let refuse = |problem: String| Err(InputError(format!("{source}: {problem}")));
    let skipped = match kind.unwrap_or_default() {
        kind if KINDS.contains(&kind) => None,
        _ if group != GROUP => Some("skipped, since it is none of Strimzi's resources for Kafka"),
        kind if CLIENT_KINDS.contains(&kind) => {
            Some("skipped; keep Strimzi for it, and give it the new bootstrap address")
        }
        "KafkaRebalance" => Some("skipped; the annotation odradek.dev/rebalance of the Cluster starts a rebalance"),
        kind => return refuse(format!("kind: {GROUP} has no {kind:?}; check its spelling")),
    };
    if let Some(message) = skipped {
        let object = kind.zip(name).map_or_else(|| source.to_owned(), |(kind, name)| format!("{kind} {name}"));
        conversion.report(Severity::Note, &object, "", message);
        return Ok(false);
    }
    if group != GROUP || !VERSIONS.contains(&version) {
        return refuse(format!("apiVersion: {api_version:?} is not supported; use {GROUP}/v1 or v1beta2"));
    }
    // Both become parts of shell commands.
    if !name.is_some_and(names::is_name) {
        return refuse("metadata.name: missing or not valid; use lower-case letters, digits, - and .".to_owned());
    }
    if !namespace.is_null() && !namespace.as_str().is_some_and(names::is_namespace) {
        return refuse("metadata.namespace: not valid; use lower-case letters, digits and -".to_owned());
    }
    Ok(true)
}
