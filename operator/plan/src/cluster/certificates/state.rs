// SPDX-License-Identifier: Apache-2.0
//! What the certificates of a Cluster mean for its status.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube_core::ResourceExt;
use odradek_crds::names;

use super::secrets::{PREFIX, listener_files};
use crate::certificates::GeneratedAuthority;
use crate::cluster::http_service::ServiceKind;
use crate::cluster::validated::ValidatedCluster;
use crate::conditions::{ConditionStatus, NewCondition, new_condition};
use crate::failure::PhaseFailure;

/// The state of the certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateState {
    /// Brokers that have a certificate.
    pub brokers: BTreeSet<i32>,
    /// The certificates that clients have to trust, in PEM.
    pub authority: Vec<String>,
    /// When the CAs and the first certificate of a broker expire.
    pub expiry: BTreeMap<&'static str, Timestamp>,
    /// The own certificates that the brokers present, by listener.
    pub listeners: BTreeMap<String, ListenerCertificate>,
    /// The names of the files for listeners in the Secrets that were read or written, by Secret. A planned write is not
    /// in it before [`Self::record_copies`].
    pub copies: BTreeMap<String, BTreeSet<String>>,
    /// The first failure.
    pub failure: Option<PhaseFailure>,
    /// Why certificates of HTTP services were not written. Only the conditions of these services report it.
    pub service_failures: BTreeMap<ServiceKind, PhaseFailure>,
    /// The step of a replacement of a key, and what the user does next.
    pub replacement: Option<String>,
    /// Whether nothing is left to do until a certificate is due.
    pub is_settled: bool,
}

/// The own certificate of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerCertificate {
    /// The certificates that clients have to trust, in PEM; empty if its Secret has none.
    pub authority: Vec<String>,
    /// End of its validity.
    pub expires_at: Timestamp,
}

impl CertificateState {
    /// Records the first failure. One that only the user can fix takes precedence.
    pub fn fail(&mut self, failure: PhaseFailure) {
        self.is_settled = false;
        self.failure = Some(match self.failure.take() {
            Some(first) => first.and(failure),
            None => failure,
        });
    }

    /// Records a failure that does not concern the brokers.
    pub fn fail_service(&mut self, kind: ServiceKind, failure: PhaseFailure) {
        self.is_settled = false;
        self.service_failures.insert(kind, failure);
    }

    /// Records which files for listeners an existing Secret has.
    pub fn record_copies(&mut self, secret: &Secret) {
        let files = secret.data.iter().flat_map(BTreeMap::keys).filter(|name| name.starts_with(PREFIX));
        self.copies.insert(secret.name_any(), files.cloned().collect());
    }

    /// Whether the Secret of a broker has the files of all listeners with their own certificate. A pod does not start
    /// without them.
    pub fn has_copies(&self, valid: &ValidatedCluster, broker: i32) -> bool {
        let present = self.copies.get(&names::broker_certificate(&valid.name, broker));
        let with_own = valid.listeners.iter().filter(|listener| listener.own_certificate().is_some());
        let mut needed = with_own.flat_map(|listener| listener_files(&listener.name));
        needed.all(|file| present.is_some_and(|present| present.contains(&file)))
    }

    pub(super) fn describe_replacement(&mut self, ca: &str, annotation: &str, authority: &GeneratedAuthority) {
        if authority.next.is_some() {
            self.replacement = Some(format!(
                "a new key of the {ca} is published; restart clients that trust the old one, then annotate the Cluster \
                 with {annotation}=use"
            ));
        } else if authority.previous.is_some() {
            self.replacement = Some(format!(
                "the new key of the {ca} now signs certificates; annotate the Cluster with {annotation}=finish once \
                 no client needs the old key"
            ));
        }
    }

    /// The condition `CertificatesValid`.
    pub fn condition(&self, now: Timestamp) -> NewCondition {
        let type_ = "CertificatesValid";
        let signed = self.expiry.iter().map(|(name, expires_at)| ((*name).to_owned(), *expires_at));
        let own = self.listeners.iter().map(|(name, own)| (format!("listener {name}"), own.expires_at));
        let first = signed.chain(own).min_by_key(|(_, expires_at)| *expires_at);
        if let Some((name, expires_at)) = first.as_ref().filter(|(_, expires_at)| *expires_at <= now) {
            return new_condition(
                type_,
                false,
                "Expired",
                format!("the certificate of {name} expired at {expires_at}"),
            );
        }
        if let Some(failure) = &self.failure {
            return new_condition(type_, false, failure.reason, failure.message.clone());
        }
        if let Some(step) = &self.replacement {
            return new_condition(type_, true, "ReplacingKey", step.clone());
        }
        match first {
            Some((name, expires_at)) => {
                let message = format!("the first certificate to expire is that of {name}, at {expires_at}");
                new_condition(type_, true, "Valid", message)
            }
            None => new_condition(
                type_,
                ConditionStatus::Unknown,
                "NotChecked",
                "the operator has not read the certificates yet",
            ),
        }
    }
}
