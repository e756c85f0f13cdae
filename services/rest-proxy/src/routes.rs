// SPDX-License-Identifier: Apache-2.0
//! Declares routes. All handlers have one type, so that axum's generic code is compiled once.
//!
//! The query of each request is checked here against the parameters that its operation declares, so no handler has to.
use std::sync::Arc;

use axum::Router;
use axum::body::{HttpBody as _, to_bytes};
use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{RawPathParams, Request};
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use futures::future::BoxFuture;
use odradek_service::{Operation, RouteTable};

use crate::account::Account;
use crate::call::{Call, Counted, Outcome};
use crate::error::{Api, ApiError};
use crate::limits::{Budget, SMALL_RESPONSE_BYTES};

/// The parameters of Confluent's proxy and of Strimzi's Bridge, except for the filters of ACLs. Both products ignore
/// other names, such as those that gateways add, so the APIs v2 and v3 ignore them too.
const COMPATIBLE_PARAMETERS: [&str; 6] =
    ["async", "includeAuthorizedOperations", "include_authorized_operations", "max_bytes", "offset_type", "timeout"];

/// Its future is dropped if the caller disconnects.
pub(crate) type Handler = fn(Call) -> BoxFuture<'static, Outcome>;

/// The operations of all three APIs, with their full paths.
pub(crate) struct Table(RouteTable<()>);

impl Table {
    pub(crate) fn new() -> Self {
        Self(RouteTable::new(Api::V2.description()))
    }

    /// The handler gets the whole body.
    pub(crate) fn add(&mut self, operation: Operation, handler: Handler) {
        self.insert(operation, handler, true);
    }

    /// The handler reads the body itself.
    pub(crate) fn add_streaming(&mut self, operation: Operation, handler: Handler) {
        self.insert(operation, handler, false);
    }

    fn insert(&mut self, operation: Operation, handler: Handler, reads_body: bool) {
        let api = Api::of_path(operation.path());
        let declared: Arc<[String]> = operation.query_names().into();
        let serve = move |parameters: Result<RawPathParams, RawPathParamsRejection>, request: Request| async move {
            let outcome = match parameters {
                Ok(parameters) => run(Call::new(api, parameters, request), &declared, handler, reads_body).await,
                Err(error) => Err(ApiError::bad_request(error.body_text())),
            };
            outcome.unwrap_or_else(|error| error.to_response(api))
        };
        self.0.operation(operation.of_api(api.description()), serve);
    }

    pub(crate) fn finish(self) -> Router {
        let refuse = |code: u32, what: &'static str| {
            move |uri: Uri| {
                let message = format!("this {what} is not served; GET /openapi.json lists the operations");
                std::future::ready(ApiError::new(code, message).to_response(Api::of_path(uri.path())))
            }
        };
        let router = self.0.finish().fallback(refuse(404, "path"));
        router.method_not_allowed_fallback(refuse(405, "method")).with_state(())
    }
}

/// Rejects a parameter that the operation would ignore.
fn check_query(call: &Call, declared: &[String]) -> Result<(), ApiError> {
    for (name, _) in form_urlencoded::parse(call.uri.query().unwrap_or_default().as_bytes()) {
        let is_checked = call.api == Api::Own || COMPATIBLE_PARAMETERS.contains(&&*name);
        if is_checked && !declared.iter().any(|known| *known == name) {
            let known = if declared.is_empty() { "no parameters".to_owned() } else { declared.join(", ") };
            return Err(ApiError::bad_request(format!("unknown parameter `{name}`; this operation takes {known}")));
        }
    }
    Ok(())
}

async fn run(mut call: Call, declared: &[String], handler: Handler, reads_body: bool) -> Outcome {
    check_query(&call, declared)?;
    if reads_body {
        call.read_body().await?;
    }
    let (account, caller) = (Arc::clone(&call.account), call.caller.clone());
    match handler(call).await {
        Ok(response) => count(&account, response).await,
        Err(error) if error.status == StatusCode::BAD_GATEWAY && caller.has_ended() => {
            Err(ApiError::new(40101, "the brokers no longer accept this password or token"))
        }
        Err(error) => Err(error),
    }
}

/// Lets a large body count until it is sent. Does not wait, since the body is in memory. Streams count their own chunks.
async fn count(account: &Account, response: Response) -> Outcome {
    let size = response.body().size_hint().exact().unwrap_or(0) as usize;
    if size <= SMALL_RESPONSE_BYTES || response.extensions().get::<Counted>().is_some() {
        return Ok(response);
    }
    let permit = account.try_acquire(Budget::Responses, size)?;
    let (head, body) = response.into_parts();
    let body = to_bytes(body, size).await.map_err(|error| ApiError::new(500, error))?;
    Ok(Response::from_parts(head, permit.attach(body).into()))
}
