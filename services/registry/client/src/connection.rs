// SPDX-License-Identifier: Apache-2.0
//! Requests to the instances of a registry: addresses, login and retries.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use odradek_client::{Sasl, Tls};
use odradek_http::{HttpClient, Method, Request, Response, StatusCode, Uri, Url, header, proxy_server};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use crate::error::Error;

/// Says for whom a change is made. Odradek's registry writes it to its audit log, and others ignore it.
const VIA_HEADER: &str = "odradek-via";
const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// Size of a response: a schema of 1 MiB with each byte escaped in six, or the names of 100,000 subjects.
pub const MAX_RESPONSE_BYTES: usize = 8 << 20;
/// Timeout of a GET at one instance, which responds from memory.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a GET is repeated: enough to reach another instance behind the same address.
const READ_RETRY_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of other requests, and how long they are repeated: the elections of a partition's and of the registry's leader.
const WRITE_TIMEOUT: Duration = Duration::from_secs(45);
const RETRY_PAUSE: Duration = Duration::from_millis(300);
/// Every registry serves this path, and responds with an error code of its own, because ids count from 1.
const PROBE_PATH: &str = "/schemas/ids/0";

/// Shortens the groups of a token for the keys of caches. Its seed is random, so a caller cannot cause a collision.
static GROUP_HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// The account at a registry.
#[derive(Clone, Debug)]
pub enum Login {
    /// The registry gets no credentials, also if it asks for them.
    Anonymous,
    /// The account at the brokers, or none. A service replaces it with that of its caller.
    Cluster(Option<Sasl>),
    /// An account that only the registry has.
    Separate(Sasl),
}

/// A client of a registry. Clones share their connections.
#[derive(Clone)]
pub struct Registry {
    /// Not empty. Without credentials, and without a slash at the end.
    urls: Arc<[String]>,
    /// The index of the instance that is asked first.
    preferred: Arc<AtomicUsize>,
    /// Whether the registry has refused a request without credentials.
    requires_login: Arc<AtomicBool>,
    http: HttpClient,
    login: Login,
    /// Whether the connections have a client certificate, which a registry may take for the account.
    has_certificate: bool,
    /// Set by [`Self::get_with_new_fields`].
    accepts_new_fields: bool,
    /// Set by [`Self::for_caller`].
    pub(crate) caller: Option<String>,
    /// Set by [`Self::via`].
    via: Option<String>,
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Registry").field("urls", &self.urls).field("login", &self.login).finish_non_exhaustive()
    }
}

impl Registry {
    /// `urls` are separated by commas, as in `schema.registry.url`. `USER:PASSWORD@` in a URL replaces `login`.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if a URL is malformed, does not use `http` or `https`, or contains a query.
    pub fn new(urls: &str, tls: Option<Tls>, mut login: Login) -> Result<Self, Error> {
        let invalid = || Error::Invalid("the URL of a schema registry is http://HOST:PORT or https://HOST:PORT".into());
        let mut parsed = Vec::new();
        for text in urls.split(',') {
            let url: Uri = text.trim().parse().map_err(|_| invalid())?;
            let (Some(scheme @ ("http" | "https")), Some(authority), None, false) =
                (url.scheme_str(), url.authority(), url.query(), url.path().contains('@'))
            else {
                return Err(invalid());
            };
            let (account, host) = authority.as_str().rsplit_once('@').unwrap_or(("", authority.as_str()));
            if let Some((user, password)) = account.split_once(':') {
                login = Login::Separate(Sasl::plain(percent_decode(user), percent_decode(password)));
            }
            parsed.push(format!("{scheme}://{host}{}", url.path().trim_end_matches('/')));
        }
        let has_certificate =
            tls.as_ref().is_some_and(Tls::has_identity) && parsed.iter().any(|url| url.starts_with("https:"));
        let http = HttpClient::external(tls.map(|tls| tls.client_config()), WRITE_TIMEOUT);
        Ok(Self {
            urls: parsed.into(),
            preferred: Arc::default(),
            requires_login: Arc::default(),
            http,
            login,
            has_certificate,
            accepts_new_fields: false,
            caller: None,
            via: None,
        })
    }

    /// Never uses an HTTP proxy. That is for a registry in the same process, whose callers' passwords must not leave the machine.
    #[must_use]
    pub fn without_proxy(self) -> Self {
        Self { http: self.http.without_proxy(), ..self }
    }

    /// The URLs without credentials, separated by commas.
    pub fn urls(&self) -> String {
        self.urls.join(",")
    }

    /// Whether [`Self::for_caller`] uses the caller's password or token.
    pub fn uses_cluster_accounts(&self) -> bool {
        matches!(self.login, Login::Cluster(_))
    }

    /// Whether all callers of a service share an account that only the registry has, or a client certificate.
    pub fn has_separate_account(&self) -> bool {
        self.has_certificate || matches!(self.login, Login::Separate(_))
    }

    /// The client for a caller of a service. Cached schemas are not shared between callers, nor between tokens of one user
    /// with different groups.
    #[must_use]
    pub fn for_caller(self, name: &str, sasl: &Sasl) -> Self {
        if !self.uses_cluster_accounts() {
            return self;
        }
        let groups = GROUP_HASHER.hash_one(sasl.identity().map(|identity| identity.groups));
        let caller = Some(format!("{} {groups:016x} {name}", sasl.mechanism()));
        Self { login: Login::Cluster(Some(sasl.clone())), caller, ..self }
    }

    /// Says in each request for whom a service acts, such as `console 203.0.113.7`, for the registry's audit log.
    #[must_use]
    pub fn via(self, via: Option<String>) -> Self {
        Self { via, ..self }
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        self.call(Method::GET, path, &Value::Null).await
    }

    /// As [`Self::get`], with the fields that Confluent's version 8 has added to the response.
    pub(crate) async fn get_with_new_fields<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        let registry = Box::new(Self { accepts_new_fields: true, ..self.clone() });
        registry.get(path).await
    }

    /// Sends a request, whose repetition must do no harm. Null stands for no body.
    pub(crate) async fn call<T: DeserializeOwned>(&self, method: Method, path: &str, body: &Value) -> Result<T, Error> {
        serde_json::from_slice(&self.send(method, path, body).await?)
            .map_err(|error| Error::Unavailable(format!("unexpected response of {}{path}: {error}", self.urls())))
    }

    /// As [`Self::call`], with the bytes of the response. Tries each instance at least once.
    pub(crate) async fn send(&self, method: Method, path: &str, body: &Value) -> Result<Bytes, Error> {
        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        let (begun, is_read, count) = (Instant::now(), method == Method::GET, self.urls.len());
        let (first, mut attempts, mut patience) = (self.preferred.load(Ordering::Relaxed), 0, READ_RETRY_TIMEOUT);
        loop {
            let base = &self.urls[(first + attempts) % count];
            let limit = if is_read { READ_TIMEOUT } else { WRITE_TIMEOUT };
            let error = match timeout(limit, Box::pin(self.send_to_instance(&method, base, path, &body))).await {
                Ok(Ok(response)) if response.status().is_success() => return Ok(response.into_body()),
                Ok(Ok(response)) => refusal(&response),
                Ok(Err(error)) => error,
                Err(_) => Error::Unavailable(format!("{base}{path} did not respond within {} s", limit.as_secs())),
            };
            match error {
                Error::Refused { status: 408 | 429 | 500.., .. } if !is_read => patience = WRITE_TIMEOUT,
                Error::Refused { status: 408 | 429 | 500.., .. } | Error::Unavailable(_) => {}
                _ => return Err(error),
            }
            attempts += 1;
            self.preferred.store((first + attempts) % count, Ordering::Relaxed);
            if attempts.is_multiple_of(count) {
                if begun.elapsed() >= patience {
                    return Err(error);
                }
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// A gateway without a backend responds in place of the registry, often with status 404, which must not be taken for
    /// "no such schema". Some registries send the same response for an operation that they lack. An error without an
    /// `error_code` therefore counts only if the registry responds to a probe, and the error then occurs again.
    async fn send_to_instance(
        &self,
        method: &Method,
        base: &str,
        path: &str,
        body: &Bytes,
    ) -> Result<Response<Bytes>, Error> {
        let url = format!("{base}{path}");
        let response = self.send_once(method, &url, body).await?;
        let status = response.status();
        if status.is_success() || is_error_of_registry(&response) {
            return Ok(response);
        }
        if let Some(error) = error_of_proxy(&url, status) {
            return Err(error);
        }
        if refusal(&response).affects_all_requests() {
            return Ok(response);
        }
        // No registry lacks the operations on subjects.
        let may_be_registry = status != StatusCode::NOT_FOUND || !path.starts_with("/subjects");
        let probe = format!("{base}{PROBE_PATH}");
        if may_be_registry && is_error_of_registry(&self.send_once(&Method::GET, &probe, &Bytes::new()).await?) {
            return self.send_once(method, &url, body).await;
        }
        Err(Error::Unavailable(format!("{base} responded with status {status}, but not as a schema registry")))
    }

    async fn send_once(&self, method: &Method, url: &str, body: &Bytes) -> Result<Response<Bytes>, Error> {
        let exchange = |authorization: Option<String>| async move {
            let mut request = Request::builder().method(method).uri(url);
            request = request.header(header::ACCEPT, MEDIA_TYPE).header(header::CONTENT_TYPE, MEDIA_TYPE);
            if self.accepts_new_fields {
                request = request.header("confluent-accept-unknown-properties", "true");
            }
            if let Some(via) = &self.via {
                request = request.header(VIA_HEADER, via);
            }
            if let Some(authorization) = authorization {
                request = request.header(header::AUTHORIZATION, authorization);
            }
            let request = request.body(body.clone()).map_err(|error| Error::Invalid(error.to_string()))?;
            self.http.send(request, MAX_RESPONSE_BYTES).await.map_err(|error| Error::Unavailable(error.to_string()))
        };
        let (Login::Cluster(Some(sasl)) | Login::Separate(sasl)) = &self.login else { return exchange(None).await };
        // A caller's password is sent only to a registry that asks for it.
        if self.caller.is_some() && !self.requires_login.load(Ordering::Relaxed) {
            let response = exchange(None).await?;
            if response.status() != StatusCode::UNAUTHORIZED {
                return Ok(response);
            }
            self.requires_login.store(true, Ordering::Relaxed);
        }
        exchange(sasl.http_authorization().await.map_err(|error| Error::Unavailable(format!("no token: {error}")))?)
            .await
    }

    /// The id of the cluster that stores the schemas. Makes one attempt.
    pub async fn cluster_id(&self) -> Option<String> {
        let url = format!("{}/v1/metadata/id", self.urls[0]);
        let response =
            timeout(READ_TIMEOUT, Box::pin(self.send_once(&Method::GET, &url, &Bytes::new()))).await.ok()?.ok()?;
        let body: Value = serde_json::from_slice(response.body()).ok()?;
        body["scope"]["clusters"]["kafka-cluster"].as_str().map(str::to_owned)
    }
}

fn is_error_of_registry(response: &Response<Bytes>) -> bool {
    response.status() == StatusCode::UNAUTHORIZED
        || serde_json::from_slice::<Value>(response.body()).is_ok_and(|body| body["error_code"].is_i64())
}

/// Without TLS, an HTTP proxy can respond in place of the registry. `None` if no such proxy is in use.
fn error_of_proxy(url: &str, status: StatusCode) -> Option<Error> {
    let url = url.parse::<Url>().ok().filter(|url| url.scheme() == "http")?;
    let proxy = proxy_server(&url).ok()??;
    Some(Error::Unavailable(format!("the HTTP proxy {proxy} responded with status {status}")))
}

fn refusal(response: &Response<Bytes>) -> Error {
    let (status, body) = (response.status(), serde_json::from_slice::<Value>(response.body()).unwrap_or_default());
    Error::Refused {
        status: status.as_u16(),
        code: body["error_code"].as_i64().unwrap_or(status.as_u16().into()),
        message: body["message"].as_str().or(status.canonical_reason()).unwrap_or_default().to_owned(),
    }
}

/// A subject as a segment of a path. URLs cannot contain the segments `.` and `..`, so these names are qualified with the
/// default context.
pub(crate) fn subject_segment(name: &str) -> String {
    if matches!(name, "." | "..") { format!(":.:{name}") } else { percent_encode(name) }
}

/// A name as a segment of a path, or as the value of a parameter.
pub(crate) fn percent_encode(name: &str) -> String {
    form_urlencoded::byte_serialize(name.as_bytes()).collect::<String>().replace('+', "%20")
}

fn percent_decode(text: &str) -> String {
    let field = format!("={}", text.replace('+', "%2B").replace('&', "%26"));
    form_urlencoded::parse(field.as_bytes()).map(|(_, value)| value).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_leave_the_url_and_names_stay_in_their_segment() {
        let parse = |urls| Registry::new(urls, None, Login::Cluster(None));
        let registry = parse("https://a%40b+c:hunter2@one/api/, http://two:8081").unwrap();
        assert_eq!(registry.urls(), "https://one/api,http://two:8081");
        assert!(matches!(&registry.login, Login::Separate(sasl) if sasl.user() == Some("a@b+c")));
        assert!(!format!("{registry:?}").contains("hunter2"));
        for wrong in ["", "localhost:8081", "ftp://a", "http://a?b", "http://a:1/hunter2@b"] {
            assert!(!parse(wrong).unwrap_err().to_string().contains("hunter2"));
        }
        assert_eq!(percent_encode("a/b c+?"), "a%2Fb%20c%2B%3F");
        assert_eq!([".", "..", ".a/"].map(subject_segment), [":.:.", ":.:..", ".a%2F"]);
    }
}
