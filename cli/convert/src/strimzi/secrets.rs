// SPDX-License-Identifier: Apache-2.0
//! Writes the shell commands that copy entries of Secrets. The secret values never appear in a file, in the arguments
//! of a program, or in the output.
//!
//! A command replaces its target Secret if that already exists. Each copy therefore gets a name of its own, which
//! contains `-strimzi-`.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::{Map, json};

/// An entry of a Secret. No part has a character that a shell interprets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SecretEntry {
    /// `None` for that of `kubectl`.
    pub(super) namespace: Option<String>,
    pub(super) name: String,
    pub(super) key: String,
}

/// How much of a value is copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    All,
    FirstCertificate,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SecretSource {
    pub(super) entry: SecretEntry,
    pub(super) part: Part,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SecretCopy {
    pub(super) from: SecretSource,
    pub(super) to: SecretEntry,
}

/// The commands for each new Secret, for a shell that stops at the first error. `copies` has the source of each entry.
pub(super) fn commands(copies: &BTreeMap<SecretEntry, SecretSource>) -> Vec<String> {
    let mut secrets: BTreeMap<_, BTreeMap<&str, &SecretSource>> = BTreeMap::new();
    for (to, from) in copies {
        secrets.entry((to.namespace.as_deref(), to.name.as_str())).or_default().insert(&to.key, from);
    }
    secrets.iter().map(|((namespace, name), entries)| command(*namespace, name, entries)).collect()
}

fn command(namespace: Option<&str>, name: &str, entries: &BTreeMap<&str, &SecretSource>) -> String {
    let option = |namespace: Option<&str>| namespace.map_or_default(|namespace| format!(" -n {namespace}"));
    let (mut text, mut values) = (String::new(), String::new());
    for (number, SecretSource { entry: from, part }) in (1..).zip(entries.values()) {
        let _ = writeln!(
            text,
            "value{number}=$(kubectl get secret {}{} --allow-missing-template-keys=false -o 'jsonpath={{.data.{}}}')",
            from.name,
            option(from.namespace.as_deref()),
            from.key.replace('.', "\\.")
        );
        if *part == Part::FirstCertificate {
            let first = "base64 -d | sed '/END CERTIFICATE/q' | base64 | tr -d '\\n'";
            let _ = writeln!(text, "value{number}=$(printf %s \"$value{number}\" | {first})");
        }
        let _ = write!(values, " \"$value{number}\"");
    }
    // Sorted by key, like the values.
    let data: Map<_, _> = entries.keys().map(|key| ((*key).to_owned(), json!("%s"))).collect();
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": data});
    let _ = writeln!(text, "printf '{secret}'{values} |\n  kubectl apply --server-side{} -f -", option(namespace));
    text
}
