// SPDX-License-Identifier: Apache-2.0
//! Hedged requests: if a broker is late, the next one gets the same request, and the first response wins.
//!
//! A client cannot tell a hung broker from a slow one. The earlier attempts therefore keep running, so that a request
//! still succeeds if all brokers are slow.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::timeout;

use crate::error::Error;
use crate::security_failure::SecurityFailure;

/// How long a broker may take before the client turns to other brokers. That is enough for the six round trips of a
/// login between continents, and Odradek's controller suspects a silent broker after the same time.
pub(crate) const LATE_AFTER: Duration = Duration::from_secs(1);

/// Tries the addresses in order, and returns the first success with its address. The next attempt begins after a
/// failure or after [`LATE_AFTER`]. Each attempt must be safe to repeat and must have a timeout, which also bounds the
/// number of concurrent attempts.
///
/// Adds the addresses that have failed to `failed`. Returns `None` if there is no address.
pub(crate) async fn first_response<T, F: Future<Output = Result<T, Error>>>(
    addresses: Vec<String>,
    failed: &mut Vec<String>,
    mut attempt: impl FnMut(String) -> F,
) -> Option<Result<(String, T), Error>> {
    let (mut addresses, mut running, mut failure) = (addresses.into_iter(), Vec::new(), None);
    loop {
        if let Some(address) = addresses.next() {
            running.push((address.clone(), Box::pin(attempt(address))));
        } else if running.is_empty() {
            return failure.map(Err);
        }
        let ended = timeout(LATE_AFTER, poll_fn(|context| poll_attempts(&mut running, context))).await;
        let Ok((address, outcome)) = ended else { continue };
        match outcome {
            Ok(response) => return Some(Ok((address, response))),
            Err(error @ Error::Unreachable { .. }) => failure = failure.or(Some(error)),
            Err(error) if !running.is_empty() && may_concern_one_broker(&error) => failure = Some(error),
            Err(error) => return Some(Err(error)),
        }
        failed.push(address);
    }
}

/// Removes and returns the oldest attempt that has ended.
fn poll_attempts<F: Future>(
    running: &mut Vec<(String, Pin<Box<F>>)>,
    context: &mut Context<'_>,
) -> Poll<(String, F::Output)> {
    let ended = running.iter_mut().enumerate().find_map(|(index, (_, attempt))| match attempt.as_mut().poll(context) {
        Poll::Ready(outcome) => Some((index, outcome)),
        Poll::Pending => None,
    });
    ended.map_or(Poll::Pending, |(index, outcome)| Poll::Ready((running.remove(index).0, outcome)))
}

/// One broker's invalid certificate must not end the wait for a slow broker. A wrong password is wrong everywhere.
fn may_concern_one_broker(error: &Error) -> bool {
    matches!(error, Error::Security { failure, .. } if !matches!(failure, SecurityFailure::AuthenticationFailed { .. }))
}
