// SPDX-License-Identifier: Apache-2.0
//! Finds the session of each request, and logs visitors in. The console has no accounts of its own: a login succeeds
//! if the brokers accept a connection with the visitor's password or token.

mod accounts;
mod cookies;
mod oidc;
mod pages;
mod return_path;

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::HeaderMap;
use axum::http::header::AUTHORIZATION;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::{Extension, Router};
use odradek_client::ClientConfig;
use odradek_service::{Caller, Peer, Sessions, Use};
use tokio::sync::watch;

use crate::limits::SERVICE;
use crate::problem::Problem;
use crate::routes::API;
use crate::session::Streams;
use crate::state::Console;
use accounts::Accounts;
use cookies::Cookie;
pub use oidc::OidcOptions;
use return_path::ReturnPath;

/// Options of a console whose visitors log in. Passwords are accepted if the listener has SCRAM, or PLAIN with TLS.
#[derive(Clone, Debug, Default)]
pub struct LoginOptions {
    /// The provider for single sign-on, if the listener has OAUTHBEARER.
    pub oidc: Option<OidcOptions>,
}

/// How requests get their [`Caller`].
#[derive(Clone, Debug)]
pub(crate) struct Login(Mode);

#[derive(Clone, Debug)]
enum Mode {
    /// All visitors use the console's account.
    Anonymous(Caller),
    Required(Arc<Accounts>),
}

impl Login {
    /// Without `options` there is no login. Needs a runtime.
    pub(crate) fn start(
        console: &Console,
        cluster: watch::Receiver<ClientConfig>,
        options: Option<LoginOptions>,
    ) -> Self {
        let sessions = Sessions::new(SERVICE, cluster, console.memory().clone())
            .keep_passwords(console.options().shares_login_with_registry());
        let Some(options) = options else { return Self(Mode::Anonymous(sessions.anonymous())) };
        Self(Mode::Required(Arc::new(Accounts::start(sessions, console.place().clone(), options.oidc))))
    }

    /// Lets only requests with a session reach these routes.
    pub(crate) fn protect(&self, routes: Router<Console>) -> Router<Console> {
        let routes = routes.layer(Extension(Arc::new(Streams::default())));
        match &self.0 {
            Mode::Anonymous(caller) => routes.layer(Extension(caller.clone())),
            Mode::Required(accounts) => routes.layer(from_fn_with_state(Arc::clone(accounts), require_session)),
        }
    }

    /// The pages for logging in and out.
    pub(crate) fn routes(&self) -> Router<Console> {
        match &self.0 {
            Mode::Anonymous(_) => Router::new(),
            Mode::Required(accounts) => pages::routes().layer(Extension(Arc::clone(accounts))),
        }
    }
}

async fn require_session(
    State(accounts): State<Arc<Accounts>>,
    Extension(peer): Extension<Peer>,
    mut request: Request,
    next: Next,
) -> Response {
    let is_api = request.uri().path().starts_with(API);
    let is_navigation = !is_api && request.headers().get("sec-fetch-mode").is_none_or(|mode| mode == "navigate");
    let uri = request.uri().clone();
    let not_logged_in = || {
        if is_navigation {
            let path = ReturnPath::new(uri.path_and_query().map_or("/", |path| path.as_str()));
            return Redirect::to(&path.after(pages::LOGIN)).into_response();
        }
        // With `WWW-Authenticate`, browsers would ask for a password, keep it, and send it for other sites' requests.
        let detail = "not logged in, or the session has ended; log in, or send `Authorization: Basic` with a user's \
                      password or `Authorization: Bearer` with a token";
        Problem::unauthorized(detail).into_response()
    };
    let caller = match find_caller(&accounts, &peer, request.headers(), is_api).await {
        Ok(Some(caller)) => caller,
        Ok(None) => return not_logged_in(),
        Err(problem) => return problem.into_response(),
    };
    caller.attach_to(&peer);
    request.extensions_mut().insert(caller.clone());
    let response = next.run(request).await;
    // The brokers have refused the account during this request.
    if response.status().is_server_error() && caller.has_ended() { not_logged_in() } else { response }
}

/// The cookie comes first, since a proxy in front of the console may have its own use for `Authorization`.
async fn find_caller(
    accounts: &Accounts,
    peer: &Peer,
    headers: &HeaderMap,
    is_api: bool,
) -> Result<Option<Caller>, Problem> {
    let purpose = if headers.contains_key("odradek-refresh") { Use::Refresh } else { Use::Request };
    let caller = Cookie::Session
        .read(&accounts.place, headers)
        .and_then(|id| accounts.sessions().find(&accounts.cookie_key(id), purpose));
    match headers.get(AUTHORIZATION) {
        Some(header) if caller.is_none() && is_api => Ok(Some(accounts.authorize(peer, header.as_bytes()).await?)),
        _ => Ok(caller),
    }
}
