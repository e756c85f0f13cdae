// SPDX-License-Identifier: Apache-2.0
//! Reads the next steps out of the messages of conditions and events, as a person would. Fields, annotations and values come from
//! the text. So a message that names the wrong ones makes the test take a step that does not help.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::resources::{describe, is_true, items, text};

/// Something that a message tells the user to do.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    /// Applies this merge patch to the resource.
    Patch(Value),
    /// Gives these fields of the spec the values that the user has meant. Each path is a list of keys.
    Correct {
        paths: Vec<Vec<String>>,
        with_credentials: bool,
    },
    /// The same for one field of the Cluster to which the resource refers.
    CorrectCluster(String),
    RaiseLimit(String),
    /// Adds these cluster ids to `spec.backup.ignore`.
    Ignore(Vec<String>),
    CreateSecret(String),
    CreateServiceAccount,
    EndPause,
    Delete,
    /// Deletes the Cluster and its claims, and creates it again with this merge patch.
    CreateAgain(Value),
}

/// Makes a step from the parts that a phrase has matched, and from the whole message.
type Reader = fn(&[&str], &str) -> Step;

/// The phrases that the test understands. `{}` stands for one word, and `{..}` for any text.
const PHRASES: [(&str, Reader); 33] = [
    ("set spec.{} to {}", |parts, _| set(parts[0], json!(parts[1]))),
    ("spec.{}: {..}; use a name such as {}", |parts, _| set(parts[0], json!(parts[2]))),
    ("spec.{}: {..} records in {}; set the field to that URL", |parts, _| set(parts[0], json!(parts[2]))),
    ("spec.{}: {..}; name another listener", |parts, _| set(parts[0], json!("mtls"))),
    ("spec.{} has no effect{..}; remove the field", |parts, _| set(parts[0], Value::Null)),
    ("spec.{} {..} left over from an earlier restore, remove it", |parts, _| set(parts[0], Value::Null)),
    ("spec.{} can be removed now", |parts, _| set(parts[0], Value::Null)),
    ("lacks: {..}; add them to spec.config", |parts, _| {
        let settings = parts[0].split(", ").filter_map(|setting| setting.split_once('='));
        set("config", settings.collect())
    }),
    ("changing {..} could delete its records; keep the current settings", |parts, _| {
        let changes = parts[0].split(" and ").filter_map(|change| match_start("{} from {..} to ", change));
        set("config", changes.map(|of| (of[0], Some(of[1]).filter(|value| *value != "the default"))).collect())
    }),
    ("annotate the Cluster with {}={}", |parts, _| annotate(parts)),
    ("with the annotation {}={}", |parts, _| annotate(parts)),
    // The other annotation of this message is for a copy of the cluster, which no history has.
    ("as a last resort, add the annotation `{}: {}`", |parts, _| annotate(parts)),
    ("correct spec.{}", |parts, _| correct(parts, "")),
    ("spec.{} was removed{..} add the field again", |parts, _| correct(&parts[..1], "")),
    ("check spec.{}, ", correct),
    ("check spec.{} and spec.{}, ", correct),
    ("spec.config[\"{}\"]: {..}; correct or remove", |parts, _| Step::Correct {
        paths: vec![vec!["config".to_owned(), parts[0].to_owned()]],
        with_credentials: false,
    }),
    ("add it to spec.{} of the Cluster", |parts, _| Step::CorrectCluster(parts[0].to_owned())),
    ("set spec.{} of the Cluster", |parts, _| Step::CorrectCluster(parts[0].to_owned())),
    ("the Cluster has no {..}; add one to its spec.{}", |parts, _| Step::CorrectCluster(parts[1].to_owned())),
    ("topicId: \"{}\", from: {}} to spec.restart", |parts, _| {
        set("restart", json!([{"topicId": parts[0], "from": parts[1]}]))
    }),
    ("raise limits.{}", |parts, _| Step::RaiseLimit(parts[0].to_owned())),
    ("add {} to spec.backup.ignore", |parts, _| Step::Ignore(vec![parts[0].to_owned()])),
    // The alternative restores a snapshot without a recovery point, which may be older than the checks expect.
    ("cluster {} had the name {..} add that id to spec.backup.ignore", |parts, _| {
        Step::Ignore(vec![parts[0].to_owned()])
    }),
    ("the others: {..}; add the ids of those that you do not want to spec.backup.ignore", |parts, _| {
        let mut backups: Vec<_> = parts[0].split(", ").filter_map(|backup| backup.split_once(' ')).collect();
        backups.sort_by_key(|(_, last_snapshot)| *last_snapshot);
        Step::Ignore(backups.iter().rev().skip(1).map(|(id, _)| (*id).to_owned()).collect())
    }),
    ("Secret {} does not exist; create it", |parts, _| Step::CreateSecret(parts[0].to_owned())),
    ("ServiceAccount {} does not exist{..}; create it", |_, _| Step::CreateServiceAccount),
    ("spec.{}: {..}; remove the rules with type: deny", |parts, _| set(parts[0], Value::Null)),
    ("end the pause", |_, _| Step::EndPause),
    ("delete one of the two", |_, _| Step::Delete),
    ("delete this Cluster {..} create it again, with spec.{}: {}", |parts, _| {
        Step::CreateAgain(spec_patch(parts[1].split('.'), json!(parts[2])))
    }),
    ("delete this Cluster {..} create it again", |_, _| Step::CreateAgain(json!({}))),
    ("restore the backup into a new Cluster", |_, _| Step::CreateAgain(json!({}))),
];

/// The steps that can destroy records, a backup or a CA.
const DESTRUCTIVE: [&str; 6] = [
    "adopt-bucket",
    "release-volume",
    "confirm-deletion",
    "delete the Secret",
    "delete another topic",
    "delete another group",
];
const LAST_RESORT: &str = "as a last resort";

/// A merge patch that sets one field of the spec.
pub(super) fn spec_patch<'a>(path: impl DoubleEndedIterator<Item = &'a str>, value: Value) -> Value {
    json!({"spec": path.rfold(value, |inner, key| json!({key: inner}))})
}

fn set(field: &str, value: Value) -> Step {
    Step::Patch(spec_patch(field.split('.'), value))
}

fn annotate(parts: &[&str]) -> Step {
    Step::Patch(json!({"metadata": {"annotations": {parts[0]: parts[1].trim_matches('"')}}}))
}

fn correct(fields: &[&str], message: &str) -> Step {
    let paths = fields.iter().map(|field| field.split('.').map(str::to_owned).collect()).collect();
    Step::Correct { paths, with_credentials: message.contains("credentials") }
}

/// Matches a phrase at the beginning of a text. Returns the variable parts.
fn match_start<'a>(phrase: &str, text: &'a str) -> Option<Vec<&'a str>> {
    let Some((literal, rest)) = phrase.split_once('{') else {
        return text.starts_with(phrase).then(Vec::new);
    };
    let (text, (kind, rest)) = (text.strip_prefix(literal)?, rest.split_once('}')?);
    let word_end = text.find([' ', ';', ',']).unwrap_or(text.len());
    let mut ends = match kind {
        ".." => 0..=text.len(),
        _ if rest.is_empty() => word_end..=word_end,
        _ => 1..=word_end,
    };
    ends.find_map(|end| {
        let mut parts = match_start(rest, text.get(end..)?)?;
        parts.insert(0, &text[..end]);
        Some(parts)
    })
}

/// The first step of a message that the test can take. So it takes a last resort only if it can take no other step.
pub(super) fn first_step(message: &str) -> Option<Step> {
    let step_at =
        |rest: &str| PHRASES.iter().find_map(|(phrase, read)| Some(read(&match_start(phrase, rest)?, message)));
    message.char_indices().find_map(|(start, _)| step_at(&message[start..]))
}

/// The steps that the conditions of a resource offer, each with the reason of its condition.
pub(super) fn offers(resource: &Value) -> Vec<(&str, Step)> {
    // During a pause, `Ready` may keep a message that the operator no longer checks.
    let is_frozen = is_true(resource, "Paused") && resource["kind"] != "Cluster";
    let conditions = items(&resource["status"]["conditions"]);
    let all = conditions.filter_map(|of| Some((text(&of["reason"]), first_step(text(&of["message"]))?)));
    all.filter(|(_, step)| !is_frozen || *step == Step::EndPause).collect()
}

/// Checks that a stalled resource names a next step, and that each destructive step is a last resort that names its loss.
pub(super) fn check(resource: &Value) -> Result<()> {
    for condition in items(&resource["status"]["conditions"]) {
        let message = text(&condition["message"]);
        let (safe, last) = message.split_once(LAST_RESORT).unwrap_or((message, ""));
        let early = DESTRUCTIVE.iter().find(|step| safe.contains(**step));
        ensure!(early.is_none(), "{early:?} gives data up, but is not offered as a last resort: {condition}");
        let names_loss = ["lose", "loss", "lost", "give"].iter().any(|word| last.contains(word));
        let is_destructive = DESTRUCTIVE.iter().any(|step| last.contains(step));
        ensure!(names_loss || !is_destructive, "the last resort does not name its loss: {condition}");
        let is_stalled = condition["type"] == "Stalled" && condition["status"] == "True";
        ensure!(!is_stalled || first_step(message).is_some(), "no known next step: {}", describe(resource));
    }
    Ok(())
}

#[test]
fn a_stall_needs_a_step_and_a_loss_comes_last_with_its_name() {
    let loss = "accept the loss with the annotation odradek.dev/confirm-deletion=1";
    for (message, is_accepted) in [
        ("the quota is exceeded".to_owned(), false),
        (format!("{loss}, or set spec.deletionPolicy to Retain"), false),
        ("as a last resort, annotate the Cluster with odradek.dev/release-volume=\"0\"".to_owned(), false),
        (format!("set spec.deletionPolicy to Retain; as a last resort, {loss}"), true),
    ] {
        let resource = json!({"status": {"conditions": [{"type": "Stalled", "status": "True", "message": message}]}});
        assert_eq!(check(&resource).is_ok(), is_accepted, "{message}");
        assert!(!is_accepted || first_step(&message) == Some(set("deletionPolicy", json!("Retain"))));
    }
}
