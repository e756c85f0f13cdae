// SPDX-License-Identifier: Apache-2.0
//! Our Avro against Confluent's classes and Avro's library for Java (`tests/clients/java/AvroOracle.java`).
//!
//! A request has two schemas. The response says that one is invalid, or has their texts, the incompatibilities in both
//! directions, and a random value of the new schema: its bytes, and what Java decodes from them.

mod pairs;

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use odradek_registry_formats::{Budget, Dependency, Direction, Format, Json, Schema};
use serde_json::{Value, json};

use self::pairs::{DEPENDENCY, Pair};
use super::program;

/// Each of them must occur, or the pairs test too little.
const OUTCOMES: [&str; 11] = [
    "invalid",
    "compatible",
    "normalized",
    "value",
    "FIXED_SIZE_MISMATCH",
    "MISSING_ENUM_SYMBOLS",
    "MISSING_UNION_BRANCH",
    "NAME_MISMATCH",
    "READER_FIELD_MISSING_DEFAULT_VALUE",
    "TYPE_MISMATCH",
    "matches multiple fields",
];

/// Returns the [`OUTCOMES`] of the pair.
fn check_pair(pair: &Pair, java: &Value) -> Result<Vec<&'static str>> {
    let budget = &mut Budget::default();
    let dependencies = [Dependency { name: "n.Shared", text: DEPENDENCY }];
    let parsed = [&pair.old, &pair.new].map(|text| Schema::parse(Format::Avro, text, &dependencies, budget));
    let (old, new) = match (parsed, java.get("invalid")) {
        ([Ok(old), Ok(new)], None) => (old, new),
        ([Err(_), _] | [_, Err(_)], Some(_)) => return Ok(vec!["invalid"]),
        (ours, refusal) => bail!("validity: {:?}, Java: {refusal:?}", ours.map(Result::err)),
    };
    check_text("canonical text", old.canonical_text(), &java["canonical"][0])?;
    check_text("canonical text", new.canonical_text(), &java["canonical"][1])?;
    check_text("resolved text", &new.formatted_text("resolved", budget)?, &java["resolved"])?;
    let mut outcomes = Vec::new();
    if pair.is_normalizable {
        check_text("normalised text", &new.normalized_text(budget)?, &java["normalized"])?;
        outcomes.push("normalized");
    }
    for (direction, key) in [(Direction::Backward, "backward"), (Direction::Forward, "forward")] {
        let ours = new.compare(&old, direction, budget)?;
        let mut theirs: Vec<String> = serde_json::from_value(java[key].clone())?;
        // The server adds these.
        theirs.retain(|message| !message.starts_with("{oldSchema"));
        // We cut long messages.
        let is_same = |(ours, theirs): (&String, &String)| {
            ours.strip_suffix("...").map_or(ours == theirs, |start| theirs.starts_with(start))
        };
        ensure!(
            ours.len() == theirs.len() && ours.iter().zip(&theirs).all(is_same),
            "{key}: {ours:#?}\nJava: {theirs:#?}"
        );
        outcomes.extend(
            ours.first().map_or(Some("compatible"), |first| OUTCOMES.into_iter().rfind(|code| first.contains(code))),
        );
    }
    if let (Some(bytes), Some(value)) = (java["bytes"].as_str(), java["value"].as_str()) {
        // Confluent's serialisers write no length if the whole schema is `bytes`. Here the length takes one byte.
        let is_raw = [r#""bytes""#, r#"{"type":"bytes""#].iter().any(|start| new.canonical_text().starts_with(start));
        let bytes: Vec<u8> = bytes.chars().skip(is_raw.into()).map(|character| character as u8).collect();
        let ours = new.decode(&bytes, budget)?;
        ensure!(leaves_match(&ours, &Json::parse(value, budget)?, equals_java), "value: {ours}\nJava: {value}");
        let again = new.decode(&new.encode(&ours, None, budget)?, budget)?;
        ensure!(leaves_match(&ours, &again, equals_by_value), "encoded: {ours}\ndecoded: {again}");
        outcomes.push("value");
    }
    Ok(outcomes)
}

fn check_text(what: &str, ours: &str, java: &Value) -> Result<()> {
    let java = java.as_str().context("Java has no text")?;
    ensure!(ours == java, "{what}:\nours: {ours}\nJava: {java}");
    Ok(())
}

fn leaves_match(left: &Json, right: &Json, is_equal: fn(&Json, &Json) -> bool) -> bool {
    match (left, right) {
        (Json::Array(items), Json::Array(others)) => {
            items.len() == others.len()
                && items.iter().zip(others).all(|(item, other)| leaves_match(item, other, is_equal))
        }
        (Json::Object(members), Json::Object(others)) => {
            members.len() == others.len()
                && members
                    .iter()
                    .all(|(key, value)| right.get(key).is_some_and(|other| leaves_match(value, other, is_equal)))
        }
        _ => is_equal(left, right),
    }
}

fn equals_java(ours: &Json, java: &Json) -> bool {
    match (ours, java.as_str().and_then(|text| text.split_once(':'))) {
        (Json::Number(ours), Some(("float", java))) => ours.parse().map(f32::to_bits) == java.parse().map(f32::to_bits),
        (Json::Number(ours), Some(("double", java))) => {
            ours.parse().map(f64::to_bits) == java.parse().map(f64::to_bits)
        }
        _ => ours == java,
    }
}

/// The encoder may choose another branch of a union for a number, which changes its spelling.
fn equals_by_value(before: &Json, after: &Json) -> bool {
    let are_integers = before.as_i64().is_some() && after.as_i64().is_some();
    before == after || (!are_integers && before.as_f64().is_some() && before.as_f64() == after.as_f64())
}

#[expect(clippy::print_stdout, reason = "the counts show what the pairs cover")]
fn compare_with_java(count: u64) -> Result<()> {
    let pairs: Vec<Pair> = (0..count).map(pairs::generate).collect();
    let request = |pair: &Pair| json!({"old": pair.old, "new": pair.new, "dependency": DEPENDENCY, "normalize": pair.is_normalizable});
    let requests: Vec<Value> = pairs.iter().map(request).collect();
    let classes = tempfile::tempdir()?;
    let responses = program::ask("AvroOracle", program::java("AvroOracle", classes.path())?, &requests)?;
    let (mut counts, mut failures) = (BTreeMap::new(), Vec::new());
    for (seed, (pair, java)) in pairs.iter().zip(&responses).enumerate() {
        match check_pair(pair, java) {
            Ok(outcomes) => outcomes.into_iter().for_each(|outcome| *counts.entry(outcome).or_insert(0) += 1),
            Err(error) => failures.push(format!("seed {seed}: {error}\nold: {}\nnew: {}", pair.old, pair.new)),
        }
    }
    failures.sort_by_key(String::len);
    let shortest = failures[..failures.len().min(5)].join("\n\n");
    ensure!(failures.is_empty(), "{} of {count} pairs differ. The shortest:\n{shortest}", failures.len());
    println!("{count} pairs equal Java's: {counts:?}");
    ensure!(counts.len() == OUTCOMES.len() && counts["invalid"] < count / 11, "the pairs test too little");
    Ok(())
}

#[test]
#[ignore = "needs Java: make test-all"]
fn texts_verdicts_and_values_equal_those_of_java() -> Result<()> {
    compare_with_java(1_100)
}

#[test]
#[ignore = "20,000 valid pairs: make check-registry"]
fn many_texts_verdicts_and_values_equal_those_of_java() -> Result<()> {
    compare_with_java(22_000)
}
