// SPDX-License-Identifier: Apache-2.0
//! The cookies of the login. Outside of loopback they are `Secure`, and the prefix `__Host-` keeps other hosts of the
//! domain from setting them.
//!
//! That prefix requires the path `/`. A console below a path shares its host with other applications, which must not
//! receive its cookies, so it limits them to its path and uses the prefix `__Secure-`.

use std::time::Duration;

use aws_lc_rs::rand;
use axum::http::header::{HOST, SET_COOKIE};
use axum::http::{HeaderMap, HeaderName};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use odradek_service::is_loopback;

use crate::render::cookie;
use crate::site::Place;

/// Time for the login at the provider, including a second factor.
pub(super) const FLOW_TIMEOUT: Duration = Duration::from_mins(10);

/// How long a browser is known after a login.
const BROWSER_TIMEOUT: Duration = Duration::from_hours(30 * 24);

#[derive(Clone, Copy, Debug)]
pub(super) enum Cookie {
    /// The id of the session. Browsers send it only with the console's own requests.
    Session,
    /// A login at the OpenID provider that has begun. Browsers also send it on their way back from there.
    Flow,
    /// Proves that the browser has logged in with a user name before. It gives no access.
    Browser,
}

/// The header `Host`, which `guard` has checked.
pub(super) fn host(request: &HeaderMap) -> &str {
    request.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default()
}

/// 256 random bits, as text for cookies and URLs.
pub(super) fn random_id() -> String {
    let mut id = [0; 32];
    rand::fill(&mut id).expect("the system provides random numbers");
    URL_SAFE_NO_PAD.encode(id)
}

impl Cookie {
    fn name(self, place: &Place, host: &str) -> String {
        let name = match self {
            Self::Session => "odradek-session",
            Self::Flow => "odradek-login",
            Self::Browser => "odradek-browser",
        };
        // Browsers share cookies between the ports of a host, and each port may have a console.
        let port = host.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        let port = port.map_or_default(|port| format!("-{port}"));
        let cluster = place.name.as_ref().map_or_default(|cluster| format!(".{cluster}"));
        let prefix = if place.site.base_path.is_root() { "__Host-" } else { "__Secure-" };
        format!("{}{name}{port}{cluster}", if is_loopback(host) { "" } else { prefix })
    }

    pub(super) fn read<'a>(self, place: &Place, request: &'a HeaderMap) -> Option<&'a str> {
        cookie(request, &self.name(place, host(request)))
    }

    /// The header of the response to `request` that sets it. An empty value removes it.
    pub(super) fn set(self, place: &Place, request: &HeaderMap, value: &str) -> (HeaderName, String) {
        let host = host(request);
        let (same_site, max_age) = match self {
            Self::Session => ("Strict", None),
            Self::Flow => ("Lax", Some(FLOW_TIMEOUT.as_secs())),
            Self::Browser => ("Strict", Some(BROWSER_TIMEOUT.as_secs())),
        };
        let max_age = if value.is_empty() { Some(0) } else { max_age };
        let max_age = max_age.map_or_default(|seconds| format!("; Max-Age={seconds}"));
        let secure = if is_loopback(host) { "" } else { "; Secure" };
        let (name, path) = (self.name(place, host), place.site.base_path.cookie_path());
        (SET_COOKIE, format!("{name}={value}; Path={path}; HttpOnly; SameSite={same_site}{secure}{max_age}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookies_are_secure_outside_of_loopback() {
        let set = |host: &str, value| {
            Cookie::Session.set(&Place::default(), &HeaderMap::from_iter([(HOST, host.parse().unwrap())]), value).1
        };
        assert_eq!(set("localhost:9080", "x"), "odradek-session-9080=x; Path=/; HttpOnly; SameSite=Strict");
        assert_eq!(set("a.test", "x"), "__Host-odradek-session=x; Path=/; HttpOnly; SameSite=Strict; Secure");
        assert_eq!(set("[::1]", ""), "odradek-session=; Path=/; HttpOnly; SameSite=Strict; Max-Age=0");
    }

    #[test]
    fn a_cookie_names_its_cluster_and_stays_below_the_path_of_the_console() {
        let request = HeaderMap::from_iter([(HOST, "a.test".parse().unwrap())]);
        let mut place = Place { name: Some("eu".to_owned()), ..Place::default() };
        let set = |place: &Place| Cookie::Session.set(place, &request, "x").1;
        assert_eq!(set(&place), "__Host-odradek-session.eu=x; Path=/; HttpOnly; SameSite=Strict; Secure");
        place.site.base_path = "/kafka".parse().unwrap();
        assert_eq!(set(&place), "__Secure-odradek-session.eu=x; Path=/kafka; HttpOnly; SameSite=Strict; Secure");
    }
}
