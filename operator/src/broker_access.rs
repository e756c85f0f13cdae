// SPDX-License-Identifier: Apache-2.0
//! How the operator reaches the brokers of a Cluster: through its Services, with the certificate in its Secret.

use futures::future::{BoxFuture, try_join};
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client};
use odradek_crds::names;
use odradek_plan::cluster::certificates::{tls_identity, trusted_certificates};
use odradek_plan::kafka::ClusterKey;
use odradek_plan::kafka::wire::{Addresses, TlsClient, TlsFiles};

use crate::calls::with_timeout;

/// The Services and Secrets of Clusters.
pub struct BrokerAccess {
    client: Client,
}

impl BrokerAccess {
    /// Reads Secrets with this client.
    pub fn new(client: Client) -> Self {
        Self { client }
    }

    async fn read_certificate(&self, cluster: &ClusterKey) -> Result<TlsClient, String> {
        let secrets: Api<Secret> = Api::namespaced(self.client.clone(), &cluster.namespace);
        let read = async |name: String| {
            let secret = with_timeout(format!("get Secret {name}"), secrets.get_opt(&name)).await;
            secret.map_err(|error| error.to_string())?.ok_or_else(|| format!("Secret {name} does not exist yet"))
        };
        let (own, trusted) =
            try_join(read(names::operator_certificate(&cluster.name)), read(names::private_trust(&cluster.name)))
                .await?;
        let incomplete = || "the operator's certificate or the CA certificate is missing from its Secret".to_owned();
        let identity = tls_identity(&own).ok_or_else(incomplete)?;
        let files = TlsFiles {
            certificate: identity.certificate.into_bytes(),
            key: identity.key.into_bytes(),
            client_ca: Some(trusted_certificates(&trusted).ok_or_else(incomplete)?.into_bytes()),
        };
        TlsClient::checking_names(&files).map_err(|error| error.to_string())
    }
}

impl Addresses for BrokerAccess {
    fn bootstrap(&self, cluster: &ClusterKey) -> String {
        format!("{}:{}", names::bootstrap_host(&cluster.name, &cluster.namespace), names::PRIVATE_PORT)
    }

    fn private(&self, cluster: &ClusterKey, broker: i32) -> String {
        format!("{}:{}", names::advertised_host(&cluster.name, &cluster.namespace, broker), names::PRIVATE_PORT)
    }

    fn certificate<'a>(&'a self, cluster: &'a ClusterKey) -> BoxFuture<'a, Result<TlsClient, String>> {
        Box::pin(self.read_certificate(cluster))
    }
}
