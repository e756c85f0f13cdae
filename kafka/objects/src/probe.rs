// SPDX-License-Identifier: Apache-2.0
//! Finds out whether a store obeys the condition of [`ObjectStore::create`]. Some servers, such as Garage 2.2, accept the
//! request and replace the object.
use bytes::Bytes;

use crate::error::{Operation, StoreError, StoreErrorKind};
use crate::store::ObjectStore;

/// Creates the object `key` twice with different contents, and then deletes it. No other caller may use this key.
///
/// # Errors
/// Fails with [`StoreErrorKind::InvalidConfig`] if the second creation succeeds. Also fails if a write fails. A failed deletion
/// only leaves a few bytes behind, and is no error.
pub async fn probe_conditional_writes(store: &dyn ObjectStore, key: &str) -> Result<(), StoreError> {
    store.create(key, Bytes::from_static(b"first")).await?;
    let was_replaced = store.create(key, Bytes::from_static(b"second")).await?;
    let _ = store.delete(&[key.to_owned()]).await;
    if !was_replaced {
        return Ok(());
    }
    let reason = "the store ignores conditional writes (If-None-Match), so two writers could overwrite each other; use a \
                  store that supports them";
    let (kind, operation) = (StoreErrorKind::InvalidConfig, Operation::Put);
    Err(StoreError { kind, operation, object: key.to_owned(), reason: reason.to_owned() })
}
