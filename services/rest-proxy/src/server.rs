// SPDX-License-Identifier: Apache-2.0
//! Starts the service, and handles what all requests share: the origin check, the login, and the headers that every
//! response carries.
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{ALLOW, AUTHORIZATION, CACHE_CONTROL, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use odradek_service::{Accounts, Caller, Endpoints, Guard, Peer, Server, Service, Sessions, Settings, StartError};
use odradek_wire::{Text, via};
use tokio::time::sleep;
use tower::ServiceExt as _;

use crate::account::AccountTable;
use crate::api;
use crate::call::{Admission, Outcome, no_content};
use crate::consumers::accept_loss_report;
use crate::error::{Api, ApiError, is_retriable};
use crate::limits::{Limits, MAX_CONNECTIONS, SERVICE};
use crate::options::Options;
use crate::proxy::Proxy;
use crate::reading::EventSource;
use crate::replicas::{ID_PATH, REPLICA_HEADER};

/// Threads for requests, if there are as many cores. More load needs more replicas, which also have more memory.
const MAX_THREADS: usize = 4;
/// Longer than the 30 s after which the producer gives a record up.
const STOP_TIMEOUT: Duration = Duration::from_secs(35);
/// Longer than the 60 s for which nginx and AWS's load balancers reuse an idle connection. They answer 502 if it closes
/// while they send a write.
const HEAD_TIMEOUT: Duration = Duration::from_secs(75);
/// Delays the response to a refused login. A loop with wrong passwords then spends its time here, where it uses neither the
/// processor nor the logins of its address, which take a tenth of this time.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);
const OPENAPI_PATH: &str = "/openapi.json";

/// Starts a replica on threads of its own. It is ready at once: without brokers, its errors say more than a load balancer's.
///
/// # Errors
/// Returns [`StartError::Anonymous`] if other machines could reach the service without a login and `allow_anonymous` is
/// not set. Also fails if a thread cannot be started.
pub fn start(endpoints: Endpoints, options: Options) -> Result<Server, StartError> {
    if options.login.is_none() && !options.allow_anonymous {
        endpoints.require_loopback(&options.public_urls)?;
    }
    let guard = Guard::new(&endpoints, options.public_urls.clone()).with_cors(&options.cors_origins);
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS);
    let settings =
        Settings { name: "rest_proxy", threads, max_connections: MAX_CONNECTIONS, stop_timeout: STOP_TIMEOUT };
    let scheme = endpoints.scheme();
    Server::start(settings, endpoints, move |stopping| {
        let limits = Arc::new(Limits::new());
        let proxy = Arc::new(Proxy::new(options, scheme, stopping));
        let (metrics, shutdown) = (proxy.metrics.registry(Arc::clone(&limits)), Box::pin(Arc::clone(&proxy).close()));
        let (login, accounts) = (Login::start(&proxy), AccountTable::new(limits));
        let frontend = Frontend { proxy, guard, login, accounts, routes: LazyLock::new(api::router) };
        Service {
            metrics,
            shutdown,
            head_timeout: HEAD_TIMEOUT,
            ..Service::new(Router::new().fallback(serve).with_state(Arc::new(frontend)))
        }
    })
}

enum Login {
    Anonymous(Caller),
    Required(Arc<Accounts>),
}

impl Login {
    fn start(proxy: &Proxy) -> Self {
        let Options { cluster, login, registry, .. } = &proxy.options;
        let sessions = Sessions::new(SERVICE, login.as_ref().unwrap_or(cluster).clone(), proxy.memory.clone());
        if login.is_none() {
            return Self::Anonymous(sessions.anonymous());
        }
        let needs_passwords = registry.as_ref().is_some_and(|registry| registry.borrow().uses_cluster_accounts());
        Self::Required(Accounts::start(sessions.keep_passwords(needs_passwords), None))
    }

    async fn caller(&self, peer: &Peer, authorization: &[u8]) -> Result<Caller, ApiError> {
        match self {
            Self::Anonymous(caller) => Ok(caller.clone()),
            Self::Required(_) if authorization.is_empty() => Err(ApiError::new(
                40101,
                "send the password (Basic) or the token (Bearer) of an account of the cluster",
            )),
            Self::Required(accounts) => {
                let outcome = accounts.authorize(peer, authorization).await;
                if outcome.as_ref().is_err_and(|refusal| refusal.status.is_client_error()) {
                    sleep(REFUSAL_DELAY).await;
                }
                Ok(outcome?)
            }
        }
    }
}

/// What a request passes before it is routed.
struct Frontend {
    proxy: Arc<Proxy>,
    guard: Guard,
    login: Login,
    accounts: AccountTable,
    /// Most runs of `odradek dev` never need them.
    routes: LazyLock<Router>,
}

async fn serve(State(frontend): State<Arc<Frontend>>, request: Request) -> Response {
    let (api, is_read) = (Api::of_path(request.uri().path()), request.method() == Method::GET);
    let (origin, is_browser) =
        (frontend.guard.cors_origin(request.headers()).cloned(), Guard::is_browser(request.headers()));
    let event_source = EventSource::of(&request);
    let mut response = frontend.route(request).await.unwrap_or_else(|error| error.to_response(api));
    if let Some(retry) = event_source.and_then(|source| source.retry(response.extensions().get()?)) {
        response = retry;
    }
    let (status, headers) = (response.status(), response.headers_mut());
    // A browser would ask for the password, and then add it to the requests of any page.
    if status == StatusCode::UNAUTHORIZED && !is_browser {
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"rest-proxy\""));
    }
    if is_retriable(status) {
        headers.entry(RETRY_AFTER).or_insert(HeaderValue::from_static("1"));
    }
    if is_read {
        headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    }
    if let Some(origin) = origin {
        Guard::share_response(origin, headers);
    }
    response
}

impl Frontend {
    async fn route(&self, mut request: Request) -> Outcome {
        match self.login {
            Login::Anonymous(_) => self.guard.admit_anonymous(request.headers())?,
            Login::Required(_) => self.guard.admit(request.headers())?,
        }
        if let Some(response) = self.guard.preflight(request.method(), request.headers()) {
            return Ok(response);
        }
        let own = self.proxy.replicas.own;
        if request.headers().get(REPLICA_HEADER).is_some_and(|id| id != own.to_string().as_str()) {
            return Err(ApiError::new(421, "the request is for another replica"));
        }
        let (uri, mut source) = (request.uri().clone(), None);
        let path = route_path(uri.path());
        if path != uri.path() {
            *request.uri_mut() = path.parse().map_err(|_| ApiError::bad_request("the path is malformed"))?;
        }
        match path {
            ID_PATH => {
                accept_loss_report(&self.proxy, request.headers());
                return Ok(own.to_string().into_response());
            }
            // The probes of Strimzi's Bridge.
            "/healthy" | "/ready" => return no_content(),
            OPENAPI_PATH => {}
            // The router would run the poll, and discard its records.
            _ if request.method() == Method::HEAD && path.starts_with("/consumers/") && path.ends_with("/records") => {
                return Ok((StatusCode::METHOD_NOT_ALLOWED, [(ALLOW, "GET")]).into_response());
            }
            _ => source = Some(self.admit(&mut request, uri).await?),
        }
        let Ok(response) = via::scope(source, Router::clone(&self.routes).oneshot(request)).await;
        Ok(response)
    }

    /// Returns how the brokers' audit log names the caller's address.
    async fn admit(&self, request: &mut Request, uri: Uri) -> Result<Text, ApiError> {
        let peer: Peer = request.extensions_mut().remove().expect("the server names the peer of each request");
        let peer = peer.behind(&self.proxy.options.trusted_proxies, request.headers());
        let authorization = request.headers().get(AUTHORIZATION).map_or_default(HeaderValue::as_bytes);
        let caller = self.login.caller(&peer, authorization).await?;
        let account = self.accounts.of_caller(&caller, authorization);
        request.extensions_mut().insert(Admission { proxy: Arc::clone(&self.proxy), account, caller, uri });
        Ok(peer.via("rest-proxy"))
    }
}

/// The path in the table. Callers that join URLs add slashes at both ends, and Confluent Cloud has v3 under `/kafka`.
fn route_path(path: &str) -> &str {
    let path = if path.starts_with("//") { &path[1..] } else { path };
    match path.strip_suffix('/').unwrap_or(path) {
        "" => "/",
        "/api/v1/openapi.json" | "/openapi" | "/openapi/v3" => OPENAPI_PATH,
        path => path.strip_prefix("/kafka").filter(|rest| rest.starts_with("/v3/")).unwrap_or(path),
    }
}
