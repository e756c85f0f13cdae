// SPDX-License-Identifier: Apache-2.0
//! Runs several requests at a time within one task, so that dropping the caller cancels all of them.
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

/// With 30 ms for each request, this allows about 1,000 requests a second, which is below the rate limits of cloud stores.
pub(crate) const MAX_PARALLEL: usize = 32;

/// Runs `start(0)` to `start(count - 1)`, up to 32 at a time, and returns their results in that order. The first error
/// cancels the others. The futures are polled in a fixed order, as the simulation requires.
pub(crate) async fn in_parallel<T, E, F>(count: usize, start: impl Fn(usize) -> F) -> Result<Vec<T>, E>
where
    F: Future<Output = Result<T, E>>,
{
    let mut waiting = 0..count;
    let mut running: Vec<(usize, Pin<Box<F>>)> = Vec::new();
    let mut results = BTreeMap::new();
    poll_fn(|context| {
        let mut position = 0;
        loop {
            let free = MAX_PARALLEL - running.len();
            running.extend(waiting.by_ref().take(free).map(|index| (index, Box::pin(start(index)))));
            let Some((_, future)) = running.get_mut(position) else { break };
            match future.as_mut().poll(context) {
                Poll::Ready(Ok(result)) => {
                    results.insert(running.remove(position).0, result);
                }
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => position += 1,
            }
        }
        if running.is_empty() { Poll::Ready(Ok(())) } else { Poll::Pending }
    })
    .await?;
    Ok(results.into_values().collect())
}
