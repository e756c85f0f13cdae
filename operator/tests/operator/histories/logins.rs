// SPDX-License-Identifier: Apache-2.0
//! Clients of the broker: with the Secret of a User, and without an account on the listener for the checks.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use odradek_client::{Client, ClientConfig, Error, Sasl, ScramMechanism, Tls};
use odradek_model::{TopicId, TopicName};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::Value;

use super::kubelet::Kubelet;
use super::resources::{TOPICS, file};

const TOPIC_AUTHORIZATION_FAILED: i16 = 29;

/// A topic in Kafka.
pub(super) struct KafkaTopic {
    pub(super) id: String,
    pub(super) retention_ms: String,
}

/// The topics by name.
pub(super) async fn topics(kubelet: &Kubelet) -> Result<BTreeMap<String, KafkaTopic>> {
    let mut client = Client::connect(ClientConfig::plaintext(vec![kubelet.address("admin")?])).await?;
    let mut topics = BTreeMap::new();
    for topic in client.metadata(None).await?.topics {
        let name = topic.name.context("a topic without a name")?.to_string();
        let configs = client.topic_settings(&TopicName::new(&name)?).await?;
        let retention =
            configs.into_iter().find(|config| &*config.name == "retention.ms").and_then(|config| config.value);
        topics.insert(
            name,
            KafkaTopic {
                id: TopicId(topic.topic_id).to_string(),
                retention_ms: retention.unwrap_or_default().to_string(),
            },
        );
    }
    Ok(topics)
}

/// Logs in with the Secret of a User. Returns the topics that it may use.
pub(super) async fn permitted_topics(secret: &Value, kubelet: &Kubelet) -> Result<Vec<String>> {
    let (password, certificate) = (file(secret, "password"), file(secret, "user.crt"));
    let mut config =
        ClientConfig::plaintext(vec![kubelet.address(if certificate.is_empty() { "scram" } else { "mtls" })?]);
    if certificate.is_empty() {
        config.sasl = Some(Sasl::scram(ScramMechanism::Sha512, file(secret, "username"), password));
    } else {
        let chain = CertificateDer::pem_slice_iter(certificate.as_bytes()).collect::<Result<_, _>>()?;
        let key = PrivateKeyDer::from_pem_slice(file(secret, "user.key").as_bytes())?;
        config.tls =
            Some(Tls::from_pem(file(secret, "ca.crt").as_bytes())?.without_name_check().with_identity(chain, key)?);
    }
    let names = TOPICS.map(|name| TopicName::new(name).unwrap());
    let topics = Client::connect(config).await?.metadata(Some(&names)).await?.topics.into_iter();
    let permitted = topics.filter(|topic| topic.error_code != TOPIC_AUTHORIZATION_FAILED);
    Ok(permitted.filter_map(|topic| Some(topic.name?.to_string())).collect())
}

/// Whether [`permitted_topics`] has failed since the broker refuses the login.
pub(super) fn is_refusal(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Error::Security { .. }))
}
