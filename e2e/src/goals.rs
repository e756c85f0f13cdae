// SPDX-License-Identifier: Apache-2.0
//! Goals for speed and memory. They hold for optimised programs on an idle machine, so a missed goal fails a scenario
//! only with `ODRADEK_CHECK_GOALS=1`, which `make check-outages` and `make check-speed` set.

use std::fmt::Debug;

use anyhow::{Result, ensure};

/// Compares a figure with its upper limit. A missed goal is an error if goals are enforced, and otherwise printed.
#[allow(clippy::print_stdout, reason = "part of the report of a test program")]
pub fn check<T: PartialOrd + Debug + Copy>(what: &str, measured: T, goal: T) -> Result<()> {
    if measured > goal {
        let missed = format!("{what} is {measured:?}, and the goal is at most {goal:?}");
        ensure!(std::env::var_os("ODRADEK_CHECK_GOALS").is_none_or(|value| value != "1"), missed);
        println!("  {missed} (not enforced)");
    }
    Ok(())
}
