// SPDX-License-Identifier: Apache-2.0
//! Reads the certificates of listeners and the keys of the operator and of OAuth providers, and reloads them while the
//! broker runs.
//!
//! When a certificate is replaced, existing connections stay open and new connections use the new certificate.
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use odradek_disk::Disk;
use odradek_net::listener::ListenerSecurity;
use odradek_net::sasl_session::SaslSettings;
use odradek_net::tls::{TlsFiles, TlsServer};
use odradek_net::token_keys::{KeyEndpoint, TokenKeys};
use odradek_net::turns::Turns;
use odradek_peers::{PRIVATE_LISTENER, PeerIdentity};
use odradek_security::sasl::{PasswordChecker, TokenVerifier};
use odradek_server::metrics::Metrics;
use odradek_wire::client::tls::TlsClient;
use tokio_util::sync::CancellationToken;

use crate::cluster_secret;
use crate::config::{Config, ConfigError, ListenerConfig, SaslConfig, TlsConfig, TokenConfig, TokenKeySource};
use crate::followed_files::{self, follow};
use crate::system::SystemClock;

/// Maximum size of a file. The system's list of authorities has 200 kB.
const MAX_BYTES: usize = 1024 * 1024;
/// Interval between reads, which cost microseconds: the files are small and in the page cache.
const INTERVAL: Duration = Duration::from_secs(2);

/// Reads the files of a listener.
pub(crate) fn load(
    listener: &ListenerConfig,
    config: &Config,
    passwords: &Arc<PasswordChecker>,
    disk: &dyn Disk,
) -> Result<ListenerSecurity, ConfigError> {
    let is_private = |listener: &ListenerConfig| listener.name == PRIVATE_LISTENER;
    let tls = listener.tls.as_ref().map(|tls| load_tls(tls, is_private(listener), disk)).transpose()?;
    let sasl = listener.sasl.as_ref().map(|sasl| load_sasl(sasl, listener, config, passwords, disk)).transpose()?;
    let allows_plaintext = listener.tls.as_ref().is_some_and(|tls| tls.allows_plaintext);
    // Without that, the private listener would be a way around the authentication on the others.
    let requires_cluster_secret = is_private(listener)
        && config.listeners.iter().any(|other| !is_private(other) && other.requires_authentication());
    let (tls, sasl, reserves_names) = (tls.map(Arc::new), sasl.map(Arc::new), reserves_names(listener, config));
    Ok(ListenerSecurity { tls, allows_plaintext, sasl, requires_cluster_secret, reserves_names })
}

/// All listeners share one space of names, so only a listener for ServiceAccounts may accept their names.
fn reserves_names(listener: &ListenerConfig, config: &Config) -> bool {
    !listener.is_for_service_accounts() && config.listeners.iter().any(ListenerConfig::is_for_service_accounts)
}

/// Reads the certificates for connections to other brokers: those of the private listener, if it has any.
pub(crate) fn load_tls_client(config: &Config, disk: &dyn Disk) -> Result<Option<Arc<TlsClient>>, ConfigError> {
    let private = config.listeners.iter().find(|listener| listener.name == PRIVATE_LISTENER);
    let Some(tls) = private.and_then(|listener| listener.tls.as_ref()) else { return Ok(None) };
    let client = TlsClient::new(&read_tls(tls, disk)?, tls.allows_plaintext);
    client.map(|client| Some(Arc::new(client))).map_err(|error| invalid(&tls.certificate, &error))
}

fn load_tls(tls: &TlsConfig, is_private: bool, disk: &dyn Disk) -> Result<TlsServer, ConfigError> {
    let files = read_tls(tls, disk)?;
    let server = if is_private {
        TlsServer::private(&files)
    } else {
        TlsServer::new(&files, tls.client_auth, tls.principal_mapping.clone())
    };
    let server = server.map_err(|error| invalid(&tls.certificate, &error))?;
    if let Some(path) = &tls.operator_keys {
        server.set_operator_keys(&read_file(path, disk)?).map_err(|error| invalid(path, &error))?;
    }
    Ok(server)
}

fn load_sasl(
    sasl: &SaslConfig,
    listener: &ListenerConfig,
    config: &Config,
    passwords: &Arc<PasswordChecker>,
    disk: &dyn Disk,
) -> Result<SaslSettings, ConfigError> {
    let tokens = sasl.tokens.as_ref().map(|tokens| load_tokens(tokens, disk)).transpose()?.map(Arc::new);
    let token_keys = match (&tokens, &sasl.tokens) {
        (Some(verifier), Some(TokenConfig { keys: TokenKeySource::Url { location, authorities }, .. })) => {
            let time = |name: &str| config.settings.time(&format!("sasl.oauthbearer.jwks.endpoint.{name}"));
            let endpoint = KeyEndpoint {
                location: location.clone(),
                stored: config.data_folder.join(format!("oauth-keys-{}.json", listener.name.replace(['/', '\0'], "_"))),
                authorities: authorities.clone(),
                refresh: time("refresh.ms"),
                min_back_off: time("retry.backoff.ms"),
                max_back_off: time("retry.backoff.max.ms"),
            };
            Some(Arc::new(TokenKeys::new(endpoint, Arc::clone(verifier))))
        }
        _ => None,
    };
    let max_session = config.settings.time("connections.max.reauth.ms");
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Ok(SaslSettings {
        mechanisms: sasl.mechanisms.clone(),
        max_session: (!max_session.is_zero()).then_some(max_session),
        passwords: Arc::clone(passwords),
        tokens,
        token_keys,
        // Half of the cores stay free for requests.
        computing: Turns::new(cores.div_ceil(2)),
        reserves_names: reserves_names(listener, config),
    })
}

fn load_tokens(tokens: &TokenConfig, disk: &dyn Disk) -> Result<TokenVerifier, ConfigError> {
    let problem = |problem: String| ConfigError::Value { key: "oauthBearer".to_owned(), problem };
    let verifier = TokenVerifier::new(tokens.settings.clone()).map_err(|error| problem(error.to_string()))?;
    if let TokenKeySource::File(path) = &tokens.keys {
        verifier.replace_keys(&read_file(path, disk)?).map_err(|error| invalid(path, &error))?;
    }
    Ok(verifier)
}

/// The checker of passwords. Its secret is the same after a restart.
pub(crate) fn password_checker(identity: &PeerIdentity) -> Arc<PasswordChecker> {
    Arc::new(match &identity.secret {
        Some(secret) => PasswordChecker::new(&cluster_secret::for_unknown_users(secret)),
        None => PasswordChecker::new(identity.directory_id.0.as_bytes()),
    })
}

/// Uses the files of a listener again whenever they change, until `stopped`. `client` has the same certificates.
pub(crate) async fn keep_current(
    security: ListenerSecurity,
    client: Option<Arc<TlsClient>>,
    listener: ListenerConfig,
    disk: Arc<dyn Disk>,
    metrics: Arc<Metrics>,
    stopped: CancellationToken,
) {
    let certificate = async {
        let (Some(server), Some(tls)) = (&security.tls, listener.tls.clone()) else { return };
        let read = move |disk: &dyn Disk| read_tls(&tls, disk);
        let replace = |files: &TlsFiles| {
            let replaced = server.replace(files).and_then(|()| client.as_ref().map_or(Ok(()), |c| c.replace(files)));
            metrics.certificate_expires(&listener.name, server.expires_at());
            replaced.map_err(|error| error.to_string())
        };
        follow(&format!("certificate of listener {}", listener.name), INTERVAL, &disk, read, replace).await;
    };
    // On their own, so that an invalid certificate does not delay them.
    let operator_keys = async {
        let path = listener.tls.as_ref().and_then(|tls| tls.operator_keys.clone());
        let (Some(server), Some(path)) = (&security.tls, path) else { return };
        let read = move |disk: &dyn Disk| read_file(&path, disk);
        let replace = |keys: &Vec<u8>| server.set_operator_keys(keys).map_err(|error| error.to_string());
        follow("public keys of the operator", INTERVAL, &disk, read, replace).await;
    };
    let token_keys = async {
        let Some(sasl) = &security.sasl else { return };
        if let Some(keys) = &sasl.token_keys {
            keys.keep_current(&disk, &SystemClock).await;
        }
        let file = listener.sasl.as_ref().and_then(|sasl| sasl.tokens.clone()).map(|tokens| tokens.keys);
        let (Some(verifier), Some(TokenKeySource::File(path))) = (&sasl.tokens, file) else { return };
        let read = move |disk: &dyn Disk| read_file(&path, disk);
        let replace = |keys: &Vec<u8>| verifier.replace_keys(keys).map(drop).map_err(|error| error.to_string());
        follow(&format!("OAuth keys of listener {}", listener.name), INTERVAL, &disk, read, replace).await;
    };
    tokio::select! {
        _ = async { tokio::join!(certificate, operator_keys, token_keys) } => {}
        () = stopped.cancelled() => {}
    }
}

fn read_tls(tls: &TlsConfig, disk: &dyn Disk) -> Result<TlsFiles, ConfigError> {
    Ok(TlsFiles {
        certificate: read_file(&tls.certificate, disk)?,
        key: read_file(&tls.key, disk)?,
        client_ca: tls.client_ca.as_deref().map(|path| read_file(path, disk)).transpose()?,
    })
}

fn read_file(path: &Path, disk: &dyn Disk) -> Result<Vec<u8>, ConfigError> {
    followed_files::read(path, MAX_BYTES, disk).map_err(|problem| invalid(path, &problem))
}

fn invalid(path: &Path, problem: &dyn std::fmt::Display) -> ConfigError {
    ConfigError::Value { key: path.display().to_string(), problem: problem.to_string() }
}
