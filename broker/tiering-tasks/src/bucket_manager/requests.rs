// SPDX-License-Identifier: Apache-2.0
//! The bucket manager's listings, back-off and commands to the controller.
use std::time::Duration;

use odradek_metadata::{AlterBackup, AlterBucket, BrokerSettings, CommandProgress, TypedCommand};

use super::{ManagerError, ManagerParts};
use crate::bucket::{ListedKey, RemoteError};

/// How long a command waits until this broker has applied it. Large topics can delay that by seconds.
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// A pause that doubles with each failure, up to the configured maximum.
pub(super) struct BackOff {
    next: Duration,
    max: Duration,
}

impl BackOff {
    pub(super) fn new(settings: &BrokerSettings) -> Self {
        Self {
            next: settings.time("remote.log.manager.task.retry.backoff.ms"),
            max: settings.time("remote.log.manager.task.retry.backoff.max.ms"),
        }
    }

    pub(super) async fn wait(&mut self) {
        tokio::time::sleep(self.next.min(self.max)).await;
        self.next = self.next.saturating_mul(2);
    }
}

/// Lists the keys below a prefix, one page at a time.
pub(super) struct Listing<'a> {
    parts: &'a ManagerParts,
    prefix: &'a str,
    after: Option<String>,
}

impl<'a> Listing<'a> {
    pub(super) fn new(parts: &'a ManagerParts, prefix: &'a str) -> Self {
        Self { parts, prefix, after: None }
    }

    /// Begins after this key.
    pub(super) fn after(self, key: String) -> Self {
        Self { after: Some(key), ..self }
    }

    /// The next keys in ascending order; `None` after the last one.
    pub(super) async fn next_page(&mut self) -> Result<Option<Vec<ListedKey>>, RemoteError> {
        let (parts, prefix, after) = (self.parts, self.prefix, self.after.as_deref());
        let page = parts.bucket.with_retries(|| parts.bucket.list(prefix, after)).await?;
        let Some(last) = page.last() else { return Ok(None) };
        self.after = Some(last.key.clone());
        Ok(Some(page))
    }
}

/// Executes a command, and waits until this broker's metadata shows its effect.
pub(super) async fn execute(parts: &ManagerParts, command: AlterBucket) -> Result<(), ManagerError> {
    apply(parts, command).await?.map_err(|reason| ManagerError::Other(reason.to_owned()))
}

/// Like [`execute`], for one batch of a command. The inner error is the reason why the controller has rejected it.
pub(super) async fn alter_backup(
    parts: &ManagerParts,
    command: AlterBackup,
) -> Result<Result<CommandProgress, String>, ManagerError> {
    apply(parts, command).await
}

/// Repeats a command until all its batches are applied.
pub(super) async fn alter_backup_fully(parts: &ManagerParts, command: AlterBackup) -> Result<(), ManagerError> {
    while alter_backup(parts, command.clone()).await?.map_err(ManagerError::Other)? == CommandProgress::Incomplete {}
    Ok(())
}

async fn apply<C: TypedCommand>(parts: &ManagerParts, command: C) -> Result<C::Reply, ManagerError> {
    let committed = parts.controller.execute(command).await?;
    if !parts.metadata.applies_within(committed.end, APPLY_TIMEOUT).await {
        return Err(ManagerError::Other("the broker has not applied the latest metadata".to_owned()));
    }
    Ok(committed.reply)
}
