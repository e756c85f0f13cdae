// SPDX-License-Identifier: Apache-2.0
//! `Retry-After` of the API server's 429 and 503 responses, shared by all calls and measured by the monotonic
//! clock. Must not depend on the kind of request.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, StatusCode, header};
use parking_lot::Mutex;
use tokio::time::Instant;

/// The shortest wait after a 429, also without `Retry-After`.
const MIN_WAIT: Duration = Duration::from_secs(1);

/// The longest wait. An API server asks for one second (flow control) to five (shutdown); a longer time comes from
/// a proxy. A broker Lease lasts 40 s. If its renewal, due after 10 s, is refused, waits this long, and then takes
/// the 5 s of its deadline, the Lease is renewed after 25 s and has not expired. One refusal delays a controller
/// failover by at most this.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// The wait that an API server asked for, shared by all its clients in this process.
#[derive(Clone, Debug)]
pub(crate) struct RetryAfter {
    wait: Arc<Mutex<Wait>>,
}

/// A wait within the bounds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Wait {
    /// No request may be sent before.
    pub(crate) until: Instant,
    /// Its whole length.
    pub(crate) duration: Duration,
}

impl RetryAfter {
    /// No wait.
    pub(crate) fn new(now: Instant) -> Self {
        Self { wait: Arc::new(Mutex::new(Wait { until: now, duration: Duration::ZERO })) }
    }

    /// Reads `Retry-After` of a response. A date instead of seconds, which no API server sends, is ignored.
    pub(crate) fn observe(&self, status: StatusCode, headers: &HeaderMap, now: Instant) {
        if !matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
            return;
        }
        let seconds =
            headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok()?.trim().parse::<u32>().ok());
        if let Some(seconds) = seconds {
            self.extend(Duration::from_secs(u64::from(seconds)), now);
        }
    }

    /// Extends the wait to this time from now, within the bounds. It never shortens a wait.
    pub(crate) fn extend(&self, duration: Duration, now: Instant) {
        let duration = duration.clamp(MIN_WAIT, MAX_WAIT);
        let mut wait = self.wait.lock();
        if now + duration > wait.until {
            *wait = Wait { until: now + duration, duration };
        }
    }

    /// The last wait, which may be over.
    pub(crate) fn current(&self) -> Wait {
        *self.wait.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn wait_after(status: u16, header: Option<&str>) -> Duration {
        let now = Instant::now();
        let retry_after = RetryAfter::new(now);
        let mut headers = HeaderMap::new();
        if let Some(value) = header {
            headers.insert(header::RETRY_AFTER, value.parse().expect("a value"));
        }
        retry_after.observe(StatusCode::from_u16(status).expect("a status"), &headers, now);
        retry_after.current().until - now
    }

    #[test]
    fn only_seconds_of_a_429_or_503_count_and_are_bounded() {
        for status in [429, 503] {
            for (header, seconds) in [("3", 3), (" 3 ", 3), ("0", 1), ("11", 10), ("4294967295", 10)] {
                assert_eq!(wait_after(status, Some(header)), seconds * SECOND, "{header}");
            }
            for none in [None, Some(""), Some("-1"), Some("4294967296"), Some("Fri, 31 Dec 1999 23:59:59 GMT")] {
                assert_eq!(wait_after(status, none), Duration::ZERO, "{none:?}");
            }
        }
        for status in [200, 301, 404, 409, 500, 504] {
            assert_eq!(wait_after(status, Some("3")), Duration::ZERO, "{status}");
        }
    }

    #[test]
    fn a_later_response_extends_the_wait_and_never_shortens_it() {
        let now = Instant::now();
        let retry_after = RetryAfter::new(now);
        let shared = retry_after.clone();
        retry_after.extend(5 * SECOND, now);
        retry_after.extend(2 * SECOND, now + SECOND);
        assert_eq!(shared.current(), Wait { until: now + 5 * SECOND, duration: 5 * SECOND });
        retry_after.extend(9 * SECOND, now + SECOND);
        assert_eq!(shared.current(), Wait { until: now + 10 * SECOND, duration: 9 * SECOND });
    }
}
