// SPDX-License-Identifier: Apache-2.0
//! Writes the bodies of responses: the document of a [`Page`], and a [`Problem`] as a page or as JSON. Also adds the
//! console's path to links and redirects.
mod invisible;

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE, COOKIE, LOCATION, SET_COOKIE};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
use maud::html;
use odradek_service::{Caller, Refusal};

use crate::confirmation::{Confirmation, Waiting};
use crate::html::{Tone, message, notice};
use crate::layout::{Page, Section, Viewer};
use crate::problem::Problem;
use crate::records::has_audit_log;
use crate::routes::API;
use crate::state::Console;

/// The cookie with the key of a [`Confirmation`].
const CONFIRMATION_COOKIE: &str = "odradek-confirmation";
/// The cookie that `keys.js` sets.
const THEME_COOKIE: &str = "odradek-theme";
/// Longest message of an extractor that is shown. It can quote a field of a form.
const MAX_REJECTION: usize = 4096;

/// The name of the visitor's account, in the extensions of a response.
#[derive(Clone)]
struct Account(String);

/// Passes the account from the login, which runs inside of [`render`], to the header of the page. Also adds the links that
/// depend on the account.
pub(crate) async fn note_account(State(console): State<Console>, request: Request, next: Next) -> Response {
    let caller = request.extensions().get::<Caller>().cloned();
    let mut response = next.run(request).await;
    let Some(caller) = caller else { return response };
    if let Some(account) = caller.display_name() {
        response.extensions_mut().insert(Account(account.to_owned()));
    }
    if let Some(page) = response.extensions_mut().get_mut::<Page>()
        && has_audit_log(&console, &caller).await
    {
        page.link_audit_log();
    }
    response
}

pub(crate) async fn render(
    State((console, waiting)): State<(Console, Arc<Waiting>)>,
    request: Request,
    next: Next,
) -> Response {
    let is_api = request.uri().path().starts_with(API);
    let is_get = request.method() == Method::GET;
    let theme = theme(request.headers());
    // A live part of another tab must not take the confirmation.
    let is_refresh = request.headers().contains_key("odradek-refresh");
    let key = cookie(request.headers(), CONFIRMATION_COOKIE).filter(|_| !is_refresh).map(str::to_owned);

    let (mut head, body) = next.run(request).await.into_parts();
    let path = console.place().path();
    if let Some(location) = head.headers.get_mut(LOCATION).filter(|location| location.as_bytes().starts_with(b"/"))
        && let Ok(whole) = HeaderValue::from_bytes(&[path.to_string().as_bytes(), location.as_bytes()].concat())
    {
        *location = whole;
    }
    if let Some(Confirmation { content, .. }) = head.extensions.remove()
        && let Some(key) = waiting.insert(head.extensions.get::<Account>().map(|account| account.0.clone()), content)
        && let Ok(cookie) =
            format!("{CONFIRMATION_COOKIE}={key}; Path={}; Max-Age=60; HttpOnly; SameSite=Strict", path.cookie_path())
                .parse()
    {
        head.headers.append(SET_COOKIE, cookie);
    }
    let is_plain = head.headers.get(CONTENT_TYPE).is_none_or(|found| found.as_bytes().starts_with(b"text/plain"));
    let problem =
        head.extensions.remove::<Problem>().or_else(|| head.extensions.remove::<Refusal>().map(Problem::from));
    let content = match (head.extensions.remove::<Page>(), problem) {
        (Some(page), _) => Ok(page),
        (None, Some(problem)) => Err(problem),
        (None, None) if head.status.is_client_error() && is_plain => Err(rejection(head.status, body).await),
        (None, None) => return Response::from_parts(head, body),
    };
    let (media_type, body) = match content {
        Err(problem) if is_api => {
            ("application/problem+json", serde_json::to_string(&problem.into_document()).unwrap_or_default())
        }
        content => {
            let page = content.unwrap_or_else(|problem| problem_page(&problem, is_get));
            let account = head.extensions.remove().map(|Account(name)| name);
            let viewer = Viewer { theme, account, confirmation: key.and_then(|key| waiting.take(&key)) };
            let document = path.add_to_links(page.render(console.options(), console.place(), &viewer).into_string());
            ("text/html; charset=utf-8", invisible::mark(document))
        }
    };
    head.headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    head.headers.insert(CONTENT_LENGTH, body.len().into());
    Response::from_parts(head, Body::from(body))
}

/// The error of the router or of an extractor, which is plain text or empty.
async fn rejection(status: StatusCode, body: Body) -> Problem {
    let text = to_bytes(body, MAX_REJECTION).await.unwrap_or_default();
    let detail = match status {
        _ if !text.is_empty() => String::from_utf8_lossy(&text).into_owned(),
        StatusCode::NOT_FOUND => "the console has nothing at this address".to_owned(),
        StatusCode::METHOD_NOT_ALLOWED => "this address does not accept the method; changes need POST".to_owned(),
        _ => "the console cannot read the request".to_owned(),
    };
    Problem::new(status, detail)
}

fn problem_page(problem: &Problem, is_get: bool) -> Page {
    let title = match problem.status {
        StatusCode::NOT_FOUND => "Not found",
        StatusCode::UNAUTHORIZED => "Not logged in",
        StatusCode::FORBIDDEN => "Not allowed",
        StatusCode::CONFLICT => "Not possible now",
        StatusCode::TOO_MANY_REQUESTS => "A limit is reached",
        StatusCode::SERVICE_UNAVAILABLE | StatusCode::BAD_GATEWAY => "The cluster is not available",
        _ => "The request failed",
    };
    Page::new(Section::Other, title).body(html! {
        (notice(Tone::Bad, message(&problem.detail)))
        div.actions {
            @if is_get && problem.status.is_server_error() { a.button.primary href="" { "Try again" } }
            a.button href="/" { "Go to the start page" }
        }
    })
}

/// The theme that the visitor has chosen, if any.
pub(crate) fn theme(request: &HeaderMap) -> Option<&'static str> {
    let theme = cookie(request, THEME_COOKIE);
    ["light", "dark"].into_iter().find(|known| theme == Some(known))
}

pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let mut pairs =
        headers.get_all(COOKIE).iter().filter_map(|line| line.to_str().ok()).flat_map(|line| line.split(';'));
    pairs.find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}
