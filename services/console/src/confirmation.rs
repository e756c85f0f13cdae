// SPDX-License-Identifier: Apache-2.0
//! The message that confirms a change.
//!
//! After a change the browser is redirected, so that a reload does not repeat the change, and the next page shows the
//! message once. In between, the message is kept in the console's memory, so a link cannot forge it.
use std::collections::VecDeque;

use axum::response::{IntoResponse, Redirect, Response};
use maud::Markup;
use parking_lot::Mutex;

/// Messages that wait for their page. A browser follows the redirect at once; only those of scripts remain.
const MAX_WAITING: usize = 64;

/// The response to a form whose change has succeeded.
#[derive(Clone, Debug)]
pub(crate) struct Confirmation {
    /// The next page.
    pub(crate) url: String,
    /// What was changed, and how it can be undone.
    pub(crate) content: Markup,
}

impl IntoResponse for Confirmation {
    fn into_response(self) -> Response {
        let mut response = Redirect::to(&self.url).into_response();
        response.extensions_mut().insert(self);
        response
    }
}

/// The messages that wait, each with a random key, which the browser has in a cookie.
#[derive(Debug, Default)]
pub(crate) struct Waiting(Mutex<VecDeque<(String, Markup)>>);

impl Waiting {
    /// Returns the key. `None` if the system has no random numbers.
    pub(crate) fn insert(&self, content: Markup) -> Option<String> {
        let key = format!("{:016x}{:016x}", getrandom::u64().ok()?, getrandom::u64().ok()?);
        let mut waiting = self.0.lock();
        if waiting.len() == MAX_WAITING {
            waiting.pop_front();
        }
        waiting.push_back((key.clone(), content));
        Some(key)
    }

    pub(crate) fn take(&self, key: &str) -> Option<Markup> {
        let mut waiting = self.0.lock();
        let index = waiting.iter().position(|(known, _)| known == key)?;
        waiting.remove(index).map(|(_, content)| content)
    }
}
