// SPDX-License-Identifier: Apache-2.0
//! The result of writing each record, and what a caller should do after a failure.

use std::fmt::Write as _;

use axum::http::StatusCode;
use axum::response::Response;
use odradek_client::{Delivery, Error, Subject, WriteError, Written};
use odradek_model::TopicName;
use odradek_service::Permit;
use odradek_wire::ErrorCode;

use super::prepared::Prepared;
use crate::call::{Call, respond, respond_counted};
use crate::error::ApiError;
use crate::limits::Budget;

/// The text of one result: three numbers, the name of Kafka's error, and the advice.
pub(super) const RESULT_BYTES: usize = 256;
/// Results up to this size, with the message of an error, stay below the size from which responses count.
const MAX_UNCOUNTED_BYTES: usize = 4 << 10;

/// Adds the advice to an error before the first write.
pub(super) fn nothing_written(mut error: ApiError) -> ApiError {
    error.message = format!("{}; nothing was written; {}", error.message, advice(&error));
    error
}

fn advice(error: &ApiError) -> &'static str {
    if error.is_retriable() { "retry later" } else { "do not retry unchanged" }
}

/// The error of a record. A brief one has only Kafka's name for the cause, and fits into [`RESULT_BYTES`].
pub(super) fn record_error(failure: &WriteError, is_brief: bool) -> ApiError {
    let mut error = ApiError::from(&*failure.cause);
    let cause =
        if is_brief { failure.code().map_or("no result from the brokers", ErrorCode::name) } else { &error.message };
    let state = if failure.may_be_written {
        "the record may be written, and then a retry repeats it"
    } else {
        "the record was not written"
    };
    error.message = format!("{cause}; {state}; {}", advice(&error));
    error
}

/// Waits for the result of each record, and counts them in the metrics. `partitions` has the caller's choice for each.
pub(super) async fn await_results(
    call: &Call,
    delivery: Delivery,
    partitions: &[Option<i32>],
) -> Result<Vec<Result<Written, WriteError>>, ApiError> {
    let results = delivery.await;
    let written = results.iter().flatten().flatten().count();
    call.proxy.metrics.records_written.inc_by(written as u64);
    call.proxy.metrics.records_failed.inc_by((partitions.len() - written) as u64);
    results.map_err(|error| {
        if let Error::Refused { subject: Subject::Partition(missing), .. } = &error
            && let Some(index) = partitions.iter().position(|chosen| *chosen == Some(missing.partition))
        {
            return ApiError::from(error).context(format!("record {index}"));
        }
        error.into()
    })
}

/// The results of a whole request, with the memory for its response.
pub(super) struct Results {
    pub(super) records: Vec<Result<Written, WriteError>>,
    permit: Option<Permit>,
}

impl Results {
    /// Writes the records; after an error none is written. `extra_bytes` is the response without the results. The
    /// response counts before the write, so that no limit can hide the results.
    pub(super) async fn write(
        call: &Call,
        topic: &TopicName,
        prepared: Prepared,
        extra_bytes: usize,
    ) -> Result<Self, ApiError> {
        let partitions: Vec<_> = prepared.request.drafts.iter().map(|draft| draft.partition).collect();
        let (bytes, mut permit) = (partitions.len() * RESULT_BYTES + extra_bytes, None);
        if bytes > MAX_UNCOUNTED_BYTES {
            permit = Some(call.account.acquire(Budget::Responses, bytes + MAX_UNCOUNTED_BYTES).await?);
        }
        Ok(Self { records: await_results(call, prepared.send(call, topic), &partitions).await?, permit })
    }

    /// The error of the request. A permanent failure comes first: each retry would repeat the written records.
    pub(super) fn error(&self) -> Option<ApiError> {
        let failures =
            self.records.iter().enumerate().filter_map(|(index, result)| Some((index, result.as_ref().err()?)));
        let (index, failure) = failures.clone().min_by_key(|(_, failure)| failure.is_retriable())?;
        let mut error = record_error(failure, false).context(format!("record {index}"));
        let all = self.records.len();
        if all > 1 {
            let _ = write!(error.message, " ({} of {all} records were written: see `offsets`)", all - failures.count());
        }
        Some(error)
    }

    /// Responds with `members` and `offsets`, and with the API's error if a record has failed. `entry` appends a result.
    pub(super) fn respond_with_offsets(
        self,
        call: &Call,
        members: &str,
        entry: fn(&mut String, Result<Written, ApiError>) -> std::fmt::Result,
    ) -> Response {
        let (mut status, mut media_type, mut body) = (StatusCode::OK, call.api.media_type(), String::from("{"));
        if let Some(error) = self.error() {
            (status, media_type, body) =
                (error.status, call.api.error_media_type(), error.to_json(call.api).to_string());
            body.pop();
            body.push(',');
        }
        body += r#""offsets":["#;
        for (index, result) in self.records.iter().enumerate() {
            body += if index == 0 { "" } else { "," };
            let _ = entry(&mut body, result.as_ref().copied().map_err(|failure| record_error(failure, true)));
        }
        body.extend(["]", if members.is_empty() { "" } else { "," }, members, "}"]);
        self.respond(status, media_type, body)
    }

    pub(super) fn respond(self, status: StatusCode, media_type: &'static str, body: String) -> Response {
        match self.permit {
            Some(permit) => respond_counted(status, media_type, body.into_bytes(), permit),
            None => respond(status, media_type, body),
        }
    }
}
