// SPDX-License-Identifier: Apache-2.0
//! Protects the console from web pages of other origins, by checking each request and adding security headers to each
//! response.
//!
//! A different port of localhost counts as a different origin, even though browsers send it the same cookies.
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE, HOST, ORIGIN, REFERER, USER_AGENT};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use odradek_service::Guard;

use crate::problem::Problem;
use crate::routes::API;
use crate::state::Console;

/// Only files of the console run or load, no page can embed it, and scripts cannot turn text into HTML by accident.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; frame-ancestors 'none'; base-uri 'none'; require-trusted-types-for 'script'";

const HEADERS: [(&str, &str); 5] = [
    ("content-security-policy", POLICY),
    ("x-content-type-options", "nosniff"),
    // URLs have names and filters. With `no-referrer`, browsers would send `Origin: null` with the console's own forms.
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
];

/// Adds the headers that each response has.
pub(crate) async fn add_headers(mut response: Response) -> Response {
    let headers = response.headers_mut();
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

/// Refuses requests for a name that is not the console's. By DNS rebinding, an attacker's name can lead to this address,
/// and the attacker's page can read the response. So that response is plain text without anything about the cluster.
pub(crate) async fn check_host(State(guard): State<Guard>, request: Request, next: Next) -> Response {
    if guard.is_own_host(text(request.headers(), HOST.as_str()).unwrap_or_default()) {
        return next.run(request).await;
    }
    let detail = "This console does not serve the host of this address. Open it as localhost, or name the address with \
                  --public-url (spec.console.publicUrl of a Cluster).\n";
    (StatusCode::FORBIDDEN, detail).into_response()
}

/// Refuses what a page of another origin has caused, except for following a link to a page.
pub(crate) async fn check_origin(
    State(console): State<Console>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    admit(request.method(), request.uri().path(), request.headers(), console.guard()).map_err(Problem::forbidden)?;
    Ok(next.run(request).await)
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

/// The error is the reason of the refusal.
fn admit(method: &Method, path: &str, headers: &HeaderMap, guard: &Guard) -> Result<(), &'static str> {
    let header = |name: &str| text(headers, name);
    let reads = method == Method::GET || method == Method::HEAD;
    let reads_page = reads && !path.starts_with(API);
    let host = header(HOST.as_str()).unwrap_or_default();
    let is_own = |origin: &str| guard.is_own_origin(origin, host);
    let is_admitted = match (header("sec-fetch-site"), header(ORIGIN.as_str())) {
        (Some("same-origin"), _) => true,
        // The address bar, or a bookmark.
        (Some("none"), _) => reads,
        // A link that the visitor follows, not a frame, an image or a prefetch.
        (Some(_), _) => reads_page && header("sec-fetch-dest") == Some("document") && header("sec-purpose").is_none(),
        // Browsers send `Sec-Fetch-Site` only to HTTPS and to loopback, but `Origin` with each POST.
        (None, Some(origin)) => is_own(origin),
        (None, None) if reads_page || is_from_script(headers) => true,
        // An image of another origin has neither header, and must not start a stream. A page cannot hide that a browser
        // sends its requests, nor forge the referrer.
        (None, None) if reads => {
            let origin_of = |url: &'_ str| url.splitn(4, '/').take(3).collect::<Vec<_>>().join("/");
            !header(USER_AGENT.as_str()).is_some_and(|agent| agent.starts_with("Mozilla/"))
                || header(REFERER.as_str()).is_some_and(|url| is_own(&origin_of(url)))
        }
        (None, None) => {
            return Err("a script must send `Content-Type: application/json` or `Authorization` with a POST");
        }
    };
    is_admitted.then_some(()).ok_or("a page of another origin sent this request; open the console itself")
}

/// Whether the request has a header that a page of another origin can only send after a CORS preflight, which the
/// console never allows.
fn is_from_script(headers: &HeaderMap) -> bool {
    let media_type = text(headers, CONTENT_TYPE.as_str()).and_then(|found| found.split(';').next());
    headers.contains_key(AUTHORIZATION) || media_type.is_some_and(|found| found.trim() == "application/json")
}

#[cfg(test)]
mod tests {
    use odradek_service::Endpoints;

    use super::*;

    const TAIL: &str = "/api/v1/topics/orders/tail";

    fn guard() -> Guard {
        Guard::new(&Endpoints::plain(Vec::new()), vec!["http://kafka.example.com".parse().unwrap()])
    }

    fn admits(method: &str, path: &str, headers: &[(&'static str, &'static str)]) -> bool {
        let mut map = HeaderMap::new();
        for (name, value) in [("host", "localhost:9080")].iter().chain(headers) {
            map.insert(*name, HeaderValue::from_static(value));
        }
        admit(&method.parse().unwrap(), path, &map, &guard()).is_ok()
    }

    #[test]
    fn only_pages_of_the_console_can_post() {
        assert!(admits("POST", "/create-topic", &[("sec-fetch-site", "same-origin")]));
        for site in ["same-site", "cross-site", "none", "other"] {
            let headers = [("sec-fetch-site", site), ("sec-fetch-dest", "document"), ("authorization", "Basic eDp5")];
            assert!(!admits("POST", "/create-topic", &headers), "{site}");
        }
        assert!(admits("POST", "/create-topic", &[("origin", "http://localhost:9080")]));
        assert!(admits("POST", "/login", &[("host", "kafka.example.com"), ("origin", "http://kafka.example.com")]));
        for origin in ["null", "http://localhost:3000", "http://localhost:90800", "https://evil.test", ""] {
            assert!(!admits("POST", "/create-topic", &[("origin", origin), ("content-type", "application/json")]));
        }
    }

    #[test]
    fn a_script_needs_a_header_that_a_form_cannot_have() {
        let path = "/api/v1/changes/create-topic";
        assert!(admits("POST", path, &[("content-type", "application/json; charset=utf-8")]));
        assert!(admits("POST", path, &[("authorization", "Bearer x")]));
        assert!(!admits("POST", path, &[]));
        for form in ["application/x-www-form-urlencoded", "text/plain; application/json", "multipart/form-data"] {
            assert!(!admits("POST", path, &[("content-type", form)]), "{form}");
        }
    }

    #[test]
    fn another_origin_can_only_link_to_pages() {
        for site in ["same-site", "cross-site"] {
            let get =
                |path, destination| admits("GET", path, &[("sec-fetch-site", site), ("sec-fetch-dest", destination)]);
            assert!(get("/topics", "document"));
            assert!(!get(TAIL, "document"));
            for destination in ["empty", "iframe", "image", "script", "object"] {
                assert!(!get("/topics", destination) && !get(TAIL, destination), "{destination}");
            }
        }
    }

    #[test]
    fn another_origin_starts_no_stream_over_plain_http() {
        let (host, browser) = (("host", "kafka.example.com"), ("user-agent", "Mozilla/5.0"));
        assert!(admits("GET", TAIL, &[host, ("user-agent", "curl/8")]));
        assert!(admits("GET", TAIL, &[host, browser, ("referer", "http://kafka.example.com/topics/orders")]));
        assert!(!admits("GET", TAIL, &[host, browser]));
        assert!(!admits("GET", TAIL, &[host, browser, ("referer", "http://kafka.example.com.evil.test/")]));
        assert!(!admits("GET", TAIL, &[host, ("origin", "http://evil.test")]));
    }
}
