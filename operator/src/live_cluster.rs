// SPDX-License-Identifier: Apache-2.0
//! Reads a Cluster directly from the API server, for decisions that must not rely on an outdated copy in the cache.

use kube::api::Api;
use odradek_crds::Cluster;
use odradek_plan::kafka::ClusterKey;

use crate::calls::{CallError, with_timeout};
use crate::context::Context;

/// The Cluster; `None` if it does not exist, or is in a namespace that this operator does not manage.
///
/// # Errors
/// Fails if the API server does not respond in time, or returns an error other than 403 or 404.
pub async fn find(key: &ClusterKey, context: &Context) -> Result<Option<Cluster>, CallError> {
    let clusters: Api<Cluster> = Api::namespaced(context.client.clone(), &key.namespace);
    match with_timeout(format!("get Cluster {}", key.name), clusters.get_opt(&key.name)).await {
        Err(error) if error.code() == Some(403) => Ok(None),
        found => found,
    }
}
