// SPDX-License-Identifier: Apache-2.0
//! Collects the facts for the condition `BucketReady`, and for the correction of a URL. `odradek_plan::cluster::bucket` decides
//! about both.
//!
//! The operator never connects to the store, and reads only the metadata of its Secrets. So the author of a Cluster cannot use
//! the operator's network or identity, and the credentials cannot get into its log.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use odradek_crds::bucket::Bucket;
use odradek_model::UPLOADS_PAUSED;
use odradek_plan::cluster::bucket::{CONDITION, ObservedBucket, is_unused, stays_unused};
use odradek_plan::conditions::{self, NewCondition};
use odradek_plan::kafka::{BrokerFindings, ClusterKey, KafkaError};
use tracing::warn;

use super::objects::Writer;
use super::{read_view, settings};
use crate::calls::with_timeout;
use crate::context::Context;

/// Keeps the brokers from using their bucket, unless they have done so. Returns whether its URL can now be corrected.
pub(super) async fn confirm_unused(key: &ClusterKey, ask: &[i32], context: &Context) -> Result<bool, KafkaError> {
    let view = read_view(key, ask, context).await?;
    if !is_unused(&view) || stays_unused(&view) {
        return Ok(stays_unused(&view));
    }
    let (broker, pause) = (settings::broker_for_changes(&view), (UPLOADS_PAUSED.to_owned(), Some(true.to_string())));
    context.kafka.alter_operator_settings(key, broker, &[pause].into()).await?;
    Ok(stays_unused(&read_view(key, &[broker], context).await?))
}

impl Writer<'_> {
    /// The condition of the bucket; `None` if the Cluster has none.
    pub(super) async fn bucket_condition(
        &self,
        findings: &BTreeMap<i32, BrokerFindings>,
        is_restoring: bool,
    ) -> Option<NewCondition> {
        let spec = self.valid.bucket.as_ref()?;
        let missing_secret = self.missing_bucket_secret(spec).await;
        let ids = self.valid.brokers.iter().map(|broker| broker.id);
        let observed = ObservedBucket {
            missing_secret,
            is_restoring,
            has_backup: self.valid.backup.is_some(),
            reports: ids.map(|id| (id, findings.get(&id).map(|found| found.bucket.clone()))).collect(),
        };
        let previous = self.cluster.status.as_ref().and_then(|status| conditions::find(&status.conditions, CONDITION));
        Some(observed.condition(&spec.url, previous))
    }

    async fn missing_bucket_secret(&self, spec: &Bucket) -> Option<String> {
        let secrets: Api<Secret> = Api::namespaced(self.context.client.clone(), &self.valid.namespace);
        let source_secret =
            self.valid.restore.source.as_ref().and_then(|source| source.from.credentials_secret.as_ref());
        let names: Vec<String> = spec.secrets().chain(source_secret).cloned().collect();
        for name in names {
            let found = with_timeout(format!("get Secret {name}"), secrets.get_metadata_opt(&name)).await;
            match found {
                Ok(Some(_)) => {}
                Ok(None) => return Some(name),
                Err(error) => warn!(
                    cluster = self.valid.name,
                    namespace = self.valid.namespace,
                    %error,
                    "cannot check whether a Secret for the bucket exists; the condition shows only what the brokers report"
                ),
            }
        }
        None
    }
}
