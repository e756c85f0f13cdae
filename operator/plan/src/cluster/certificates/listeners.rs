// SPDX-License-Identifier: Apache-2.0
//! Handles the certificates that users supply for individual listeners (`brokerCertChainAndKey`).
//!
//! Pods do not mount the user's Secret. The operator checks it and copies it into the Secret of each broker, so that a
//! missing or invalid Secret never keeps a broker from starting. In that case a broker presents the last valid copy or,
//! if there is none, its certificate from the cluster CA.

use std::collections::BTreeMap;
use std::error::Error;

use k8s_openapi::api::core::v1::{PodSpec, Secret};
use k8s_openapi::jiff::Timestamp;
use odradek_crds::listener::CertificateSource;
use odradek_crds::names;
use odradek_wire::client::TlsFiles;
use rustls::crypto::aws_lc_rs;
use rustls::sign::CertifiedKey;

use super::Planner;
use super::secrets::{AUTHORITY_FILE, KEY_FILE, PREFIX, listener_files, read_identity, text_of};
use super::state::ListenerCertificate;
use crate::certificates::{Certificate, Identity, check_key};
use crate::failure::PhaseFailure;

/// The file with the certificates that the clients of a listener have to trust.
fn authority_file(listener: &str) -> String {
    format!("{PREFIX}{listener}.ca")
}

/// A valid certificate of the user.
pub(super) struct OwnCertificate {
    identity: Identity,
    expires_at: Timestamp,
    /// Empty if clients need no more than the public CAs.
    authority: Vec<Certificate>,
}

impl OwnCertificate {
    /// Reads these entries of a Secret. The error says what is wrong with them.
    fn read(secret: &Secret, [certificate, key]: [&str; 2], authority: &str) -> Result<Self, String> {
        let file = |name: &str| text_of(secret, name).ok_or_else(|| format!("{name} is missing, or not in PEM format"));
        let identity = Identity { certificate: file(certificate)?, key: file(key)? };
        let chain = Certificate::parse_all(&identity.certificate).map_err(|error| format!("{certificate}: {error}"))?;
        check_key(&chain[0], &identity.key).map_err(|error| format!("{key}: {error}"))?;
        load_like_a_broker(&identity).map_err(|error| {
            format!("brokers cannot use {certificate} and {key}, which have to be an X.509 v3 certificate and its key: {error}")
        })?;
        let trusted = text_of(secret, authority).filter(|text| !text.trim().is_empty());
        let trusted = trusted.map(|text| Certificate::parse_all(&text)).transpose();
        let authority = trusted.map_err(|error| format!("{authority}: {error}"))?.unwrap_or_default();
        Ok(Self { identity, expires_at: chain[0].not_after, authority })
    }
}

/// Loads a certificate and its key as `odradek_net::tls` does. A broker does not start with files that it cannot load.
fn load_like_a_broker(identity: &Identity) -> Result<(), Box<dyn Error>> {
    let Identity { certificate, key } = identity.clone();
    let files = TlsFiles { certificate: certificate.into(), key: key.into(), client_ca: None };
    let (chain, key) = files.certificate_and_key()?;
    odradek_security::Certificate::parse(&chain[0])?;
    CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider())?;
    Ok(())
}

impl Planner<'_> {
    /// The certificate of each listener that has its own; `None` while there has been no valid one.
    pub(super) fn own_certificates(&mut self) -> BTreeMap<String, Option<OwnCertificate>> {
        let (valid, mut all) = (self.valid, BTreeMap::new());
        for listener in &valid.listeners {
            let Some(source) = listener.own_certificate() else { continue };
            // It may expire without a change of its Secret.
            self.state.is_settled = false;
            let own = match self.given_certificate(source) {
                Ok(own) => Some(own),
                Err(problem) => {
                    let last = self.last_copy(&listener.name);
                    let present = if last.is_some() {
                        "the last valid certificate"
                    } else {
                        "a certificate signed by the cluster CA"
                    };
                    let message = format!(
                        "listener {}: configuration.brokerCertChainAndKey: Secret {}: {problem}; correct the Secret or \
                         this field. Until then the brokers present {present}",
                        listener.name, source.secret_name
                    );
                    self.state.fail(PhaseFailure { reason: "InvalidListenerCertificate", message, stalled: true });
                    last
                }
            };
            if let Some(own) = &own {
                let authority = own.authority.iter().map(|certificate| certificate.pem.clone()).collect();
                let state = ListenerCertificate { authority, expires_at: own.expires_at };
                self.state.listeners.insert(listener.name.clone(), state);
            }
            all.insert(listener.name.clone(), own);
        }
        all
    }

    fn given_certificate(&self, source: &CertificateSource) -> Result<OwnCertificate, String> {
        let secret = self.secrets.get(&source.secret_name).ok_or("it does not exist")?;
        let files = [source.certificate.as_deref().unwrap_or("tls.crt"), source.key.as_deref().unwrap_or(KEY_FILE)];
        let own = OwnCertificate::read(secret, files, AUTHORITY_FILE)?;
        if own.expires_at <= self.now {
            return Err(format!("the certificate expired at {}", own.expires_at));
        }
        Ok(own)
    }

    /// The copy in the Secret of any broker, so that a new broker gets it too.
    fn last_copy(&self, listener: &str) -> Option<OwnCertificate> {
        let [certificate, key] = listener_files(listener);
        self.valid.brokers.iter().find_map(|broker| {
            let secret = self.secrets.get(&names::broker_certificate(&self.valid.name, broker.id))?;
            let copy = OwnCertificate::read(secret, [&certificate, &key], &authority_file(listener)).ok()?;
            (read_identity(secret, "tls").as_ref() != Some(&copy.identity)).then_some(copy)
        })
    }

    /// The files for listeners in the Secret of a broker. `signed` is its certificate of the cluster CA.
    pub(super) fn copies(
        &self,
        broker: i32,
        live: Option<&Secret>,
        own: &BTreeMap<String, Option<OwnCertificate>>,
        signed: &Identity,
    ) -> BTreeMap<String, String> {
        // Until the rollout reaches the broker, its pod mounts files that the spec no longer has. Without them, the
        // kubelet would not start the pod, nor update its other certificates.
        let observed = self.writer.observed;
        let template = observed.stateful_sets.get(&broker).and_then(|live| live.spec.as_ref()?.template.spec.as_ref());
        let pod = observed.pods.get(&broker).and_then(|pod| pod.spec.as_ref());
        let mounted = template.into_iter().chain(pod).flat_map(projected_files).filter(|name| name.starts_with(PREFIX));
        let mut files: BTreeMap<String, String> =
            mounted.filter_map(|name| Some((name.clone(), text_of(live?, name)?))).collect();
        for (listener, own) in own {
            let identity = own.as_ref().map_or(signed, |own| &own.identity).clone();
            files.extend(listener_files(listener).into_iter().zip([identity.certificate, identity.key]));
            if let Some(own) = own.as_ref().filter(|own| !own.authority.is_empty()) {
                let trusted = own.authority.iter().map(|certificate| certificate.pem.as_str());
                files.insert(authority_file(listener), trusted.collect());
            }
        }
        files
    }
}

/// The entries of Secrets in the projected volumes of a pod.
fn projected_files(pod: &PodSpec) -> impl Iterator<Item = &String> {
    let sources = pod.volumes.iter().flatten().filter_map(|volume| volume.projected.as_ref()?.sources.as_ref());
    sources.flatten().filter_map(|source| source.secret.as_ref()?.items.as_ref()).flatten().map(|item| &item.key)
}
