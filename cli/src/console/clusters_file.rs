// SPDX-License-Identifier: Apache-2.0
//! Reads the file of `odradek console --clusters`: a YAML mapping from the name of each cluster to its options.
//!
//! The keys of a cluster are the command's own options without their dashes, and the same parser reads them. So each
//! option has one meaning, and a new option needs no change here.
use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result};
use clap::{CommandFactory as _, FromArgMatches as _, Id, Parser};
use serde_json::Value;

use super::ClusterArguments;
use crate::output::UsageError;

/// The options of one cluster.
#[derive(Debug, Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
pub(super) struct Entry {
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
    #[arg(long)]
    pub(super) login: bool,
    #[arg(long, conflicts_with = "login")]
    pub(super) allow_anonymous: bool,
}

/// The options that belong into the file, and not beside `--clusters`.
pub(super) fn option_ids() -> Vec<Id> {
    Entry::command().get_arguments().map(|argument| argument.get_id().clone()).collect()
}

/// The names and options of the clusters, ordered by name.
pub(super) fn read(path: &Path) -> Result<Vec<(String, Entry)>> {
    let text = std::fs::read_to_string(path).with_context(|| format!("--clusters {}", path.display()))?;
    Ok(parse(&text).map_err(|problem| UsageError(format!("--clusters {}: {problem}", path.display())))?)
}

fn parse(text: &str) -> Result<Vec<(String, Entry)>, String> {
    let clusters: BTreeMap<String, Value> =
        serde_yaml::from_str(text).map_err(|error| error.without_snippet().to_string())?;
    odradek_console::check_cluster_names(&clusters.keys().cloned().collect::<Vec<_>>())?;
    let entries = clusters.into_iter().map(|(name, options)| match entry(&options) {
        Ok(entry) => Ok((name, entry)),
        Err(problem) => Err(format!("cluster {name}: {problem}")),
    });
    entries.collect()
}

fn entry(options: &Value) -> Result<Entry, String> {
    let options = options.as_object().ok_or("expected options, such as `command-config: client.properties`")?;
    // A variable would apply to all clusters, and could send the password of one cluster to the brokers of another.
    let command = Entry::command().mut_args(|argument| argument.env(None::<&str>));
    let known: Vec<&str> = command.get_arguments().filter_map(|argument| argument.get_long()).collect();
    let mut words = Vec::new();
    for (key, value) in options {
        if !known.contains(&key.as_str()) {
            return Err(format!("{key:?} is not an option of a cluster; use one of {}", known.join(", ")));
        }
        for value in value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice) {
            match (value, scalar(value)) {
                (Value::Bool(is_set), _) => words.extend(is_set.then(|| format!("--{key}"))),
                (_, Some(text)) => words.push(format!("--{key}={text}")),
                (_, None) => return Err(format!("{key} must be text, true, false or a list of texts")),
            }
        }
    }
    let parsed = command.try_get_matches_from(words).and_then(|matches| Entry::from_arg_matches(&matches));
    let entry = parsed.map_err(|error| {
        // Only the first paragraph is about the option. The rest explains the command line.
        let text = error.to_string();
        let reason = text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default();
        reason.split_whitespace().collect::<Vec<_>>().join(" ")
    })?;
    if !entry.cluster.connection.names_cluster() {
        return Err("name its brokers with bootstrap-server, command-config or profile".to_owned());
    }
    Ok(entry)
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cluster_has_only_its_own_options() {
        let text = "
            staging: {bootstrap-server: 'a:1,b:2', allow-changes: true, allow-anonymous: true}
            production: {command-config: p.properties, allow-changes: false, mask: ['a:value.x', 'b:key'], login: true}";
        let summary = |(name, entry): &(String, Entry)| {
            let Entry { cluster, login, allow_anonymous } = entry;
            let (words, masks) = (cluster.connection.arguments().join(" "), cluster.mask.len());
            format!("{name} {words} {masks} {} {login} {allow_anonymous}", cluster.allow_changes)
        };
        assert_eq!(
            parse(text).unwrap().iter().map(summary).collect::<Vec<_>>(),
            [
                "production --command-config p.properties 2 false true false",
                "staging --bootstrap-server a:1,b:2 0 true false true"
            ]
        );
    }

    #[test]
    fn an_error_names_the_cluster_and_the_option() {
        for (text, expected) in [
            ("{}", "1 to 16 clusters"),
            ("[a]", "line 1"),
            ("a/b: {bootstrap-server: h}", "\"a/b\" cannot be the name"),
            ("{a: {bootstrap-server: h}, a: {bootstrap-server: i}}", "duplicate"),
            ("a: h:1", "cluster a: expected options"),
            ("a: {allow-changes: true}", "cluster a: name its brokers"),
            ("a: {bootstrap-server: h, no-record: true}", "cluster a: \"no-record\" is not an option"),
            ("a: {bootstrap-server: h, listen: '[::]:1'}", "cluster a: \"listen\" is not an option"),
            ("a: {bootstrap-server: h, mask: }", "cluster a: mask must be text"),
            ("a: {bootstrap-server: h, no-records: maybe}", "--no-records"),
            ("a: {bootstrap-server: 'h:x'}", "is not a port"),
            ("a: {bootstrap-server: h, oidc-issuer: 'https://id.test'}", "--oidc-client-id"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains('\n'), "{text}: {error}");
        }
    }
}
