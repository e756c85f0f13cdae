// SPDX-License-Identifier: Apache-2.0
//! Error messages for users: the cause, and what to do next.
use odradek_admin::explain;
use odradek_client::Error;

/// One line for an error and its causes.
pub(crate) fn message(error: &anyhow::Error) -> String {
    let text = |cause: &(dyn std::error::Error + 'static)| match cause.downcast_ref::<Error>() {
        Some(error) => explain(error),
        None => cause.to_string(),
    };
    error.chain().map(text).collect::<Vec<_>>().join(": ").replace('\n', " ")
}
