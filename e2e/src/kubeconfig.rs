// SPDX-License-Identifier: Apache-2.0
//! Kubeconfig files for the admin of a test cluster and for its components.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use k8s_openapi::ByteString;
use kube::client::ConfigExt;
use kube::client::retry::RetryPolicy;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use serde_json::json;
use tower::retry::RetryLayer;
use tower::{BoxError, ServiceBuilder};

use crate::certificates::Identity;

/// How long a connection may wait in the pool. The API server closes a connection after 32 s without a first request, and after
/// 90 s without a further one. A request that is sent at that moment fails, and tests do not repeat their requests.
const MAX_IDLE_TIME: Duration = Duration::from_secs(15);

/// A kubeconfig as JSON (which is YAML) with everything embedded.
pub fn render(server: &str, authority: &str, identity: &Identity) -> String {
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "e2e", "cluster": {"server": server, "certificate-authority-data": base64(authority)}}],
        "users": [{"name": "e2e", "user": {
            "client-certificate-data": base64(&identity.certificate),
            "client-key-data": base64(&identity.key),
        }}],
        "contexts": [{"name": "e2e", "context": {"cluster": "e2e", "user": "e2e"}}],
        "current-context": "e2e",
    })
    .to_string()
}

fn base64(pem: &str) -> ByteString {
    ByteString(pem.as_bytes().to_vec())
}

/// A client for the cluster of a kubeconfig file.
pub async fn client(kubeconfig: &Path) -> Result<Client> {
    client_with(&config(kubeconfig).await?)
}

/// A client for this configuration. Unlike `Client::try_from`, it drops idle connections before the API server does.
pub fn client_with(config: &Config) -> Result<Client> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_connect_timeout(config.connect_timeout);
    let tls = config.rustls_https_connector_with_connector(tcp)?;
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.default_retry.then(|| RetryLayer::new(RetryPolicy::server_retry())))
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(legacy::Client::builder(TokioExecutor::new()).pool_idle_timeout(MAX_IDLE_TIME).build(tls));
    Ok(Client::new(service, &config.default_namespace))
}

/// The configuration of [`client`], for tests that change it.
pub async fn config(kubeconfig: &Path) -> Result<Config> {
    install_tls_provider();
    let file = Kubeconfig::read_from(kubeconfig).with_context(|| format!("reading {}", kubeconfig.display()))?;
    Ok(Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?)
}

/// Sets the TLS provider of the process. Fails only if the test has set one already.
fn install_tls_provider() {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
}
