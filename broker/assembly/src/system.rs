// SPDX-License-Identifier: Apache-2.0
//! The system's clock, random numbers, boot id and pod uid.
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use odradek_platform::clock::{Clock, Random};

use crate::memory::read;

/// The system's wall clock.
#[derive(Debug, Default)]
pub(crate) struct SystemClock;

impl Clock for SystemClock {
    fn now_ms(&self) -> i64 {
        // A clock before 1970 is not set; it counts as 0.
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
    }
}

/// Random numbers from the kernel.
#[derive(Debug, Default)]
pub(crate) struct SystemRandom;

impl Random for SystemRandom {
    fn bytes(&self) -> [u8; 16] {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).expect("the kernel has random numbers once it has booted");
        bytes
    }
}

/// The boot id in a file, which changes with each boot of the machine; empty if unknown.
pub(crate) fn boot_id(file: &Path) -> String {
    read(file).map_or_default(|text| text.trim().to_owned())
}

/// The uid of this process's pod, which the operator sets as `POD_UID`.
pub(crate) fn pod_uid() -> Option<String> {
    std::env::var("POD_UID").ok().filter(|uid| !uid.is_empty())
}
