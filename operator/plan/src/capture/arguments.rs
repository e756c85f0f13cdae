// SPDX-License-Identifier: Apache-2.0
//! Turns the fields of a Capture into the arguments of `odradek capture`. No argument contains a credential.

use odradek_crds::capture::{CaptureFormat, TableMaintenance, ValueFormat};
use odradek_crds::{Capture, names};
use serde::Serialize;
use serde_json::json;

/// The command line spells the values of enumerations in lower case.
fn word(value: impl Serialize) -> String {
    json!(value).as_str().unwrap_or_default().to_lowercase()
}

/// `of_files` are the options that name mounted files.
pub(super) fn arguments(capture: &Capture, of_files: Vec<String>) -> Vec<String> {
    let (spec, storage) = (&capture.spec, &capture.spec.storage);
    let catalog = spec.catalog.as_ref();
    let oauth = catalog.and_then(|catalog| catalog.oauth.as_ref());
    let format = |format| if format == CaptureFormat::JsonLines { "json-lines".to_owned() } else { word(format) };
    let options = [
        ("listen", Some(format!("[::]:{}", names::CAPTURE_PORT))),
        ("metrics-listen", Some(format!("[::]:{}", names::HTTP_PORT))),
        ("group", Some(capture.group_id())),
        ("format", spec.format.map(format)),
        ("mode", spec.mode.map(word)),
        ("max-keys", spec.max_keys.map(|keys| keys.to_string())),
        ("interval", spec.interval.clone()),
        ("on-bad-record", spec.on_bad_record.map(word)),
        ("retention", spec.retention.clone()),
        ("storage", Some(storage.url.clone())),
        ("endpoint", storage.endpoint.clone()),
        ("region", storage.region.clone()),
        ("addressing-style", storage.addressing_style.map(word)),
        ("checksum", storage.checksum.map(word)),
        ("kms-key-id", storage.kms_key_id.clone()),
        ("proxy", storage.proxy.clone()),
        ("catalog", catalog.map(|catalog| catalog.url.clone())),
        ("namespace", catalog.map(|catalog| catalog.namespace.clone())),
        ("warehouse", catalog.and_then(|catalog| catalog.warehouse.clone())),
        ("catalog-client-id", oauth.map(|oauth| oauth.client_id.clone())),
        ("catalog-token-url", oauth.and_then(|oauth| oauth.token_url.clone())),
        ("catalog-scope", oauth.and_then(|oauth| oauth.scope.clone())),
    ];
    let mut all = vec!["capture".to_owned(), "--keep-running".to_owned()];
    all.extend(options.into_iter().filter_map(|(option, value)| Some(format!("--{option}={}", value?))));
    all.extend((spec.maintenance == Some(TableMaintenance::External)).then(|| "--external-maintenance".to_owned()));
    all.extend(spec.restart.iter().map(|entry| format!("--restart={}={}", entry.topic_id, word(entry.from))));
    // An entry may outlast its topic in the spec, and the program does not start with such an option.
    let resumes = spec.resume.iter().filter(|entry| spec.topics.iter().any(|topic| topic.name == entry.topic));
    all.extend(resumes.map(|of| format!("--resume={}:{}:{}={}", of.topic, of.partition, of.from, of.to)));
    all.extend(of_files);
    // The name of a topic may begin with a dash.
    all.push("--".to_owned());
    all.extend(spec.topics.iter().map(|topic| match topic.value.unwrap_or_default() {
        ValueFormat::Registry => topic.name.clone(),
        other => format!("{}:{}", topic.name, word(other)),
    }));
    // The kubelet replaces `$(NAME)` by a variable, and `$$` by `$`.
    all.iter().map(|argument| argument.replace('$', "$$")).collect()
}
