// SPDX-License-Identifier: Apache-2.0
//! Builds the settings of a REST catalog from the options, and provides its tokens.
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use odradek_capture::{BoxFuture, Error, ErrorKind, RestConfig, TokenSource};
use odradek_client::oauth::{RenewedToken, TokenEndpoint};
use odradek_client::{Tls, TokenSource as _};
use odradek_http::HttpClient;

use super::arguments::CatalogOptions;
use crate::connection::{Files, system_tls};
use crate::output::UsageError;

/// The timeout of one request. A commit makes the catalog write a file of metadata.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn config(options: &CatalogOptions) -> Result<Option<RestConfig>> {
    let (Some(url), Some(namespace)) = (&options.url, &options.namespace) else { return Ok(None) };
    let tls = match &options.catalog_ca_file {
        Some(path) => Tls::from_pem(&Files::default().read(path)?).context("--catalog-ca-file")?,
        None => system_tls(),
    };
    let client = options.catalog_client_id.as_ref().zip(options.catalog_client_secret_file.as_ref());
    let tokens: Option<Arc<dyn TokenSource>> = match (&options.catalog_token_file, client) {
        (Some(path), _) => Some(Arc::new(TokenFile(path.clone()))),
        (None, Some((client_id, secret_file))) => {
            let own = || format!("{}/v1/oauth/tokens", url.trim_end_matches('/')).parse();
            let endpoint = TokenEndpoint {
                url: (options.catalog_token_url.clone().map_or_else(own, Ok))
                    .map_err(|_| UsageError("--catalog is not a URL".to_owned()))?,
                tls: Some(tls.clone()),
                client_id: client_id.clone(),
                client_secret: Some(read_secret(secret_file)?),
                encodes_header: false,
            };
            let scope = options.catalog_scope.clone().unwrap_or_else(|| "catalog".to_owned());
            Some(Arc::new(ClientCredentials(RenewedToken::of_client(endpoint, Some(scope)))))
        }
        (None, None) => None,
    };
    Ok(Some(RestConfig {
        http: HttpClient::external(Some(tls.client_config()), REQUEST_TIMEOUT),
        url: url.clone(),
        warehouse: options.warehouse.clone(),
        namespace: namespace.clone(),
        tokens,
    }))
}

pub(super) fn read_secret(path: &Path) -> Result<String> {
    Ok(String::from_utf8_lossy(&Files::default().read(path)?).trim().to_owned())
}

/// A file that another program may renew, such as the kubelet.
struct TokenFile(PathBuf);

impl TokenSource for TokenFile {
    fn token(&self) -> BoxFuture<'_, Result<String, Error>> {
        let unreadable = |error| ErrorKind::Stopped.because(format!("--catalog-token-file: {error:#}"));
        Box::pin(async move { read_secret(&self.0).map_err(unreadable) })
    }
}

struct ClientCredentials(RenewedToken);

impl TokenSource for ClientCredentials {
    fn token(&self) -> BoxFuture<'_, Result<String, Error>> {
        Box::pin(async move {
            self.0.token().await.map_err(|error| {
                let kind = if error.is_permanent { ErrorKind::Stopped } else { ErrorKind::Unavailable };
                kind.because(format!("cannot get a token for the catalog: {error}"))
            })
        })
    }
}
