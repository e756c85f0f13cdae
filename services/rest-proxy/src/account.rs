// SPDX-License-Identifier: Apache-2.0
//! The state of a principal and its allowance of the limits. All requests of the principal share them, whichever
//! password or token they use.
use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};

use aws_lc_rs::digest::{SHA256, digest};
use axum::http::Extensions;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use odradek_client::{RecordMemory, Reservation};
use odradek_service::{BodyStream, Caller, LimitKey, Permit, UNKNOWN_SUBJECT};
use parking_lot::Mutex;

use crate::error::ApiError;
use crate::limits::{Budget, Limits, MAX_BODY_BYTES, PERMIT_TIMEOUT};

/// One value of each type, which its first use creates. So the core need not know the modules above it.
#[derive(Debug, Default)]
pub(crate) struct Parts(Mutex<Extensions>);

impl Parts {
    pub(crate) fn get<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        Arc::clone(self.0.lock().get_or_insert_default::<Arc<T>>())
    }
}

#[derive(Debug)]
pub(crate) struct Account {
    /// The user name, which is the same on all replicas. Empty without a login.
    pub(crate) principal: Arc<str>,
    limit_key: LimitKey,
    limits: Arc<Limits>,
    parts: Parts,
}

impl Account {
    /// The account's value of this type. It must not refer to the account or to a caller, or it is never dropped.
    pub(crate) fn part<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        self.parts.get()
    }

    /// Fails with 429 instead of waiting.
    pub(crate) fn try_acquire(&self, budget: Budget, amount: usize) -> Result<Permit, ApiError> {
        Ok(self.limits.of(budget).try_acquire(&self.limit_key, amount)?)
    }

    /// Fails with 429 after [`PERMIT_TIMEOUT`].
    pub(crate) async fn acquire(&self, budget: Budget, amount: usize) -> Result<Permit, ApiError> {
        Ok(self.limits.of(budget).acquire(&self.limit_key, amount, PERMIT_TIMEOUT).await?)
    }

    /// The bytes count in [`Budget::Bodies`] until their last slice is dropped.
    pub(crate) async fn read_body(&self, body: BodyStream) -> Result<Bytes, ApiError> {
        Ok(body.read_all(MAX_BODY_BYTES, self.limits.of(Budget::Bodies), &self.limit_key, PERMIT_TIMEOUT).await?)
    }

    /// Runs long work outside of the threads for HTTP. Accounts take turns.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        run_blocking(self.acquire(Budget::Computations, 1).await?, work).await
    }

    /// As [`Self::compute`], with the memory for a batch. All accounts share that memory, so a job that still waits for its
    /// turn holds none.
    pub(crate) async fn compute_on_batch<T: Send + 'static>(
        &self,
        memory: &RecordMemory,
        batch_bytes: usize,
        work: impl FnOnce(&Reservation) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let turn = self.acquire(Budget::Computations, 1).await?;
        let reservation = memory.reserve(batch_bytes).await;
        run_blocking(turn, move || work(&reservation)).await
    }
}

async fn run_blocking<T: Send + 'static>(
    turn: Permit,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    // The job has the permit, since it goes on if the caller disconnects.
    let job = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    job.await.map_err(|_| ApiError::new(500, "the conversion has failed; the proxy's log has the reason"))
}

/// The accounts that have a session, or a task that outlives it.
#[derive(Debug)]
pub(crate) struct AccountTable {
    limits: Arc<Limits>,
    accounts: Mutex<HashMap<Arc<str>, Weak<Account>>>,
}

impl AccountTable {
    pub(crate) fn new(limits: Arc<Limits>) -> Self {
        Self { limits, accounts: Mutex::default() }
    }

    /// `authorization` is the header with which the caller has logged in.
    pub(crate) fn of_caller(&self, caller: &Caller, authorization: &[u8]) -> Arc<Account> {
        Arc::clone(caller.state::<OnceLock<Arc<Account>>>().get_or_init(|| {
            let is_unnamed = caller.sasl().is_some_and(|sasl| sasl.user().is_none() && sasl.identity().is_none());
            let principal: Arc<str> = match caller.account().unwrap_or_default() {
                // Only the brokers know whether two such tokens have the same principal.
                UNKNOWN_SUBJECT | "" if is_unnamed => {
                    format!("token:{}", URL_SAFE_NO_PAD.encode(digest(&SHA256, authorization))).into()
                }
                name => name.into(),
            };
            let mut accounts = self.accounts.lock();
            accounts.retain(|_, account| account.strong_count() > 0);
            accounts.get(&principal).and_then(Weak::upgrade).unwrap_or_else(|| {
                let (limit_key, limits) = (caller.limit_key().clone(), Arc::clone(&self.limits));
                let account = Arc::new(Account { principal, limit_key, limits, parts: Parts::default() });
                accounts.insert(Arc::clone(&account.principal), Arc::downgrade(&account));
                account
            })
        }))
    }
}
