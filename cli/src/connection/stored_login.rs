// SPDX-License-Identifier: Apache-2.0
//! Stores the tokens of `odradek login` in a file, and renews them.
//!
//! The name of the file is a hash of the provider and the cluster's addresses. Settings that name another provider or
//! another cluster therefore never find the tokens.
use std::fs::{DirBuilder, File, TryLockError};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, ensure};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use odradek_client::oauth::{RENEWAL_PAUSE, TokenError, TokenFuture, Tokens, renewal_times};
use odradek_client::{ClientConfig, TokenSource};
use odradek_http::Uri;
use odradek_service::secure_url;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::device_flow::Provider;
use super::files::{self, Files};
use super::properties::Properties;
use super::{jaas, profile, stores};

/// The setting for the tokens of programs, which excludes a stored login.
pub(super) const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
/// The setting that makes a file use the tokens of `odradek login`.
pub(super) const ISSUER: &str = "odradek.login.issuer";
const CLIENT_ID: &str = "odradek.login.client.id";
const SCOPE: &str = "odradek.login.scope";
const NEXT_STEP: &str = "run `odradek login` with the same --profile or --command-config";
/// How long a command waits for the lock. Another command holds it for one request, whose timeout is 10 s.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between two attempts to get the lock, which is about the time of a request to a provider.
const LOCK_BACKOFF: Duration = Duration::from_millis(50);

/// The login of this user at one provider for one cluster. It need not exist yet.
#[derive(Clone)]
pub(crate) struct StoredLogin {
    pub(crate) provider: Provider,
    folder: PathBuf,
    name: String,
}

/// The content of the file. Has no `Debug`, since it contains the tokens.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stored {
    /// The endpoint that has issued the tokens. The refresh token is sent nowhere else.
    token_endpoint: String,
    access_token: String,
    refresh_token: Option<String>,
    renew: SystemTime,
    expires: SystemTime,
}

impl Stored {
    fn new(token_endpoint: String, tokens: Tokens) -> Self {
        let (renew, expires) = renewal_times(tokens.lifetime);
        Self { token_endpoint, access_token: tokens.access_token, refresh_token: tokens.refresh_token, renew, expires }
    }
}

impl StoredLogin {
    /// `None` if the settings name no issuer. `cluster` was made from the same settings.
    pub(super) fn of(settings: &Properties, cluster: &ClientConfig, files: &mut Files) -> Result<Option<Self>> {
        let Some(issuer) = settings.get(ISSUER) else { return Ok(None) };
        let url = secure_url(issuer).filter(|url| url.query().is_none() && !issuer.contains('@'));
        let url = url.with_context(|| format!("{ISSUER} must be a URL with https://, without a login or a query"))?;
        let has_sasl = settings.get("security.protocol").is_some_and(|name| name.to_uppercase().starts_with("SASL_"));
        ensure!(
            has_sasl && settings.get("sasl.mechanism") == Some("OAUTHBEARER"),
            "{ISSUER} needs security.protocol=SASL_SSL and sasl.mechanism=OAUTHBEARER"
        );
        ensure!(settings.get(TOKEN_URL).is_none(), "set either {ISSUER} or {TOKEN_URL}");
        ensure!(!cluster.bootstrap.is_empty(), "{ISSUER} needs bootstrap.servers, since a login is for one cluster");
        // As for client credentials, the provider has its own `ssl.*` settings, in the login module.
        let options = settings.get("sasl.jaas.config").map(jaas::options).transpose()?.unwrap_or_default();
        let tls = (url.scheme_str() == Some("https")).then(|| stores::tls(&options, files).context("sasl.jaas.config"));
        let provider = Provider {
            issuer: issuer.to_owned(),
            client_id: settings.get(CLIENT_ID).with_context(|| format!("{ISSUER} needs {CLIENT_ID}"))?.to_owned(),
            scope: settings.get(SCOPE).unwrap_or("openid").to_owned(),
            tls: tls.transpose()?,
        };
        let mut addresses = cluster.bootstrap.clone();
        addresses.sort();
        // The key names everything that receives the tokens, so that another file cannot send them elsewhere.
        let registry = settings.get("schema.registry.url");
        let key = json!([issuer, provider.client_id, provider.scope, addresses, cluster.tls.is_some(), registry]);
        let name = URL_SAFE_NO_PAD.encode(digest(&SHA256, key.to_string().as_bytes()));
        let folder = profile::user_folder("XDG_STATE_HOME", ".local/state");
        let folder = folder.context("neither XDG_STATE_HOME nor HOME is set")?.join("odradek/logins");
        Ok(Some(Self { provider, folder, name }))
    }

    /// Replaces the stored tokens with the ones that `endpoint` has just issued.
    pub(crate) async fn save(&self, endpoint: &Uri, tokens: Tokens) -> Result<()> {
        let _lock = self.lock().await?;
        self.write(&Stored::new(endpoint.to_string(), tokens))
    }

    /// Removes the tokens. Returns whether there were any.
    pub(crate) async fn remove(&self) -> Result<bool> {
        // Without the lock, a renewal in progress would write the file again.
        let (_lock, path) = (self.lock().await?, self.path("json"));
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            removed => removed.map(|()| true).with_context(|| format!("cannot remove {}", path.display())),
        }
    }

    fn path(&self, extension: &str) -> PathBuf {
        self.folder.join(&self.name).with_extension(extension)
    }

    /// Excludes other commands, and other tasks of this one, until the result is dropped. The lock has a file of its own,
    /// since each write replaces the file of the tokens.
    async fn lock(&self) -> Result<File> {
        let (path, deadline) = (self.path("lock"), Instant::now() + LOCK_TIMEOUT);
        let context = || format!("cannot lock {}", path.display());
        DirBuilder::new().recursive(true).mode(0o700).create(&self.folder).with_context(context)?;
        let file = File::options().create(true).append(true).mode(0o600).open(&path).with_context(context)?;
        loop {
            match file.try_lock() {
                Err(TryLockError::WouldBlock) if Instant::now() < deadline => sleep(LOCK_BACKOFF).await,
                outcome => return outcome.map(|()| file).with_context(context),
            }
        }
    }

    fn read(&self) -> Result<Stored, TokenError> {
        let path = self.path("json");
        if path.try_exists().is_ok_and(|exists| !exists) {
            return Err(login_needed("you are not logged in to this cluster"));
        }
        let content = files::read(&path).map_err(|error| temporary(&error))?;
        // The parser's error could quote a token.
        serde_json::from_slice(&content).map_err(|_| login_needed(&format!("{} is damaged", path.display())))
    }

    /// Needs the lock.
    fn write(&self, stored: &Stored) -> Result<()> {
        let path = self.path("json");
        let content = serde_json::to_vec(stored)?;
        replace(&self.path("new"), &path, &content).with_context(|| format!("cannot write {}", path.display()))
    }

    /// If the provider issues no new token, the current one stays in use until it expires.
    async fn renew(&self) -> Result<String, TokenError> {
        let _lock = self.lock().await.map_err(|error| temporary(&error))?;
        // Another command may have used the refresh token meanwhile, and a provider may accept it only once.
        let mut stored = self.read()?;
        if SystemTime::now() < stored.renew {
            return Ok(stored.access_token);
        }
        // If the next refresh token cannot be stored, the present one must not be used up.
        self.write(&stored).map_err(|error| temporary(&error))?;
        match self.refresh(&stored).await {
            Ok(mut tokens) => {
                tokens.refresh_token = tokens.refresh_token.or(stored.refresh_token);
                stored = Stored::new(stored.token_endpoint, tokens);
            }
            Err(error) if SystemTime::now() >= stored.expires => return Err(error),
            Err(_) => stored.renew = stored.expires.min(SystemTime::now() + RENEWAL_PAUSE),
        }
        self.write(&stored).map_err(|error| temporary(&error))?;
        Ok(stored.access_token)
    }

    async fn refresh(&self, stored: &Stored) -> Result<Tokens, TokenError> {
        let (Some(token), Some(url)) = (&stored.refresh_token, secure_url(&stored.token_endpoint)) else {
            return Err(login_needed("your login has expired"));
        };
        let grant = [("grant_type", "refresh_token"), ("refresh_token", token)];
        self.provider.endpoint(url).request(&grant).await.map_err(|error| {
            if error.is_permanent {
                login_needed(&format!("your login has expired: {error}"))
            } else {
                TokenError { reason: format!("cannot renew your login: {error}; try again later"), ..error }
            }
        })
    }
}

impl TokenSource for StoredLogin {
    fn token(&self) -> TokenFuture<'_> {
        Box::pin(async {
            let stored = self.read()?;
            if SystemTime::now() < stored.renew {
                return Ok(stored.access_token);
            }
            // A task, so that a cancelled caller does not lose the response with the next refresh token.
            let login = self.clone();
            let renewed = tokio::spawn(async move { login.renew().await }).await;
            renewed.unwrap_or_else(|error| Err(temporary(&error.into())))
        })
    }
}

/// Replaces a file by way of `new`, so that a reader sees either the old or the whole new content.
fn replace(new: &Path, path: &Path, content: &[u8]) -> std::io::Result<()> {
    let mut file = File::options().create(true).write(true).truncate(true).mode(0o600).open(new)?;
    file.write_all(content)?;
    file.sync_all()?;
    std::fs::rename(new, path)
}

fn login_needed(cause: &str) -> TokenError {
    TokenError { reason: format!("{cause}; {NEXT_STEP}"), is_permanent: true }
}

fn temporary(error: &anyhow::Error) -> TokenError {
    TokenError { reason: format!("{error:#}"), is_permanent: false }
}
