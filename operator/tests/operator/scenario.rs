// SPDX-License-Identifier: Apache-2.0
//! Names the scenarios of a test in its output and in its failure. They share one test, since the start of an API server
//! costs about 10 s of processor time.

use std::panic::AssertUnwindSafe;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::LocalBoxFuture;

/// Ends a scenario in which a call hangs. Its waits have shorter timeouts, and better messages.
const SCENARIO_TIMEOUT: Duration = Duration::from_mins(10);

/// Runs the call of an asynchronous function as a scenario with the name of that function.
macro_rules! scenario {
    ($($function:ident)::+($($argument:expr),* $(,)?)) => {
        $crate::scenario::run(stringify!($($function)::+), Box::pin($($function)::+($($argument),*))).await
    };
}
pub(crate) use scenario;

/// If the test runner kills the process, the output shows which scenarios have started and not passed.
pub(crate) async fn run<T>(name: &str, steps: LocalBoxFuture<'_, T>) -> T {
    println!("scenario {name} started");
    let begun = Instant::now();
    let outcome = tokio::time::timeout(SCENARIO_TIMEOUT, AssertUnwindSafe(steps).catch_unwind()).await;
    let Ok(outcome) = outcome else { panic!("scenario {name} timed out after {SCENARIO_TIMEOUT:?}") };
    let Ok(value) = outcome else { panic!("scenario {name} failed with the panic above") };
    println!("scenario {name} passed in {:.1?}", begun.elapsed());
    value
}

#[tokio::test]
#[should_panic(expected = "scenario a_step_fails failed")]
async fn a_failure_names_its_scenario() {
    async fn a_step_fails() {
        tokio::task::yield_now().await;
        panic!("on purpose");
    }
    scenario!(a_step_fails());
}
