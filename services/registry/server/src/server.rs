// SPDX-License-Identifier: Apache-2.0
//! Starts the service, and handles what all requests share: the origin check, the login, the context prefix in the
//! path, the limits, and the format of errors.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Router};
use odradek_client::RecordMemory;
use odradek_registry::MAX_SCHEMA_BYTES;
use odradek_service::{
    Accounts, BodyLimit, Endpoints, Guard, Limit, Peer, Refusal, Server, Service, Sessions, Settings, Size, StartError,
    count_response, read_body,
};
use tower::ServiceExt as _;

use crate::audit::Audit;
use crate::call::Admission;
use crate::error::{ApiError, MEDIA_TYPE};
use crate::instance::Instance;
use crate::options::Options;
use crate::permissions::Permissions;
use crate::workers::Workers;
use crate::{api, metrics};

/// One thread serves while the other one replays the log. With the connections to the brokers, the sockets stay below the
/// usual limit of 1,024. Requests and the departure from the group end within a pod's grace period of 30 s.
const SETTINGS: Settings =
    Settings { name: "registry", threads: 2, max_connections: 512, stop_timeout: Duration::from_secs(12) };
/// The largest schema with each byte escaped, and its references and rules.
const MAX_BODY_BYTES: usize = 2 * MAX_SCHEMA_BYTES + (256 << 10);
/// All large requests in memory. Each is kept as bytes, as a schema, and as its canonical text.
const MAX_BODIES_BYTES: usize = 6 * MAX_BODY_BYTES;

/// Starts an instance on threads of its own. It listens at once, and is ready when it has read the topic.
///
/// # Errors
/// Returns [`StartError::Anonymous`] if other machines could reach the service without a login and `allow_anonymous` is
/// not set. Also fails if a thread cannot be started.
pub fn start(endpoints: Endpoints, options: Options) -> Result<Server, StartError> {
    if options.login.is_none() && !options.allow_anonymous {
        endpoints.require_loopback(&options.public_urls)?;
    }
    let guard = Guard::new(&endpoints, options.public_urls.clone());
    let workers = Workers::start().map_err(StartError::Io)?;
    let audit = Audit::start(options.audit_output).map_err(StartError::Io)?;
    Server::start(SETTINGS, endpoints, move |_| {
        let (instance, shutdown) = Instance::start(&options, workers, audit);
        let (log, metrics, is_lazy) =
            (Arc::clone(&instance.log), metrics::registry(&instance), options.peers.is_none());
        let readiness = Box::new(move || {
            if is_lazy || log.is_loaded() {
                return Ok(());
            }
            Err(log.problem().map_or_else(|| format!("reading topic {}", log.partition.topic), |error| error.message))
        });
        let limit = Arc::new(Limit::new(SETTINGS.name, "large requests", Size::Bytes(MAX_BODIES_BYTES)));
        let routes = api::router().layer(from_fn_with_state(BodyLimit { max_bytes: MAX_BODY_BYTES, limit }, read_body));
        let sessions = options.login.map(|listener| Sessions::new(SETTINGS.name, listener, RecordMemory::default()));
        let front = Frontend {
            guard,
            accounts: sessions.map(|sessions| Accounts::start(sessions, None)),
            responses: Limit::new(SETTINGS.name, "large responses", Size::Bytes(2 * api::MAX_LIST_BYTES)),
            routes: routes.with_state(instance),
        };
        Service {
            readiness,
            metrics,
            shutdown,
            ..Service::new(Router::new().fallback(serve).with_state(Arc::new(front)))
        }
    })
}

/// What a request passes before it is routed.
struct Frontend {
    guard: Guard,
    /// `None` without a login.
    accounts: Option<Arc<Accounts>>,
    responses: Limit,
    routes: Router,
}

async fn serve(State(frontend): State<Arc<Frontend>>, Extension(peer): Extension<Peer>, request: Request) -> Response {
    let mut response = frontend.route(&peer, request).await.unwrap_or_else(Refusal::into_response);
    let status = response.status();
    if status == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"schema-registry\""));
    }
    if !status.is_success() && response.headers().get(CONTENT_TYPE).is_none_or(|name| name != MEDIA_TYPE) {
        let refusal = response.extensions_mut().remove::<Refusal>();
        let error = refusal.map_or_else(|| ApiError::of_status(status, format!("HTTP {status}")), ApiError::from);
        response.headers_mut().remove(CONTENT_LENGTH);
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
        *response.body_mut() = error.into_response().into_body();
    }
    response
}

impl Frontend {
    async fn route(&self, peer: &Peer, mut request: Request) -> Result<Response, Refusal> {
        self.guard.admit(request.headers())?;
        let caller = match (&self.accounts, request.headers().get(AUTHORIZATION).cloned()) {
            (Some(accounts), Some(header)) => Some(Box::pin(accounts.authorize(peer, header.as_bytes())).await?),
            // Commands check that a registry belongs to their cluster before they send credentials to it.
            (Some(_), None) if request.uri().path() == "/v1/metadata/id" => {
                *request.body_mut() = Body::empty();
                request.headers_mut().clear();
                None
            }
            (Some(_), None) => {
                let detail =
                    "Unauthorized: send the password (Basic) or the token (Bearer) of an account of the cluster";
                return Err(Refusal::new(StatusCode::UNAUTHORIZED, detail));
            }
            (None, _) => None,
        };
        let (uri, limit_key) = (request.uri().clone(), peer.limit_key());
        let (context, path) = split_context(uri.path(), request.method());
        *request.uri_mut() =
            path.parse().map_err(|_| Refusal::new(StatusCode::BAD_REQUEST, "the path is malformed"))?;
        let (permissions, address) = (Permissions(caller), peer.address);
        let admission = Admission { permissions, address, limit_key: limit_key.clone(), context, uri };
        request.extensions_mut().insert(admission);
        let Ok(response) = self.routes.clone().oneshot(request).await;
        count_response(&self.responses, &limit_key, response).await
    }
}

/// Separates the prefix `/contexts/NAME` from a path. Removes the empty segments that a URL with a trailing slash causes.
fn split_context(path: &str, method: &Method) -> (String, String) {
    let path = path.trim_matches('/');
    // In `DELETE /contexts/NAME`, the context is the object of the request instead of a prefix.
    let rest = path.strip_prefix("contexts/").filter(|rest| rest.contains('/') || *method != Method::DELETE);
    let Some(rest) = rest else { return (String::new(), format!("/{path}")) };
    let (context, path) = rest.split_once('/').unwrap_or((rest, ""));
    // These characters have a meaning in a form, but none in a path.
    let context = context.replace('+', "%2B").replace('=', "%3D").replace('&', "%26");
    let context = form_urlencoded::parse(context.as_bytes()).next().unwrap_or_default().0;
    (context.trim_matches(':').to_owned(), format!("/{}", path.trim_start_matches('/')))
}
