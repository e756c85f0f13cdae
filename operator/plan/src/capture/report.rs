// SPDX-License-Identifier: Apache-2.0
//! Reads what the pod of a Capture reports: its status page, or the reason why it does not run.
//!
//! The pod belongs to a tenant, so its texts are bounded, and lose their control characters and the values of Secrets.
//! They also lose the parts that quote records.

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::jiff::Timestamp;
use kube_core::ResourceExt;
use odradek_crds::capture::{MAX_TABLES, TableState, TableStatus};
use odradek_crds::{Capture, names};
use odradek_model::TopicName;
use serde::Deserialize;

use super::advice::with_fields;
use super::build::{CONTAINER, INPUTS_ANNOTATION};
use crate::client_pod::diagnosis::{OPERATOR_IMAGE, cannot_start, last_failure, out_of_memory, unschedulable};
use crate::cluster::pod::{container, is_ready, truncated};
use crate::connector::redaction::Redactor;
use crate::failure::PhaseFailure;

/// Maximum size of the status page: 100 tables with 5 kB each, which is ten times the usual size.
pub const MAX_PAGE_BYTES: usize = 512 << 10;
/// Maximum size of a table's reason. With the other texts, the tables of a status take at most 300 kB.
const MAX_REASON_BYTES: usize = 896;
const MAX_LOCATION_BYTES: usize = 512;
const MAX_DETAIL_BYTES: usize = 256;
/// A pod that keeps running out of memory works in between. So its last kill counts for this long, which is twice the kubelet's
/// longest back-off.
const KILL_MEMORY_SECONDS: i64 = 600;
/// The program's own exit codes are lower.
const FIRST_SIGNAL_CODE: i32 = 128;

/// What follows this text in a message can quote a record. Reading a status does not need the permission to read its topics.
const BEFORE_QUOTE: &str = ". The error was: ";

/// The tables that the pod has reported, or why there is no report.
pub type Report = Result<Vec<TableStatus>, PhaseFailure>;

#[derive(Deserialize)]
struct Page {
    tables: Vec<ReportedTable>,
}

/// A table as `odradek_capture::TableStatus` describes it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ReportedTable {
    topic: String,
    state: TableState,
    reason: Option<String>,
    location: Option<String>,
    last_commit_ms: Option<i64>,
    lag: Option<i64>,
    bad_records: Option<i64>,
    last_bad_record: Option<String>,
    gaps: Option<i64>,
    missed_offsets: Option<i64>,
    last_gap: Option<String>,
    divergences: Option<i64>,
    last_divergence: Option<String>,
    maintenance_error: Option<String>,
}

/// The name and the IP address of the pod that runs the current template of the Deployment.
///
/// # Errors
/// Explains why there is no such pod, or why its container does not run.
pub fn running_pod(
    live: &Deployment,
    pods: &[Pod],
    redactor: &Redactor,
    now: &Time,
) -> Result<(String, String), PhaseFailure> {
    let inputs = |metadata: &ObjectMeta| metadata.annotations.as_ref()?.get(INPUTS_ANNOTATION).cloned();
    let wanted = live.spec.as_ref().and_then(|spec| inputs(spec.template.metadata.as_ref()?));
    let is_current = |pod: &&Pod| {
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        let has_ended = pod.metadata.deletion_timestamp.is_some() || matches!(phase, Some("Failed" | "Succeeded"));
        !has_ended && inputs(&pod.metadata) == wanted
    };
    let Some(pod) = pods.iter().filter(is_current).max_by_key(|pod| is_ready(pod)) else {
        return Err(refused(live).unwrap_or_else(|| starting("the pod", &format!("deployment {}", live.name_any()))));
    };
    let (name, found) = (pod.name_any(), container(pod, CONTAINER));
    let stall = |(reason, message)| PhaseFailure { reason, message, stalled: true };
    let failure = found.and_then(|found| {
        cannot_start(&name, found, OPERATOR_IMAGE)
            .or_else(|| Some(("CaptureFailed", crash(&name, found, redactor, now)?)))
    });
    if let Some(problem) = unschedulable(pod, CONTAINER).or(failure.map(stall)) {
        return Err(problem);
    }
    let address =
        pod.status.as_ref().and_then(|status| status.pod_ip.clone()).filter(|_| found.is_some_and(is_running));
    address
        .map(|address| (name.clone(), address))
        .ok_or_else(|| starting(&format!("pod {name}"), &format!("pod {name}")))
}

fn is_running(container: &ContainerStatus) -> bool {
    container.state.as_ref().is_some_and(|state| state.running.is_some())
}

fn starting(subject: &str, object: &str) -> PhaseFailure {
    let message = format!("{subject} is starting; if this persists, see kubectl describe {object}");
    PhaseFailure { reason: "Starting", message, stalled: false }
}

/// The failure if the API server rejects the pod, for example because of a quota or Pod Security.
fn refused(live: &Deployment) -> Option<PhaseFailure> {
    let status = live.status.as_ref().filter(|status| status.observed_generation == live.metadata.generation)?;
    let failure = status.conditions.iter().flatten().find(|of| of.type_ == "ReplicaFailure" && of.status == "True")?;
    let message = failure.message.as_deref().unwrap_or_default();
    // The name of the pod differs with each attempt.
    let cause = truncated(message.split_once(" is forbidden: ").map_or(message, |(_, cause)| cause));
    let message =
        format!("the pod was rejected: {cause}; correct spec.resources or spec.template.pod, or raise the quota");
    Some(PhaseFailure { reason: "PodRefused", message, stalled: true })
}

fn crash(pod: &str, container: &ContainerStatus, redactor: &Redactor, now: &Time) -> Option<String> {
    let ended = last_failure(container)?;
    if ended.reason.as_deref() == Some("OOMKilled") {
        let age = ended.finished_at.as_ref().map_or(0, |time| now.0.as_second() - time.0.as_second());
        let is_repeated = container.restart_count > 1 && age < KILL_MEMORY_SECONDS;
        return (is_repeated || !is_running(container)).then(|| out_of_memory(pod));
    }
    if is_running(container) {
        return None;
    }
    // After a signal or a restart of the node, the log has no cause, and its last line may be about a bad record.
    if ended.exit_code >= FIRST_SIGNAL_CODE {
        return Some(format!(
            "the capture was killed, with exit code {}; see kubectl describe pod {pod}",
            ended.exit_code
        ));
    }
    // The message is the end of the log. The error of a wrong argument is followed by the usage.
    let lines = || ended.message.as_deref().unwrap_or_default().trim().lines().rev();
    let error = lines().find_map(|line| line.strip_prefix("odradek: ").or(line.strip_prefix("error: ")));
    let cause =
        error.or(lines().next()).map_or_default(|line| format!(": {}", clean(line, redactor, MAX_REASON_BYTES)));
    Some(format!(
        "the capture has ended with exit code {}{cause}; check spec.storage, spec.catalog and their Secrets \
         (kubectl logs {pod} --previous)",
        ended.exit_code
    ))
}

/// Reads the status page of a pod. `page` is `None` if the pod has not responded with one.
///
/// # Errors
/// Fails if there is no page, or if it is not one that `odradek capture` writes.
pub fn parse(pod: &str, page: Option<&[u8]>, capture: &Capture, redactor: &Redactor) -> Report {
    let failure = |problem: &str| PhaseFailure {
        reason: "NoReport",
        message: format!("pod {pod} {problem}, so the state of its tables is unknown"),
        stalled: false,
    };
    let silence = || failure(&format!("does not respond to the operator on port {}", names::CAPTURE_PORT));
    let is_valid = |tables: &Vec<ReportedTable>| {
        (1..=MAX_TABLES).contains(&tables.len()) && tables.iter().all(|table| TopicName::new(&table.topic).is_ok())
    };
    // The parser's error would quote the page.
    let tables =
        serde_json::from_slice::<Page>(page.ok_or_else(silence)?).ok().map(|page| page.tables).filter(is_valid);
    let tables = tables.ok_or_else(|| failure("has responded in an unknown format"))?;
    Ok(tables.into_iter().map(|table| table.into_status(capture, redactor)).collect())
}

impl ReportedTable {
    fn into_status(self, capture: &Capture, redactor: &Redactor) -> TableStatus {
        let detail = |text: Option<String>| text.map(|text| clean(&text, redactor, MAX_DETAIL_BYTES));
        // Kubernetes writes whole seconds, and years with four digits.
        let seconds = self.last_commit_ms.filter(|time_ms| *time_ms >= 0).map(|time_ms| time_ms / 1000);
        let reason = self.reason.map(|reason| {
            let cleaned = clean(&reason, redactor, MAX_REASON_BYTES);
            let next = next_step(&reason, capture).filter(|_| !cleaned.contains(" spec."));
            cleaned + next.unwrap_or_default()
        });
        // The URL is no secret, even if the id of an access key is also the name of the bucket.
        let location = self.location.map(|url| shortened(url.replace(char::is_control, " "), MAX_LOCATION_BYTES));
        TableStatus {
            topic: self.topic,
            state: self.state,
            reason,
            location,
            last_commit: seconds.and_then(|seconds| Timestamp::from_second(seconds).ok()).map(Time),
            lag: self.lag,
            bad_records: self.bad_records,
            last_bad_record: detail(
                self.last_bad_record.map(|text| text.split(':').next().unwrap_or_default().to_owned()),
            ),
            gaps: self.gaps,
            missed_offsets: self.missed_offsets,
            last_gap: detail(self.last_gap),
            divergences: self.divergences,
            last_divergence: detail(self.last_divergence),
            maintenance_error: detail(self.maintenance_error),
        }
    }
}

/// The end of a reason that names no field by itself. The errors of a store and of a catalog contain its URL.
fn next_step(reason: &str, capture: &Capture) -> Option<&'static str> {
    let names = |url: &str| reason.contains(url.trim_end_matches('/'));
    if reason.ends_with("(error 40301 of the schema registry)") {
        Some("; add Read for the name of its subject to spec.acls, or also register it in a subject of this topic")
    } else if capture.spec.catalog.as_ref().is_some_and(|catalog| names(&catalog.url) || reason.contains("the catalog"))
    {
        Some("; check spec.catalog, and the credentials in its Secret")
    } else if names(&capture.spec.storage.url) {
        Some("; check spec.storage, and the credentials in its Secret")
    } else {
        None
    }
}

fn clean(text: &str, redactor: &Redactor, max_bytes: usize) -> String {
    let text = text.split_once(BEFORE_QUOTE).map_or(text, |(text, _)| text);
    let withheld = || "(the message is too long to check it for credentials; see the log of the pod)".to_owned();
    shortened(redactor.redact(text).map_or_else(withheld, |text| with_fields(&text)), max_bytes)
}

/// Cuts out the middle, since the end of a message has the next step.
fn shortened(text: String, max_bytes: usize) -> String {
    const GAP: &str = " ... ";
    if text.len() <= max_bytes {
        return text;
    }
    let half = (max_bytes - GAP.len()) / 2;
    format!("{}{GAP}{}", &text[..text.floor_char_boundary(half)], &text[text.ceil_char_boundary(text.len() - half)..])
}
