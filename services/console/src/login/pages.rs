// SPDX-License-Identifier: Apache-2.0
//! The pages for logging in and out.

use std::sync::Arc;

use axum::extract::{Query, State};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::{AppendHeaders, IntoResponse as _, Redirect, Response};
use axum::routing::{get, post};
use axum::{Extension, Form, Router};
use maud::html;
use odradek_service::{Accepted, MAX_PASSWORD_BYTES, Peer, Use};
use serde::Deserialize;

use super::accounts::Accounts;
use super::cookies::{Cookie, host, random_id};
use super::oidc::{Callback, Provider};
use super::return_path::ReturnPath;
use crate::html::{Field, Tone, message, notice};
use crate::layout::{Page, Section};
use crate::problem::Problem;
use crate::state::Console;

pub(super) const LOGIN: &str = "/login";
const SINGLE_SIGN_ON: &str = "/login/oidc";
/// The path of the redirect URI that the provider must know.
const CALLBACK: &str = "/login/oidc/callback";

type Shared = Extension<Arc<Accounts>>;

pub(super) fn routes() -> Router<Console> {
    Router::new()
        .route(LOGIN, get(show).post(submit))
        .route(SINGLE_SIGN_ON, get(begin))
        .route(CALLBACK, get(finish))
        .route("/logout", post(log_out))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Target {
    next: String,
}

/// Has no `Debug`, because of the password.
#[derive(Default, Deserialize)]
#[serde(default)]
struct PasswordForm {
    username: String,
    password: String,
    next: String,
}

/// The console's origin in the browser. An error if the browser's connection has neither TLS nor stays on its machine.
fn secure_origin(console: &Console, request: &HeaderMap) -> Result<String, Problem> {
    let host = host(request);
    if let Some(origin) = console.guard().loopback_origin(host) {
        return Ok(origin);
    }
    let public = console.place().site.public_urls.iter().find(|url| url.is_https() && url.has_host(host));
    public.map(ToString::to_string).ok_or_else(|| {
        Problem::forbidden(
            "a login needs HTTPS; open the console by a `--public-url` with https://, or on localhost, for example \
             through `kubectl port-forward`",
        )
    })
}

fn page() -> Page {
    Page::new(Section::Login, "Log in")
}

/// What the form shows besides its fields.
struct LoginPage<'a> {
    next: &'a ReturnPath,
    username: &'a str,
    /// Why the last attempt has failed.
    failure: Option<Problem>,
    /// Whether a link of another site has led here. Then the browser has withheld the cookie of its session.
    is_cross_site: bool,
}

impl LoginPage<'_> {
    async fn render(self, accounts: &Accounts) -> Page {
        let has_provider = accounts.provider.is_some();
        let (has_password, obstacle) = match accounts.require_passwords().await.map_err(Problem::from) {
            Ok(()) => (true, None),
            // The brokers may be back when the visitor has typed the password.
            Err(problem) if problem.status.is_server_error() => (!has_provider, Some(problem)),
            Err(problem) => (false, (!has_provider).then_some(problem)),
        };
        let status = self.failure.as_ref().map_or(StatusCode::OK, |failure| failure.status);
        page().status(status).body(html! {
            @if let Some(problem) = self.failure.or(obstacle) { (notice(Tone::Bad, message(&problem.detail))) }
            p.muted {
                "Use your account of the cluster" @if let Some(name) = &accounts.place.name { " " strong { (name) } }
                ". Its permissions decide what you can see and change."
            }
            @if has_provider {
                // A link, since the content security policy lets no form lead to another site.
                div.actions { a.button.primary href=(self.next.after(SINGLE_SIGN_ON)) { "Log in with single sign-on" } }
            }
            @if has_password {
                form.form method="post" action=(LOGIN) {
                    input type="hidden" name="next" value=(self.next.as_str());
                    (Field::text("username", "User name", self.username).autocomplete("username").required())
                    (Field::password("password", "Password").autocomplete("current-password").required())
                    div.actions { button.primary[!has_provider] type="submit" { "Log in" } }
                }
            }
            @if self.is_cross_site {
                p { "Logged in already? " a href=(self.next.as_str()) { "Continue to the page" } }
            }
        })
    }
}

async fn show(
    State(console): State<Console>,
    Extension(accounts): Shared,
    request: HeaderMap,
    Query(target): Query<Target>,
) -> Response {
    if let Err(problem) = secure_origin(&console, &request) {
        return page().status(problem.status).body(notice(Tone::Bad, message(&problem.detail))).into_response();
    }
    let next = ReturnPath::new(&target.next);
    let key = Cookie::Session.read(&accounts.place, &request).map(|id| accounts.cookie_key(id));
    if key.is_some_and(|key| accounts.sessions().find(&key, Use::Request).is_some()) {
        return Redirect::to(next.as_str()).into_response();
    }
    let is_cross_site = request.get("sec-fetch-site").is_some_and(|site| site == "cross-site");
    LoginPage { next: &next, username: "", failure: None, is_cross_site }.render(&accounts).await.into_response()
}

async fn submit(
    State(console): State<Console>,
    Extension(accounts): Shared,
    Extension(peer): Extension<Peer>,
    request: HeaderMap,
    Form(form): Form<PasswordForm>,
) -> Result<Response, Problem> {
    secure_origin(&console, &request)?;
    let next = ReturnPath::new(&form.next);
    let browser = Cookie::Browser
        .read(&accounts.place, &request)
        .and_then(|cookie| accounts.known_browser(cookie, &form.username));
    let accepted = accounts.check_password(&peer, browser, &form.username, &form.password).await.map_err(Problem::from);
    Ok(match accepted.and_then(|accepted| start_session(&accounts, &request, accepted)) {
        Ok(cookie) => {
            let browser = Cookie::Browser.set(&accounts.place, &request, &accounts.browser_cookie(&form.username));
            (AppendHeaders([cookie, browser]), Redirect::to(next.as_str())).into_response()
        }
        Err(failure) => {
            // The page stays in memory until the browser has it, and anybody can send this form.
            let username = if form.username.len() <= MAX_PASSWORD_BYTES { form.username.as_str() } else { "" };
            let page = LoginPage { next: &next, username, failure: Some(failure), is_cross_site: false };
            page.render(&accounts).await.into_response()
        }
    })
}

/// Replaces the browser's session by one with a new id. Returns the header with its cookie.
fn start_session(
    accounts: &Accounts,
    request: &HeaderMap,
    accepted: Accepted,
) -> Result<(HeaderName, String), Problem> {
    end_session(accounts, request);
    let id = random_id();
    accounts.start_session(accounts.cookie_key(&id), accepted)?;
    Ok(Cookie::Session.set(&accounts.place, request, &id))
}

fn end_session(accounts: &Accounts, request: &HeaderMap) {
    if let Some(id) = Cookie::Session.read(&accounts.place, request) {
        accounts.sessions().end(&accounts.cookie_key(id));
    }
}

async fn log_out(Extension(accounts): Shared, request: HeaderMap) -> Response {
    end_session(&accounts, &request);
    ([Cookie::Session.set(&accounts.place, &request, "")], Redirect::to(LOGIN)).into_response()
}

/// The provider, and the redirect URI for this browser.
fn provider<'a>(
    console: &Console,
    accounts: &'a Accounts,
    request: &HeaderMap,
) -> Result<(&'a Provider, String), Problem> {
    let provider =
        accounts.provider.as_ref().ok_or_else(|| Problem::not_found("this console has no single sign-on"))?;
    Ok((provider, format!("{}{}{CALLBACK}", secure_origin(console, request)?, console.place().path())))
}

async fn show_failure(accounts: &Accounts, next: &ReturnPath, failure: Problem) -> Response {
    LoginPage { next, username: "", failure: Some(failure), is_cross_site: false }
        .render(accounts)
        .await
        .into_response()
}

/// Sends the browser to the provider.
async fn begin(
    State(console): State<Console>,
    Extension(accounts): Shared,
    request: HeaderMap,
    Query(target): Query<Target>,
) -> Result<Response, Problem> {
    let (provider, redirect_uri) = provider(&console, &accounts, &request)?;
    let next = ReturnPath::new(&target.next);
    Ok(match provider.begin(&redirect_uri, &next).await {
        Ok((cookie, url)) => {
            ([Cookie::Flow.set(&accounts.place, &request, &cookie)], Redirect::to(&url)).into_response()
        }
        Err(failure) => show_failure(&accounts, &next, failure).await,
    })
}

/// Receives the browser from the provider.
async fn finish(
    State(console): State<Console>,
    Extension(accounts): Shared,
    Extension(peer): Extension<Peer>,
    request: HeaderMap,
    Query(callback): Query<Callback>,
) -> Result<Response, Problem> {
    let (provider, redirect_uri) = provider(&console, &accounts, &request)?;
    let Some(flow) = Cookie::Flow.read(&accounts.place, &request).and_then(|cookie| provider.flow(cookie, &callback))
    else {
        let failure = Problem::bad_request("this login has expired, or has begun in another browser; log in again");
        return Ok(show_failure(&accounts, &ReturnPath::new("/"), failure).await);
    };
    let logged_in = async {
        let _turn = accounts.turn(&peer.limit_key()).await?;
        let (account, lifetime) = provider.finish(&flow, &callback, &redirect_uri).await?;
        start_session(&accounts, &request, accounts.check_token(&peer, account, lifetime).await?)
    };
    let (next, removal) = (flow.next.as_str(), Cookie::Flow.set(&accounts.place, &request, ""));
    Ok(match logged_in.await {
        // After a redirect the browser would withhold the new cookie, since the navigation began on another site.
        Ok(cookie) => {
            let page = Page::new(Section::Login, "Logged in")
                .head(html! { meta http-equiv="refresh" content={ "0; url=" (console.place().path().to_string()) (next) }; })
                .body(html! { div.actions { a.button.primary href=(next) { "Continue" } } });
            (AppendHeaders([cookie, removal]), page).into_response()
        }
        Err(failure) => ([removal], show_failure(&accounts, &flow.next, failure).await).into_response(),
    })
}
