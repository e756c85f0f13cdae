// SPDX-License-Identifier: Apache-2.0
//! Sends requests for Lease objects by name, each within a deadline. Only throttled requests are retried.

use std::future::Future;
use std::time::Duration;

use http::Response;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::client::{ClientBuilder, DynBody};
use kube::{Api, Config};
use odradek_quorum::LeaseError;
use tokio::time::{Instant, sleep_until, timeout_at};
use tower::util::MapResponseLayer;

use crate::failure::{Failure, classify};
use crate::retry_after::{RetryAfter, Wait};

/// The time that a request needs between the end of a wait and its deadline. With less, a write could time out as
/// soon as it is sent, with unknown outcome. A deadline of 2 s and the usual wait of 1 s leave twice as much.
const MIN_REQUEST_TIME: Duration = Duration::from_millis(500);

/// The Leases of one namespace.
#[derive(Clone)]
pub struct LeaseStore {
    pub(crate) api: Api<Lease>,
    pub(crate) retry_after: RetryAfter,
}

impl std::fmt::Debug for LeaseStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LeaseStore").finish_non_exhaustive()
    }
}

/// The outcome of a write.
#[derive(Debug)]
pub(crate) enum PutOutcome {
    Written(Box<Lease>),
    Conflict,
    Unknown(String),
}

impl LeaseStore {
    /// Creates a client of its own, without kube's retries. kube retries after 503 and 504, even if the request
    /// took effect, and the conflict of the retry would then look like a refused write. kube reads the pod's token
    /// from its file again at least once a minute. `Retry-After` is read from the response headers, since kube's
    /// errors do not have it.
    ///
    /// # Errors
    /// [`LeaseError::Unavailable`] if the configuration is invalid.
    pub fn connect(mut config: Config, namespace: &str) -> Result<Self, LeaseError> {
        config.default_retry = false;
        let builder = ClientBuilder::try_from(config).map_err(|error| LeaseError::Unavailable(error.to_string()))?;
        let retry_after = RetryAfter::new(Instant::now());
        let observer = retry_after.clone();
        let layer = MapResponseLayer::new(move |response: Response<Box<DynBody>>| {
            observer.observe(response.status(), response.headers(), Instant::now());
            response
        });
        Ok(Self { api: Api::namespaced(builder.with_layer(&layer).build(), namespace), retry_after })
    }

    /// As [`Self::connect`], with the pod's service account and namespace.
    ///
    /// # Errors
    /// [`LeaseError::Unavailable`] outside a pod.
    pub fn in_pod() -> Result<Self, LeaseError> {
        let config = Config::incluster().map_err(|error| LeaseError::Unavailable(error.to_string()))?;
        let namespace = config.default_namespace.clone();
        Self::connect(config, &namespace)
    }

    /// Reads the current Lease: a GET without resourceVersion is not served from a cache.
    pub(crate) async fn get(&self, name: &str, deadline: Instant) -> Result<Option<Lease>, LeaseError> {
        match self.request(name, deadline, || self.api.get(name)).await {
            Ok(lease) => Ok(Some(lease)),
            Err(Failure::NotFound) => Ok(None),
            Err(failure) => Err(unavailable(&failure)),
        }
    }

    /// Replaces the Lease if it still has this uid and resourceVersion; without both, creates it.
    ///
    /// # Errors
    /// [`LeaseError::Unavailable`]: the write was not made, for another reason than a conflict.
    pub(crate) async fn put(&self, name: &str, object: &Lease, deadline: Instant) -> Result<PutOutcome, LeaseError> {
        let metadata = &object.metadata;
        assert_eq!(metadata.uid.is_some(), metadata.resource_version.is_some(), "compare-and-set or create");
        let params = PostParams { dry_run: false, field_manager: Some("odradek-broker".to_owned()) };
        match self.request(name, deadline, || self.api.replace(name, &params, object)).await {
            Ok(lease) => Ok(PutOutcome::Written(Box::new(lease))),
            // The Lease is deleted. A re-created one has another uid.
            Err(Failure::Conflict) => Ok(PutOutcome::Conflict),
            Err(Failure::NotFound) if metadata.uid.is_some() => Ok(PutOutcome::Conflict),
            Err(Failure::Unknown(reason)) => Ok(PutOutcome::Unknown(reason)),
            Err(failure) => Err(unavailable(&failure)),
        }
    }

    /// Sends a request within the deadline, after waiting as long as the API server asked for. If that leaves too
    /// little time, the request is not sent. A throttled request was not processed, so it is retried. Each wait
    /// takes a second or more, which bounds the number of retries.
    async fn request<F>(&self, name: &str, deadline: Instant, mut send: impl FnMut() -> F) -> Result<Lease, Failure>
    where
        F: Future<Output = kube::Result<Lease>>,
    {
        let leaves_time = |wait: Wait| wait.until + MIN_REQUEST_TIME <= deadline;
        loop {
            let wait = self.retry_after.current();
            if wait.until > Instant::now() && !leaves_time(wait) {
                return Err(Failure::RetryAfter(wait.duration));
            }
            sleep_until(wait.until).await;
            let failure = match timeout_at(deadline, send()).await {
                Err(_) => return Err(Failure::Unknown("no response within the deadline".to_owned())),
                Ok(Ok(lease)) => return Ok(lease),
                Ok(Err(error)) => classify(&error, name),
            };
            match failure {
                Failure::Throttled(wait, reason) => {
                    self.retry_after.extend(wait, Instant::now());
                    if !leaves_time(self.retry_after.current()) {
                        return Err(Failure::Throttled(wait, reason));
                    }
                }
                failure => return Err(failure),
            }
        }
    }
}

fn unavailable(failure: &Failure) -> LeaseError {
    LeaseError::Unavailable(match failure {
        Failure::Throttled(_, reason) | Failure::Rejected(reason) | Failure::Unknown(reason) => reason.clone(),
        Failure::RetryAfter(wait) => {
            format!("no request was sent, since the API server asked for a pause of {} s", wait.as_secs())
        }
        Failure::NotFound => "its namespace does not exist".to_owned(),
        Failure::Conflict | Failure::Expired => format!("unexpected response: {failure:?}"),
    })
}

pub(crate) fn deadline_in(time: Duration) -> Instant {
    Instant::now() + time
}

/// The current time for `renewTime` and `acquireTime`.
pub(crate) fn wall_clock() -> MicroTime {
    MicroTime(Timestamp::now())
}
