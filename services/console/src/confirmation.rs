// SPDX-License-Identifier: Apache-2.0
//! The message that confirms a change.
//!
//! After a change the browser is redirected, so that a reload does not repeat the change, and the next page shows the
//! message once. In between, the message is kept in the console's memory, so a link cannot forge it.
use std::collections::VecDeque;

use axum::response::{IntoResponse, Redirect, Response};
use maud::Html;
use parking_lot::Mutex;

/// Messages that wait for their page. A browser follows the redirect at once; only those of scripts remain.
const MAX_WAITING: usize = 64;

/// The response to a form whose change has succeeded.
#[derive(Clone, Debug)]
pub(crate) struct Confirmation {
    /// The next page.
    pub(crate) url: String,
    /// What was changed, and how it can be undone.
    pub(crate) content: Html,
}

impl IntoResponse for Confirmation {
    fn into_response(self) -> Response {
        let mut response = Redirect::to(&self.url).into_response();
        response.extensions_mut().insert(self);
        response
    }
}

#[derive(Debug)]
struct Message {
    key: String,
    account: Option<String>,
    content: Html,
}

/// The messages that wait, each with a random key, which the browser has in a cookie.
#[derive(Debug, Default)]
pub(crate) struct Waiting(Mutex<VecDeque<Message>>);

impl Waiting {
    /// Returns the key. `None` if the system has no random numbers. A full list drops the oldest message of the
    /// account with the most messages.
    pub(crate) fn insert(&self, account: Option<String>, content: Html) -> Option<String> {
        let key = format!("{:016x}{:016x}", getrandom::u64().ok()?, getrandom::u64().ok()?);
        let mut waiting = self.0.lock();
        if waiting.len() == MAX_WAITING {
            let count = |index: &usize| waiting.iter().filter(|one| one.account == waiting[*index].account).count();
            let displaced = (0..MAX_WAITING).rev().max_by_key(count)?;
            waiting.remove(displaced);
        }
        waiting.push_back(Message { key: key.clone(), account, content });
        Some(key)
    }

    pub(crate) fn take(&self, key: &str) -> Option<Html> {
        let mut waiting = self.0.lock();
        let index = waiting.iter().position(|message| message.key == key)?;
        waiting.remove(index).map(|message| message.content)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_with_many_changes_displaces_only_its_own_messages() {
        let waiting = Waiting::default();
        let insert = |account: &str| waiting.insert(Some(account.to_owned()), maud::html! { "done" }).unwrap();
        let keys = [insert("alice"), insert("script")];
        for _ in 0..MAX_WAITING {
            insert("script");
        }
        assert_eq!(keys.map(|key| waiting.take(&key).is_some()), [true, false]);
    }
}
