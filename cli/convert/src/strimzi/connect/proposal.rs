// SPDX-License-Identifier: Apache-2.0
//! Proposes a Mirror in place of the Connectors of a MirrorMaker that does not rename topics. It reads the settings of the converted
//! Connectors, in which Strimzi's fields and the former names of settings are already resolved.

use odradek_model::{MirrorSource, NamePatterns};
use serde_json::Value;

use super::differences::IDENTITY_POLICY;
use crate::Severity;
use crate::mirror::{self, MIRROR_MAKER_TOPICS, Proposal};
use crate::strimzi::context::Context;
use crate::strimzi::field::Field;

/// The defaults of `topics.exclude` and `groups.exclude` in Kafka 4, without the topics that no proposal copies anyway.
const EXCLUDED_TOPICS: &str = r".*\.replica";
const EXCLUDED_GROUPS: &str = "console-consumer-.*, connect-.*, __.*";
/// Settings with which the connectors run code that a mirror does not have.
const PLUGIN_SETTINGS: [&str; 3] = ["transforms", "topic.filter.class", "group.filter.class"];

/// One entry of `spec.mirrors`, after its conversion.
pub(super) struct Connectors<'a> {
    /// The name for the Mirror.
    pub(super) name: &'a str,
    /// `spec.clusterRef` of the Connect.
    pub(super) cluster_ref: &'a Value,
    /// The settings of the source connector; null if there is none.
    pub(super) records: &'a Value,
    /// The same for the checkpoint connector.
    pub(super) groups: &'a Value,
}

/// Returns the Mirror, and reports on `given` how to use it or why there is none.
pub(super) fn propose(context: &Context<'_>, given: &Field<'_>, connectors: &Connectors<'_>) -> Option<Value> {
    if connectors.records["replication.policy.class"].as_str().map(str::trim) != Some(IDENTITY_POLICY) {
        return None;
    }
    let proposed = proposal(context, connectors).and_then(|proposal| Ok((proposal.resource()?, proposal)));
    let message = match &proposed {
        Ok((_, proposal)) => format!(
            "--output mirrors prints the Mirror {}, which can replace these Connectors; it keeps the source's offsets and \
             makes the topics read-only, so leave the Connectors stopped if you apply it{}",
            proposal.name,
            proposal.secret_step()
        ),
        Err(reason) => format!("no Mirror is proposed in place of the Connectors, since {reason}"),
    };
    given.remark(Severity::Note, &message);
    proposed.ok().map(|(resource, _)| resource)
}

fn proposal<'a>(context: &'a Context<'_>, connectors: &Connectors<'a>) -> Result<Proposal<'a>, String> {
    let Connectors { name, cluster_ref, records, groups } = *connectors;
    if !cluster_ref["namespace"].is_null() {
        return Err("a Mirror must be in the namespace of its Cluster; convert with --namespace".to_owned());
    }
    if let Some(setting) = PLUGIN_SETTINGS.iter().find(|key| !records[key].is_null() || !groups[key].is_null()) {
        return Err(format!("a mirror has nothing like the setting {setting}"));
    }
    let mut topics = names(records, "topics", EXCLUDED_TOPICS)?;
    topics.exclude.retain(|pattern| !MIRROR_MAKER_TOPICS.contains(&pattern.as_str()));
    topics.exclude.extend(MIRROR_MAKER_TOPICS.map(str::to_owned));
    let groups = if groups.is_null() { NamePatterns::default() } else { names(groups, "groups", EXCLUDED_GROUPS)? };
    let source = source(records)?;
    Ok(Proposal { name, namespace: context.namespace, cluster: &context.cluster, source, topics, groups })
}

fn source(config: &Value) -> Result<MirrorSource, String> {
    let setting = |name: &str| config[format!("source.cluster.{name}")].as_str();
    let protocol = setting("security.protocol").unwrap_or_default();
    // A login that could not be converted has no mechanism.
    let mechanism = protocol.starts_with("SASL_").then(|| setting("sasl.mechanism").unwrap_or_default());
    let has_certificate = setting("ssl.keystore.key").or(setting("ssl.keystore.location")).is_some();
    Ok(MirrorSource {
        bootstrap: setting("bootstrap.servers").unwrap_or_default().split(',').map(|one| one.trim().into()).collect(),
        tls: protocol.ends_with("SSL"),
        authentication: mirror::authentication(mechanism, has_certificate)?,
    })
}

/// The names that the settings `KEY` and `KEY.exclude` select.
fn names(config: &Value, key: &str, default_exclude: &str) -> Result<NamePatterns, String> {
    let read = |key: &str, default| {
        let expressions = if config[key].is_null() { Some(default) } else { config[key].as_str() };
        expressions.and_then(patterns).ok_or_else(|| {
            format!(
                "the regular expression in {key} has no exact equivalent with the wildcard *; only names, \\. for a dot, \
                 .* and alternatives without parentheses have one"
            )
        })
    };
    Ok(NamePatterns { include: read(key, ".*")?, exclude: read(&format!("{key}.exclude"), default_exclude)? })
}

/// The patterns that match exactly the same names as a list of regular expressions, each of which has to match a whole name.
fn patterns(expressions: &str) -> Option<Vec<String>> {
    // Kafka removes the spaces around commas, but not those around bars.
    let alternatives = expressions.split(',').flat_map(|expression| expression.trim().split('|'));
    alternatives.filter(|alternative| !alternative.is_empty()).map(pattern).collect()
}

fn pattern(expression: &str) -> Option<String> {
    let expression = expression.strip_prefix('^').unwrap_or(expression);
    let mut rest = expression.strip_suffix('$').unwrap_or(expression);
    let mut pattern = String::new();
    while let Some(first) = rest.chars().next() {
        let sequences = [(".*", '*'), (r"\.", '.'), ("[.]", '.'), (r"\-", '-')];
        let sequence = sequences.into_iter().find(|(text, _)| rest.starts_with(text));
        let literal = (first.is_ascii_alphanumeric() || "_-".contains(first)).then_some((1, first));
        let (length, character) = sequence.map(|(text, character)| (text.len(), character)).or(literal)?;
        pattern.push(character);
        rest = &rest[length..];
    }
    Some(pattern)
}

#[cfg(test)]
mod tests {
    use regex::Regex;

    use super::*;

    #[test]
    fn only_expressions_with_an_exact_equivalent_become_patterns() {
        assert_eq!(patterns(r"^orders$|shop\..*, a[.]b\-c,").unwrap(), ["orders", "shop.*", "a.b-c"]);
        for expression in
            ["shop.orders", "a*", ".+", ".*?", r"a\.*", "(a|b)c", "[a|b]", r"a\|b", "a | b", r"a\$", "${a:b}"]
        {
            assert_eq!(patterns(expression), None, "{expression}");
        }
    }

    #[test]
    fn a_pattern_matches_the_same_names_as_its_expression() {
        let words = |parts: &[&str]| -> Vec<String> {
            let longer = |words: Vec<String>, _| -> Vec<String> {
                words.iter().flat_map(|word| parts.iter().map(move |part| format!("{word}{part}"))).collect()
            };
            (0..3).fold(vec![String::new()], longer)
        };
        let mut names = words(&["", "a", "b", "."]);
        names.retain(|name| !name.is_empty());
        let mut compared = 0;
        for expression in words(&["a", ".", "*", ".*", r"\.", "|", "^", "$"]) {
            let Some(include) = patterns(&expression) else { continue };
            let regex = Regex::new(&format!("^(?:{expression})$")).unwrap();
            let selection = NamePatterns { include, exclude: Vec::new() };
            for name in &names {
                assert_eq!(selection.matches(name), regex.is_match(name), "{expression} {name}");
            }
            compared += 1;
        }
        assert!(compared > 100, "{compared}");
    }
}
