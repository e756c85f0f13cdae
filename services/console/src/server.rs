// SPDX-License-Identifier: Apache-2.0
//! Starts the console's HTTP server, and defines the order of the checks that wrap the handlers.
mod front;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_DISPOSITION;
use axum::middleware::{Next, from_fn, from_fn_with_state, map_response};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::{Extension, Router};
use odradek_client::ClientConfig;
use odradek_service::{
    BodyLimit, Endpoints, Guard, Limit, MAX_HEAD, Peer, Server, Service, Settings, Size, StartError, count_response,
    read_body,
};
use odradek_wire::via;
use tokio::sync::watch;
use tracing::{Instrument as _, Span, error_span};

use crate::limits::{MAX_BODIES, MAX_BODY, MAX_CONNECTIONS, SERVICE};
use crate::login::{Login, LoginOptions};
use crate::options::Options;
use crate::routes::Routes;
use crate::site::{Place, Site, check_cluster_names};
use crate::state::Console;
use crate::{assets, guard, render};

/// Threads for requests. Two keep pages fast while one of them is busy, and leave the other cores to the brokers of
/// `odradek dev`. Searches and tails have threads of their own.
const THREADS: usize = 2;
/// How long requests may go on after the stop. Pages and changes take milliseconds, and streams do not end by waiting.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// A cluster that a console serves.
#[derive(Debug)]
pub struct Cluster {
    /// What the pages show and allow.
    pub options: Options,
    /// How the console reaches the brokers, and its own account.
    pub config: watch::Receiver<ClientConfig>,
    /// Without a login, all visitors use the account of `config`.
    pub login: Option<LoginOptions>,
}

/// Serves the console on threads of its own. Returns at once, and does not need the cluster to be reachable: its pages
/// say so, and it is ready nevertheless.
///
/// # Errors
/// Returns [`StartError::Anonymous`] if other machines could reach the service without a login and `allow_anonymous` is
/// not set. Also fails if a thread cannot be started.
pub fn start(endpoints: Endpoints, site: Site, cluster: Cluster) -> Result<Server, StartError> {
    let place = Place { site, ..Place::default() };
    serve(endpoints, place.clone(), vec![(place, cluster)])
}

/// As [`start`], but serves each cluster below `/clusters/NAME`, with its own login, sessions, caches and limits.
///
/// # Errors
/// Fails as [`start`] does, if any of the clusters does.
///
/// # Panics
/// The names of the clusters must have passed [`check_cluster_names`].
pub fn start_several(endpoints: Endpoints, site: Site, clusters: Vec<Cluster>) -> Result<Server, StartError> {
    let names: Vec<String> = clusters.iter().map(|cluster| cluster.options.cluster_name.clone()).collect();
    assert_eq!(check_cluster_names(&names), Ok(()));
    let front = Place { site, name: None, names };
    let places = front.names.iter().map(|name| Place { name: Some(name.clone()), ..front.clone() });
    let clusters = places.zip(clusters).collect();
    serve(endpoints, front, clusters)
}

/// `front` is the place of the start page.
fn serve(endpoints: Endpoints, front: Place, clusters: Vec<(Place, Cluster)>) -> Result<Server, StartError> {
    if clusters.iter().any(|(_, cluster)| cluster.login.is_none() && !cluster.options.allow_anonymous) {
        endpoints.require_loopback(&front.site.public_urls)?;
    }
    let guard = Guard::new(&endpoints, front.site.public_urls.clone());
    let settings =
        Settings { name: SERVICE, threads: THREADS, max_connections: MAX_CONNECTIONS, stop_timeout: STOP_TIMEOUT };
    Server::start(settings, endpoints, move |stop| {
        let mut all = front::router(&front);
        for (place, Cluster { options, config, login }) in clusters {
            // Names the cluster in the lines about logins and changes, at any level of the log.
            let span = place.name.as_deref().map_or_else(Span::none, |cluster| error_span!("console", cluster));
            let (path, console) = (place.path(), Console::new(options, place, guard.clone(), stop.clone()));
            // A file for single sign-on has no credentials.
            let own_account = (login.is_none() || config.borrow().sasl.is_some()).then(|| config.clone());
            let pages = span.in_scope(|| router(&console, &Login::start(&console, config, login), own_account));
            let pages = pages.layer(from_fn_with_state(span, run_in_span));
            all = if path.is_root() { pages } else { all.nest_service(&path.to_string(), pages) };
        }
        let checked = all.layer(from_fn_with_state(guard, guard::check_host)).layer(map_response(guard::add_headers));
        Service::new(front::add_probes(checked, &front.path()))
    })
}

/// All routes of one cluster inside of their checks; the last layer runs first. Starts the tasks of the modules.
fn router(console: &Console, login: &Login, own_account: Option<watch::Receiver<ClientConfig>>) -> Router {
    let mut routes = Routes::new(console.clone());
    crate::history::register(&mut routes, own_account, console.memory().clone());
    crate::register(&mut routes);
    let (routes, tasks) = routes.finish();
    for task in tasks {
        tokio::spawn(task);
    }
    // Only visitors with a session can send large bodies.
    let bodies = Arc::new(Limit::new(SERVICE, "large requests", Size::Bytes(MAX_BODIES)));
    let read_up_to = |max_bytes| from_fn_with_state(BodyLimit { max_bytes, limit: Arc::clone(&bodies) }, read_body);
    login
        .protect(routes.layer(read_up_to(MAX_BODY)).layer(from_fn_with_state(console.clone(), render::note_account)))
        .merge(login.routes().layer(read_up_to(MAX_HEAD)))
        .layer(from_fn(name_visitor))
        .route(assets::PATH, get(assets::serve))
        .layer(DefaultBodyLimit::max(MAX_BODY))
        .layer(from_fn(crate::routes::remove_trailing_slash))
        .layer(from_fn_with_state(console.clone(), guard::check_origin))
        .layer(from_fn_with_state((console.clone(), Arc::default()), render::render))
        .layer(from_fn_with_state(console.clone(), limit_response))
        .with_state(console.clone())
}

async fn run_in_span(State(span): State<Span>, request: Request, next: Next) -> Response {
    next.run(request).instrument(span).await
}

/// Tells the brokers the visitor's address, for their audit log. A handler that spawns a task must pass it on.
async fn name_visitor(Extension(peer): Extension<Peer>, request: Request, next: Next) -> Response {
    via::scope(Some(peer.via(SERVICE)), next.run(request)).await
}

async fn limit_response(
    State(console): State<Console>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let response = next.run(request).await;
    // Downloads count already.
    if response.headers().contains_key(CONTENT_DISPOSITION) {
        return response;
    }
    count_response(console.results(), &peer.limit_key(), response).await.unwrap_or_else(|refusal| {
        let detail = format!(
            "The console has handled the request, but cannot send the response: {refusal}. Check whether a change has \
             taken effect before you repeat it.\n"
        );
        (StatusCode::SERVICE_UNAVAILABLE, detail).into_response()
    })
}
