// SPDX-License-Identifier: Apache-2.0
//! Reads the Kubernetes objects of a Connect within the memory budget of its namespace. One Connect may name 96 Secrets of
//! 1 MiB each, any pod may have its label, and all Connects are polled at the same moment.

use std::sync::Arc;

use kube::api::{GetParams, ListParams, ObjectList, Request};
use kube::{Client, Resource};
use odradek_plan::failure::PhaseFailure;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use super::budget::Budget;
use crate::api_client::{OVER_BUDGET, Reservation};
use crate::calls::{CallError, with_timeout};

/// All objects that a reader has returned count against their namespace until it is dropped. Keep it as long as these objects.
pub(crate) struct Reader {
    client: Client,
    namespace: String,
    budget: Budget,
    reservation: Reservation,
}

impl Reader {
    pub(super) fn new(client: Client, namespace: String, budget: Budget) -> Self {
        let charge = Mutex::new(budget.charge(namespace.clone()));
        Self { client, namespace, budget, reservation: Arc::new(move |bytes: usize| charge.lock().try_grow(bytes)) }
    }

    /// Another reader for the same namespace, for objects that are dropped at another time.
    pub(super) fn sibling(&self) -> Self {
        Self::new(self.client.clone(), self.namespace.clone(), self.budget.clone())
    }

    /// Charges memory that is derived from the objects.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<(), PhaseFailure> {
        if (self.reservation)(bytes) { Ok(()) } else { Err(too_large()) }
    }

    pub(crate) async fn get<K>(&self, name: &str) -> Result<Option<K>, CallError>
    where
        K: Resource<DynamicType = ()> + DeserializeOwned,
    {
        let request = self.requests::<K>().get(name, &GetParams::default()).map_err(kube::Error::BuildRequest);
        match with_timeout(format!("get {} {name}", K::kind(&())), Box::pin(self.send::<K>("get", request))).await {
            Err(error) if error.code() == Some(404) => Ok(None),
            found => found.map(Some),
        }
    }

    pub(crate) async fn list<K>(&self, params: &ListParams) -> Result<ObjectList<K>, CallError>
    where
        K: Resource<DynamicType = ()> + Clone + DeserializeOwned,
    {
        self.list_as::<K, K>(params).await
    }

    /// Lists objects of the kind `K`, and parses only the fields of `T`.
    pub(crate) async fn list_as<K, T>(&self, params: &ListParams) -> Result<ObjectList<T>, CallError>
    where
        K: Resource<DynamicType = ()>,
        T: Clone + DeserializeOwned,
    {
        let request = self.requests::<K>().list(params).map_err(kube::Error::BuildRequest);
        with_timeout(format!("list {}s", K::kind(&())), Box::pin(self.send("list", request))).await
    }

    fn requests<K: Resource<DynamicType = ()>>(&self) -> Request {
        Request::new(K::url_path(&(), Some(self.namespace.as_str())))
    }

    /// Labels the request with its `method` as the library does, since the check of names depends on that label.
    async fn send<T: DeserializeOwned>(
        &self,
        method: &'static str,
        request: Result<hyper::Request<Vec<u8>>, kube::Error>,
    ) -> Result<T, kube::Error> {
        let mut request = request?;
        request.extensions_mut().insert(method);
        request.extensions_mut().insert(Arc::clone(&self.reservation));
        self.client.request(request).await
    }
}

/// Turns the error of a read that has exceeded the budget into a failure for the status. Other errors are passed on.
pub(crate) fn explain_budget(error: CallError) -> Result<PhaseFailure, CallError> {
    if error.code() == Some(OVER_BUDGET.as_u16()) { Ok(too_large()) } else { Err(error) }
}

fn too_large() -> PhaseFailure {
    let message = "the pods, StatefulSets and Secrets of the Connects and Captures in this namespace need more memory \
                   than the operator can spare; reduce their number or their size";
    PhaseFailure { reason: "ObjectsTooLarge", message: message.into(), stalled: false }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Secret;
    use kube::client::Body;

    use super::*;
    use crate::api_client::guard;
    use crate::planted::Planted;

    #[tokio::test]
    async fn objects_count_against_their_namespace_until_their_reader_is_dropped() {
        let server = tower::service_fn(async |_: hyper::Request<Body>| {
            let secret = format!(r#"{{"type":"{}"}}"#, "x".repeat(30_000));
            hyper::Response::builder().header("content-type", "application/json").body(Body::from(secret.into_bytes()))
        });
        let client = guard(Client::new(server, "shop"), Planted::default());
        let first = Reader::new(client, "shop".into(), Budget::new(100_000));
        let second = first.sibling();
        assert!(first.get::<Secret>("a").await.unwrap().is_some());
        assert_eq!(explain_budget(second.get::<Secret>("b").await.unwrap_err()).unwrap(), too_large());
        drop(first);
        assert!(second.get::<Secret>("b").await.unwrap().is_some());
    }
}
