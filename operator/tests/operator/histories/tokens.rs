// SPDX-License-Identifier: Apache-2.0
//! Issues the tokens with which pods and people log in. The real API server signs for pods, and the harness's provider for people.

use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::Client;
use kube::api::{Api, PostParams};
use odradek_assembly::config::{Config, KeyLocation, TokenKeySource};
use odradek_e2e::control_plane::ControlPlane;
use odradek_harness::tokens::{SigningKey, TokenProvider};
use serde_json::json;

/// Lifetime of a ServiceAccount's token, which is longer than a batch of histories.
const TOKEN_SECONDS: i64 = 4 * 3600;

/// The issuers of all histories that share an API server.
pub(super) struct Issuers {
    pub(super) people: Arc<TokenProvider>,
    api_server: String,
}

impl Issuers {
    /// Starts the provider, and writes the files with which the brokers fetch the keys of the API server.
    pub(super) async fn start(plane: &ControlPlane, client: &Client) -> Result<Self> {
        // In the files of a pod, the kubelet of these tests replaces 127.0.0.1 by that pod's address.
        let people = TokenProvider::start_on(Ipv4Addr::new(127, 0, 0, 2), None, SigningKey::ed25519("people")?)?;
        let account: ServiceAccount = serde_json::from_value(json!({"metadata": {"name": "broker"}}))?;
        Api::namespaced(client.clone(), "default").create(&PostParams::default(), &account).await?;
        std::fs::write(people.folder().join("token"), of_pod(client, "default", "broker", &[]).await?)?;
        std::fs::write(people.folder().join("ca.crt"), plane.authority().certificate())?;
        Ok(Self { people, api_server: plane.server().to_owned() })
    }

    /// Replaces the address of the API server and the files of a pod in the configuration of a broker.
    pub(super) fn redirect(&self, config: &mut Config) {
        for tokens in config.listeners.iter_mut().filter_map(|listener| listener.sasl.as_mut()?.tokens.as_mut()) {
            if tokens.settings.is_for_service_accounts {
                let [token, authorities] = ["token", "ca.crt"].map(|file| self.people.folder().join(file));
                let location = KeyLocation::ApiServer { url: self.api_server.clone(), token };
                tokens.keys = TokenKeySource::Url { location, authorities };
            }
        }
    }

    /// Returns an access token whose claim `groups` contains only this group.
    pub(super) fn of_person(&self, group: &str) -> Result<String> {
        self.people.token_with(&json!({"sub": format!("{group}@example.com"), "groups": [group]}))
    }
}

/// The token that the kubelet would project into a pod. Fails if the ServiceAccount does not exist.
pub(super) async fn of_pod(client: &Client, namespace: &str, account: &str, audiences: &[&str]) -> Result<String> {
    let request: TokenRequest =
        serde_json::from_value(json!({"spec": {"audiences": audiences, "expirationSeconds": TOKEN_SECONDS}}))?;
    let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), namespace);
    let response = accounts.create_token_request(account, &PostParams::default(), &request).await?;
    Ok(response.status.context("no token")?.token)
}
