// SPDX-License-Identifier: Apache-2.0
//! The `acknowledge` operation. It passes each receipt to the share consumer or the replica that the receipt names, and
//! returns a result for each receipt.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::StatusCode;
use futures::future::{join, join_all};
use odradek_client::{AcknowledgeError, Receipt, ShareConsumer};
use odradek_wire::messages::AcknowledgeType;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::receipt::QueueReceipt;
use super::table;
use crate::call::{Call, Outcome, respond_counted};
use crate::error::{ApiError, JSON};
use crate::limits::Budget;
use crate::replicas::{ForwardError, ReplicaId};

/// Ten full responses of `receive`.
const MAX_RECEIPTS: usize = 1000;
/// Other replicas that one request may name. Each needs a request, and an unknown one a search.
const MAX_REPLICAS: usize = 32;
/// Memory for the work on a receipt and for its result, without its text.
const RESULT_BYTES: usize = 1024;

/// A request may contain at most 1,000 receipts in total.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AcknowledgeJobs {
    /// These jobs are done.
    accept: Option<Vec<String>>,
    /// These jobs are delivered again after the group's back-off, provided that they have attempts left.
    release: Option<Vec<String>>,
    /// These jobs cannot be done. They go to the dead letter topic, if the group has one.
    reject: Option<Vec<String>>,
    /// These jobs need more time. Their lock timeouts restart, and their receipts stay valid.
    renew: Option<Vec<String>>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct AcknowledgedJobs {
    /// One result for each receipt, in the order accept, release, reject, renew.
    results: Vec<ReceiptResult>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct ReceiptResult {
    receipt: String,
    /// 200: the acknowledgement is stored. 410: the job is no longer locked for this receipt. 429 or 503: retry. 400:
    /// the receipt is invalid.
    status: u16,
    /// The reason for the failure, if the status is not 200.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// After a renewal: milliseconds until the lock expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    lock_ms: Option<u32>,
}

/// A receipt of the request.
struct Entry {
    /// Its place in the results.
    index: usize,
    /// The name of its list.
    list: &'static str,
    outcome: AcknowledgeType,
    receipt: QueueReceipt,
}

/// The duration of the new lock, or zero.
type Answer = Result<Duration, ApiError>;

pub(super) async fn handle(call: Call) -> Outcome {
    let AcknowledgeJobs { accept, release, reject, renew } = call.json()?;
    let lists = [
        ("accept", AcknowledgeType::Accept, accept),
        ("release", AcknowledgeType::Release, release),
        ("reject", AcknowledgeType::Reject, reject),
        ("renew", AcknowledgeType::Renew, renew),
    ];
    let (mut texts, mut local, mut remote) = (Vec::new(), BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
    for (list, outcome, receipts) in lists {
        for text in receipts.unwrap_or_default() {
            if let Some(receipt) = QueueReceipt::parse(&text) {
                let is_own = receipt.replica == call.proxy.replicas.own;
                let entries = if is_own {
                    local.entry(receipt.queue).or_default()
                } else {
                    remote.entry(receipt.replica).or_default()
                };
                entries.push(Entry { index: texts.len(), list, outcome, receipt });
            }
            texts.push(text);
            if texts.len() > MAX_RECEIPTS || remote.len() > MAX_REPLICAS {
                let message = format!("a request may have {MAX_RECEIPTS} receipts, of {MAX_REPLICAS} other replicas");
                return Err(ApiError::bad_request(message));
            }
        }
    }
    let permit = call.account.try_acquire(Budget::Responses, call.body.len() + (texts.len() + 1) * RESULT_BYTES)?;
    let here: Vec<_> = local.iter().map(|(queue, entries)| apply(&call, *queue, entries)).collect();
    let there: Vec<_> = remote.iter().map(|(replica, entries)| forward(&call, *replica, entries)).collect();
    let (here, there) = join(join_all(here), join_all(there)).await;
    let mut answers = vec![Err(ApiError::bad_request("this is not a receipt from `receive`")); texts.len()];
    for (entry, answer) in local.values().chain(remote.values()).flatten().zip(here.into_iter().chain(there).flatten())
    {
        answers[entry.index] = answer;
    }
    // A caller that looks only at the status must repeat what may still succeed.
    let failures: Vec<_> = answers.iter().filter_map(|answer| answer.as_ref().err()).collect();
    let (status, media_type, mut body) = match failures.iter().find(|error| error.is_retriable()).or(failures.first()) {
        Some(&error) => {
            let message = format!("{} of {} receipts failed: {}", failures.len(), texts.len(), error.message);
            (error.status, call.api.error_media_type(), ApiError { message, ..error.clone() }.to_json(call.api))
        }
        None => (StatusCode::OK, JSON, json!({})),
    };
    body["results"] =
        texts.into_iter().zip(answers).map(|(receipt, answer)| json!(ReceiptResult::new(receipt, answer))).collect();
    Ok(respond_counted(status, media_type, body.to_string().into_bytes(), permit))
}

/// Returns an answer for each entry.
async fn apply(call: &Call, queue: u64, entries: &[Entry]) -> Vec<Answer> {
    let outcomes: Vec<(Receipt, _)> = entries.iter().map(|entry| (entry.receipt.job, entry.outcome)).collect();
    let results = match table::find(call, queue).await {
        Ok(Some(queue)) => queue.consumer.acknowledge(&outcomes).await,
        Ok(None) => vec![Err(AcknowledgeError::LockLost); entries.len()],
        Err(error) => return vec![Err(error); entries.len()],
    };
    let convert = |error| match error {
        AcknowledgeError::LockLost => ApiError::new(410, error.to_string()),
        AcknowledgeError::Failed(error) => error.into(),
    };
    results.into_iter().map(|result| result.map_err(convert)).collect()
}

/// As [`apply`], in another replica.
async fn forward(call: &Call, replica: ReplicaId, entries: &[Entry]) -> Vec<Answer> {
    let mut lists = BTreeMap::<_, Vec<_>>::new();
    for entry in entries {
        lists.entry(entry.list).or_default().push(entry.receipt.to_string());
    }
    let error = match call.forward(replica, json!(lists).to_string().into(), ShareConsumer::ACKNOWLEDGE_TIMEOUT).await {
        Ok(response) => match serde_json::from_slice(response.body()) {
            Ok(AcknowledgedJobs { results }) if results.len() == entries.len() => {
                return results.into_iter().map(ReceiptResult::into_answer).collect();
            }
            _ => ApiError::unavailable(format!("the replica with the lock has responded {}", response.status())),
        },
        Err(ForwardError::Gone) => {
            ApiError::new(410, "the replica with the lock is gone; an unfinished job is delivered again")
        }
        Err(ForwardError::NoResponse) => ApiError::unavailable("the replica with the lock does not respond"),
        Err(ForwardError::Refused(error)) => error,
    };
    vec![Err(error); entries.len()]
}

impl ReceiptResult {
    fn new(receipt: String, answer: Answer) -> Self {
        match answer {
            Ok(lock) => Self {
                receipt,
                status: 200,
                error: None,
                lock_ms: (!lock.is_zero()).then_some(lock.as_millis() as u32),
            },
            Err(error) => Self { receipt, status: error.status.as_u16(), error: Some(error.message), lock_ms: None },
        }
    }

    fn into_answer(self) -> Answer {
        match self.error {
            None => Ok(Duration::from_millis(self.lock_ms.unwrap_or(0).into())),
            Some(message) => Err(ApiError::new(self.status.into(), message)),
        }
    }
}
