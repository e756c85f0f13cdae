// SPDX-License-Identifier: Apache-2.0
//! The clock and the random numbers of this machine.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use odradek_capture_iceberg::{BoxFuture, Environment};

pub(crate) struct System;

impl Environment for System {
    fn now_ms(&self) -> i64 {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64
    }

    fn random(&self) -> u64 {
        getrandom::u64().expect("the system provides random numbers")
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(duration))
    }
}
