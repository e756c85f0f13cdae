// SPDX-License-Identifier: Apache-2.0
//! Rewrites the messages of `odradek capture` for the users of the resource, who set fields instead of options.

/// The fields for the options that a message can name.
const FIELDS: [(&str, &str); 17] = [
    ("--on-bad-record", "spec.onBadRecord"),
    ("--restart", "spec.restart"),
    ("--resume", "spec.resume"),
    ("--mode", "spec.mode"),
    ("--max-keys", "spec.maxKeys"),
    ("--format", "spec.format"),
    ("--interval", "spec.interval"),
    ("--retention", "spec.retention"),
    ("--external-maintenance", "spec.maintenance"),
    ("--storage", "spec.storage.url"),
    ("--credentials-dir", "spec.storage.credentialsSecret"),
    ("--catalog", "spec.catalog.url"),
    ("--namespace", "spec.catalog.namespace"),
    ("--catalog-token-file", "spec.catalog.token"),
    ("--catalog-client-secret-file", "spec.catalog.oauth.clientSecret"),
    ("--catalog-ca-file", "spec.catalog.caSecret"),
    ("--group", "spec.groupId"),
];

/// Turns `pass --option=value` into the edit of the spec that has the same effect, and `--option` into its field.
pub(super) fn with_fields(message: &str) -> String {
    let mut words: Vec<String> = Vec::new();
    for word in message.split(' ') {
        let bare = word.trim_end_matches([',', ';', ':', '.']);
        let (option, value) = bare.split_once('=').map_or((bare, None), |(option, value)| (option, Some(value)));
        let Some((_, field)) = FIELDS.iter().find(|(known, _)| *known == option) else {
            words.push(word.to_owned());
            continue;
        };
        let has_verb = words.pop_if(|last| last == "pass").is_some();
        let replacement = match value.and_then(|value| edit(option, field, value)) {
            Some(edit) => edit,
            None if has_verb => format!("set {field}"),
            None => (*field).to_owned(),
        };
        words.push(replacement + &word[bare.len()..]);
    }
    words.join(" ")
}

/// The entries are valid YAML. Names are in quotes, since they may look like numbers.
fn edit(option: &str, field: &str, value: &str) -> Option<String> {
    Some(match option {
        "--restart" => {
            let (id, from) = value.split_once('=')?;
            format!("add {{topicId: \"{id}\", from: {}}} to {field}", capitalized(from))
        }
        "--resume" => {
            let ((topic, rest), to) = value.split_once('=').and_then(|(at, to)| Some((at.split_once(':')?, to)))?;
            let (partition, from) = rest.split_once(':')?;
            format!("add {{topic: \"{topic}\", partition: {partition}, from: {from}, to: {to}}} to {field}")
        }
        "--on-bad-record" | "--mode" | "--format" => format!("set {field} to {}", capitalized(value)),
        _ => format!("set {field} to {value}"),
    })
}

/// Turns `json-lines` into `JsonLines`.
fn capitalized(value: &str) -> String {
    let letters = value.split('-').flat_map(str::char_indices);
    letters.map(|(index, letter)| if index == 0 { letter.to_ascii_uppercase() } else { letter }).collect()
}
