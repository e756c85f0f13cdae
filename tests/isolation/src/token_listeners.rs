// SPDX-License-Identifier: Apache-2.0
//! Adds a listener for people and a listener for pods to the broker. One provider signs the tokens for both, and also stands in
//! for the API server of Kubernetes.

use crate::accounts::OWN_PREFIX;
use crate::cluster::{Cluster, succeeded};
use crate::token_clients::TokenEndpoints;
use anyhow::Result;
use odradek_harness::certificates::Ca;
use odradek_harness::tokens::{SigningKey, TokenProvider};
use odradek_harness::{TIMEOUT, eventually, ports};
use odradek_wire::messages::{AclCreation, CreateAclsRequest};
use serde_json::json;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// The members of this group may do everything with topics whose names begin with [`OWN_PREFIX`].
pub(crate) const TENANT_GROUP: &str = "tenant";
/// A ServiceAccount in another namespace than the attacker's.
const VICTIM_POD: &str = "system:serviceaccount:victim:shop";

impl Cluster {
    /// Restarts the broker with both listeners. The broker can fetch the provider's keys until the result is dropped.
    pub(crate) fn add_token_listeners(
        &mut self,
        sign_attackers: impl FnOnce(&TokenProvider) -> Result<Vec<String>>,
    ) -> Result<Arc<TokenProvider>> {
        let ca = Ca::new("provider")?;
        let provider = TokenProvider::start_on(Ipv4Addr::LOCALHOST, Some(&ca), SigningKey::ed25519("known")?)?;
        let authority = provider.folder().join("ca.crt");
        std::fs::write(&authority, ca.pem())?;
        std::fs::write(provider.folder().join("token"), "the token of the broker")?;
        let [people, pods] = ports::free()?.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let issuer = &provider.issuer;
        let of_people = json!({"issuer": issuer, "keysCa": authority, "audience": ["kafka"], "groupsClaim": "groups"});
        let of_pods = json!({"apiServer": issuer, "credentialsDirectory": provider.folder(), "audience": "kafka"});
        self.reconfigure(|config| {
            let Some(listeners) = config["listeners"].as_array_mut() else { return };
            let tls = listeners.iter().find(|listener| listener["name"] == "plain").map(|plain| plain["tls"].clone());
            let sasl = |key: &str, settings| json!({"mechanisms": ["OAUTHBEARER"], key: settings});
            listeners.push(json!({"name": "people", "bind": people, "sasl": sasl("oauthBearer", of_people)}));
            listeners.push(json!({"name": "pods", "bind": pods, "tls": tls, "sasl": sasl("serviceAccounts", of_pods)}));
        })?;
        self.allow_prefixes([
            (format!("Group:{TENANT_GROUP}"), OWN_PREFIX.to_owned()),
            (format!("User:{VICTIM_POD}"), "shop-".to_owned()),
        ])?;
        let tokens = TokenEndpoints {
            people,
            pods,
            victim_person: provider.token_with(&json!({"sub": "alice", "groups": ["staff"]}))?,
            victim_pod: provider.token_with(&json!({"sub": VICTIM_POD}))?,
            attackers: sign_attackers(&provider)?,
        };
        // The broker is ready before it has fetched the keys.
        let tls = self.endpoints.files.load()?;
        self.process.eventually(TIMEOUT, || tokens.log_in_person(&tokens.victim_person, TIMEOUT))?;
        eventually(TIMEOUT, || tokens.log_in_pod(&tokens.victim_pod, &tls, TIMEOUT))?;
        self.endpoints.tokens = Some(tokens);
        Ok(provider)
    }

    /// Allows each principal everything with the topics that have its prefix.
    pub(crate) fn allow_prefixes(&self, permissions: impl IntoIterator<Item = (String, String)>) -> Result<()> {
        let allow = |(principal, prefix): (String, String)| AclCreation {
            // A topic, a prefix, all operations, and allowed (`ResourceType`, `PatternType`, `AclOperation`, `AclPermissionType`).
            resource_type: 2,
            resource_pattern_type: 4,
            operation: 2,
            permission_type: 3,
            resource_name: prefix.into(),
            principal: principal.into(),
            host: "*".into(),
        };
        let request = CreateAclsRequest { creations: permissions.into_iter().map(allow).collect() };
        succeeded(self.administrator()?.call(&request, 3)?.results.iter().map(|result| result.error_code))
    }
}
