// SPDX-License-Identifier: Apache-2.0
//! The client that is charged for the work and the memory of a share partition.

use std::sync::Arc;

use odradek_model::Account;

/// A client id can have 32 KiB, and is stored in records. It is cut at the same length as the name of an account.
const MAX_CLIENT_ID_BYTES: usize = 256;

/// A client as turns and quotas distinguish it. The default stands for a client that is not known.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Payer {
    pub account: Account,
    pub client_id: Arc<str>,
}

impl Payer {
    /// An empty `user` stands for the common account.
    pub fn new(user: &str, client_id: &str) -> Self {
        let account = if user.is_empty() { Account::COMMON } else { Account::user(user) };
        Self { account, client_id: client_id[..client_id.floor_char_boundary(MAX_CLIENT_ID_BYTES)].into() }
    }

    /// The name of the user, as [`Self::new`] takes it.
    pub fn user(&self) -> &str {
        self.account.name().unwrap_or_default()
    }
}
