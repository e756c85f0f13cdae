// SPDX-License-Identifier: Apache-2.0
//! Logs one line for each change that a visitor requested, even if the change failed.
use std::fmt::Display;

/// The target of these lines, for a filter.
pub const CHANGE_LOG_TARGET: &str = "odradek_console::change_log";

/// Logs a change. `account` is `None` without a login, `operation` is like `create topic`, and `object` is its name.
/// None of them may have the content of a record, or a password. Names are quoted, so they cannot forge a line.
pub(crate) fn record<T, E: Display>(account: Option<&str>, operation: &str, object: &str, result: &Result<T, E>) {
    let account = account.unwrap_or("anonymous");
    match result {
        Ok(_) => tracing::info!(target: CHANGE_LOG_TARGET, account, operation, object, result = "ok", "console change"),
        Err(error) => tracing::info!(
            target: CHANGE_LOG_TARGET,
            account,
            operation,
            object,
            result = "failed",
            error = error.to_string(),
            "console change"
        ),
    }
}
