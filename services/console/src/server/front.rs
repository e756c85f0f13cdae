// SPDX-License-Identifier: Apache-2.0
//! The routes that belong to no cluster: the list of clusters, the probes below a path, and the response to a request
//! outside of that path.
use std::future::ready;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::header::HOST;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::get;
use odradek_service::is_loopback;

use crate::base_path::BasePath;
use crate::render::theme;
use crate::site::Place;
use crate::{assets, cluster_list};

/// Answers all requests that the routes of the clusters do not.
pub(super) fn router(front: &Place) -> Router {
    let mut router = Router::new();
    if !front.names.is_empty() {
        router = router.route(&format!("{}{}", front.path(), assets::PATH), get(assets::serve));
    }
    router.fallback(respond).with_state(Arc::new(front.clone()))
}

async fn respond(State(front): State<Arc<Place>>, uri: Uri, request: HeaderMap) -> Response {
    let path = front.path().to_string();
    match uri.path().strip_prefix(&path) {
        Some("" | "/") => cluster_list::page(&front, theme(&request), StatusCode::OK),
        Some(rest) if rest.starts_with('/') => cluster_list::page(&front, theme(&request), StatusCode::NOT_FOUND),
        // The redirect is for `kubectl port-forward`. Behind a proxy that removes the path, it would never end.
        _ if uri.path() == "/" && request.get(HOST).and_then(|host| host.to_str().ok()).is_some_and(is_loopback) => {
            Redirect::to(&format!("{path}/")).into_response()
        }
        _ => {
            let detail = format!("This console is served below {path}/. A proxy must not remove that path.\n");
            (StatusCode::NOT_FOUND, detail).into_response()
        }
    }
}

/// Repeats the server's probes below `path`, for a monitor that reaches the console only through its Ingress. The console
/// is ready for as long as it accepts connections.
pub(super) fn add_probes(router: Router, path: &BasePath) -> Router {
    if path.is_root() {
        return router;
    }
    ["livez", "readyz"]
        .into_iter()
        .fold(router, |router, probe| router.route(&format!("{path}/{probe}"), get(|| ready("ok\n"))))
}
