// SPDX-License-Identifier: Apache-2.0
//! The console's additions to the login that all services share: an OpenID provider, and cookies that identify known
//! browsers.

use std::ops::Deref;
use std::sync::Arc;

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use odradek_service::Sessions;

use super::cookies::random_id;
use super::oidc::{OidcOptions, Provider};
use crate::site::Place;

#[derive(Debug)]
pub(super) struct Accounts {
    logins: Arc<odradek_service::Accounts>,
    /// Decides the names and the path of the cookies.
    pub(super) place: Place,
    pub(super) provider: Option<Provider>,
    /// For the cookies of known browsers. Each cluster of each process has its own.
    key: hmac::Key,
}

impl Deref for Accounts {
    type Target = odradek_service::Accounts;

    fn deref(&self) -> &Self::Target {
        &self.logins
    }
}

impl Accounts {
    /// Needs a runtime.
    pub(super) fn start(sessions: Sessions, place: Place, oidc: Option<OidcOptions>) -> Self {
        let key = || {
            hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new()).expect("the system provides random numbers")
        };
        let provider = oidc.map(|options| Provider::new(options, key()));
        let logins = odradek_service::Accounts::start(sessions, provider.as_ref().map(|_| "OAUTHBEARER"));
        Self { logins, place, provider, key: key() }
    }

    /// The cookie of a browser that has logged in as `user`.
    pub(super) fn browser_cookie(&self, user: &str) -> String {
        let id = random_id();
        format!("{id}.{}", URL_SAFE_NO_PAD.encode(hmac::sign(&self.key, format!("{id}.{user}").as_bytes())))
    }

    /// The id of the browser, if its cookie is for `user`.
    pub(super) fn known_browser<'a>(&self, cookie: &'a str, user: &str) -> Option<&'a str> {
        let (id, tag) = cookie.split_once('.')?;
        let tag = URL_SAFE_NO_PAD.decode(tag).ok()?;
        hmac::verify(&self.key, format!("{id}.{user}").as_bytes(), &tag).ok().map(|()| id)
    }
}
