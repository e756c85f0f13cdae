// SPDX-License-Identifier: Apache-2.0
//! Logs in to brokers and HTTP services with the files of a User's Secret, or with a token.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use odradek_client::{Client, ClientConfig, Error, Sasl, ScramMechanism, Tls};
use odradek_harness::http::{self, Response};
use odradek_model::TopicName;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::Value;

use super::resources::file;

const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
const HTTP_TIMEOUT: Duration = Duration::from_secs(15);

/// What a client knows. The fields that do not apply to it are empty.
#[derive(Clone, Default)]
pub(super) struct Credential {
    pub(super) username: String,
    pub(super) password: String,
    pub(super) certificate: String,
    pub(super) key: String,
    pub(super) token: String,
    pub(super) ca: String,
    pub(super) bootstrap: String,
}

impl Credential {
    pub(super) fn of_secret(secret: &Value) -> Self {
        Self::of_files(|name| file(secret, name))
    }

    pub(super) fn of_files(read: impl Fn(&str) -> String) -> Self {
        let [username, password, certificate, key, ca, bootstrap] =
            ["username", "password", "user.crt", "user.key", "ca.crt", "bootstrap-servers"].map(read);
        Self { username, password, certificate, key, token: String::new(), ca, bootstrap }
    }

    /// The name of its User.
    pub(super) fn user(&self) -> &str {
        self.username.trim_start_matches("CN=")
    }

    /// Logs in at this address, and returns the names in `topics` that the client is authorized to use.
    pub(super) async fn permitted_topics(&self, address: &str, topics: &[&str]) -> Result<Vec<String>> {
        let mut config = ClientConfig::plaintext(vec![address.to_owned()]);
        if !self.certificate.is_empty() {
            let chain = CertificateDer::pem_slice_iter(self.certificate.as_bytes()).collect::<Result<_, _>>()?;
            let key = PrivateKeyDer::from_pem_slice(self.key.as_bytes())?;
            config.tls = Some(Tls::from_pem(self.ca.as_bytes())?.without_name_check().with_identity(chain, key)?);
        } else if !self.token.is_empty() {
            config.tls = Some(Tls::from_pem(self.ca.as_bytes())?.without_name_check());
            config.sasl = Some(Sasl::token(Arc::new(self.token.clone())));
        } else if !self.password.is_empty() {
            config.sasl = Some(Sasl::scram(ScramMechanism::Sha512, self.username.clone(), self.password.clone()));
        }
        let names: Vec<_> = topics.iter().map(|name| TopicName::new(name).unwrap()).collect();
        let topics = Client::connect(config).await?.metadata(Some(&names)).await?.topics.into_iter();
        let permitted = topics.filter(|topic| topic.error_code != TOPIC_AUTHORIZATION_FAILED);
        Ok(permitted.filter_map(|topic| Some(topic.name?.to_string())).collect())
    }
}

/// Whether [`Credential::permitted_topics`] has failed since the broker refuses the login.
pub(super) fn is_refusal(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Error::Security { .. }))
}

/// Sends an HTTP request such as `GET /`.
pub(super) async fn call(
    server: (Ipv4Addr, u16),
    request: &str,
    login: Option<&Credential>,
    json: &str,
) -> Result<Response> {
    let (server, request, json) = (SocketAddr::from(server).to_string(), request.to_owned(), json.to_owned());
    let login = login.map(|login| http::basic_login(&login.username, &login.password));
    tokio::task::spawn_blocking(move || {
        let headers: Vec<&str> = login.as_deref().into_iter().chain(["Content-Type: application/json"]).collect();
        http::read(http::send(&server, HTTP_TIMEOUT, &request, &headers, &json)?)
    })
    .await?
}
