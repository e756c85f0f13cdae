// SPDX-License-Identifier: Apache-2.0
//! Aborts streamed responses that outlive their session. A service ends its streams itself, so that it can tell the caller
//! why. This module ensures that a stream ends even if its service does not watch the session.

use std::task::Poll;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::response::Response;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::limits::Peer;

/// How long a stream may go on after its session. The REST proxy still reports the results of the records that it has
/// accepted, and its producer tries each of them for 30 s.
const END_TIMEOUT: Duration = Duration::from_secs(35);

/// Must be called for each response, because the peer's next request may belong to another session.
pub(super) fn limit_to_session(peer: &Peer, response: Response) -> Response {
    match peer.take_session() {
        Some(has_ended) if response.body().size_hint().exact().is_none() => {
            response.map(|body| abort_after(body, has_ended, END_TIMEOUT))
        }
        _ => response,
    }
}

/// The body fails instead of ending, so the caller cannot take it for a complete response.
fn abort_after(body: Body, mut has_ended: watch::Receiver<bool>, delay: Duration) -> Body {
    let overdue = async move {
        // An error means that the session no longer exists.
        let _ = has_ended.wait_for(|has_ended| *has_ended).await;
        sleep(delay).await;
    };
    let (mut chunks, mut overdue) = (body.into_data_stream(), Box::pin(overdue.fuse()));
    Body::from_stream(futures::stream::poll_fn(move |context| match overdue.poll_unpin(context) {
        Poll::Ready(()) => Poll::Ready(Some(Err(axum::Error::new("the session has ended")))),
        Poll::Pending => chunks.poll_next_unpin(context),
    }))
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    #[tokio::test]
    async fn an_endless_stream_fails_after_its_session() {
        let endless = Body::from_stream(stream::iter([Ok::<_, axum::Error>("a")]).chain(stream::pending()));
        let (session, has_ended) = watch::channel(false);
        let mut chunks = abort_after(endless, has_ended, Duration::ZERO).into_data_stream();
        assert_eq!(chunks.next().await.unwrap().unwrap(), "a");
        assert!(chunks.next().now_or_never().is_none());
        session.send_replace(true);
        assert!(chunks.next().await.unwrap().is_err());
    }
}
