// SPDX-License-Identifier: Apache-2.0
//! Says for whom the requests of a task are sent, in the field [`via`](crate::RequestHeader::via) of their headers.
//!
//! The operator and the HTTP services share their clients between resources and callers. So the value belongs to the running
//! task, like a span of a trace, and not to a client.
use crate::text::Text;

tokio::task_local! {
    static VIA: Option<Text>;
}

/// Runs `work`, and names `via` in each request that it sends. Tasks that `work` spawns do not inherit the value.
pub fn scope<F: Future>(via: Option<Text>, work: F) -> impl Future<Output = F::Output> {
    VIA.scope(via, work)
}

/// The value of the innermost [`scope`].
pub fn current() -> Option<Text> {
    VIA.try_with(Clone::clone).ok().flatten()
}
