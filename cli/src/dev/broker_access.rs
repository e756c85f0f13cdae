// SPDX-License-Identifier: Apache-2.0
//! Connects the operator's code to the brokers in this process, through their private listeners.
//!
//! With `--file` it presents the operator's certificate, so it may change anything, regardless of the access control
//! lists. Otherwise it is an anonymous client.
use std::pin::Pin;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use odradek_client::Tls;
use odradek_crds::names;
use odradek_plan::cluster::certificates::{tls_identity, trusted_certificates};
use odradek_plan::kafka::ClusterKey;
use odradek_plan::kafka::wire::{Addresses, TlsClient, TlsFiles};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::cluster::Cluster;
use super::files::secrets::SecretFolder;

/// The brokers of this process.
pub(super) struct BrokerAccess {
    pub(super) cluster: Arc<Cluster>,
    /// Addresses of the private listeners, by broker id.
    pub(super) private: Vec<String>,
    /// The Secrets of the Cluster. `None` without `--file`, where the private listeners use plaintext.
    pub(super) certificates: Option<SecretFolder>,
}

fn read_certificate(certificates: &SecretFolder, cluster: &ClusterKey) -> Result<TlsFiles> {
    let read = |name: String| {
        let secret = certificates.read(&name)?;
        secret.with_context(|| format!("{} is missing", certificates.path(&name).display()))
    };
    let own = read(names::operator_certificate(&cluster.name))?;
    let identity = tls_identity(&own).context("the operator has no certificate")?;
    let trust = read(names::private_trust(&cluster.name))?;
    Ok(TlsFiles {
        certificate: identity.certificate.into_bytes(),
        key: identity.key.into_bytes(),
        client_ca: trusted_certificates(&trust).map(String::into_bytes),
    })
}

/// The same certificate for a client of `odradek-client`.
pub(super) fn client_tls(certificates: &SecretFolder, cluster: &ClusterKey) -> Result<Tls> {
    let files = read_certificate(certificates, cluster)?;
    let chain = CertificateDer::pem_slice_iter(&files.certificate).flatten().collect();
    let trust = Tls::from_pem(&files.client_ca.unwrap_or_default())?;
    Ok(trust.with_identity(chain, PrivateKeyDer::from_pem_slice(&files.key)?)?)
}

impl Addresses for BrokerAccess {
    fn bootstrap(&self, cluster: &ClusterKey) -> String {
        let running = self.cluster.list().into_iter().find(|broker| broker.state == "running");
        self.private(cluster, running.map_or(0, |broker| broker.id))
    }

    fn private(&self, _: &ClusterKey, broker: i32) -> String {
        let address = usize::try_from(broker).ok().and_then(|id| self.private.get(id));
        address.cloned().unwrap_or_default()
    }

    fn is_encrypted(&self) -> bool {
        self.certificates.is_some()
    }

    fn certificate<'a>(
        &'a self,
        cluster: &'a ClusterKey,
    ) -> Pin<Box<dyn Future<Output = Result<TlsClient, String>> + Send + 'a>> {
        let read = || {
            let certificates = self.certificates.as_ref().context("the private listeners do not use TLS")?;
            anyhow::Ok(TlsClient::checking_names(&read_certificate(certificates, cluster)?)?)
        };
        Box::pin(async move { read().map_err(|error| format!("{error:#}")) })
    }
}
