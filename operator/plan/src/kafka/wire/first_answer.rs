// SPDX-License-Identifier: Apache-2.0
//! Asks several brokers the same question and returns the first answer.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::timeout;

use crate::kafka::KafkaError;

/// Time for an answer of any broker. A broker waits up to 3 s for the controller.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which the next broker is asked as well. This also limits the number of concurrent requests to 10.
const NEXT_BROKER_DELAY: Duration = Duration::from_millis(500);

/// Starts one attempt after the other until one of them succeeds. Returns the last error if none does in time.
pub(super) async fn first_answer<T>(
    attempts: Vec<impl Future<Output = Result<T, KafkaError>>>,
) -> Result<T, KafkaError> {
    let mut last_error = KafkaError::Unreachable {
        address: "the private listeners".to_owned(),
        reason: format!("none of {} brokers answered within {} s", attempts.len(), ANSWER_TIMEOUT.as_secs()),
    };
    let answer = async {
        let mut requests = FuturesUnordered::new();
        for attempt in attempts {
            requests.push(attempt);
            match timeout(NEXT_BROKER_DELAY, requests.next()).await {
                Ok(Some(Ok(answer))) => return Some(answer),
                Ok(Some(Err(error))) => last_error = error,
                Ok(None) | Err(_) => {}
            }
        }
        while let Some(result) = requests.next().await {
            match result {
                Ok(answer) => return Some(answer),
                Err(error) => last_error = error,
            }
        }
        None
    };
    timeout(ANSWER_TIMEOUT, answer).await.ok().flatten().ok_or(last_error)
}
