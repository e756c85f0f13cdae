// SPDX-License-Identifier: Apache-2.0
//! Runs asynchronous scenarios as tests of libtest-mimic, with timeouts. After a signal the running scenarios fail and
//! the others are skipped, so that the test program still removes its environment.

use std::panic::AssertUnwindSafe;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use futures::future::{BoxFuture, FutureExt as _, Shared};
use libtest_mimic::{Arguments, Completion, Trial};
use tokio::runtime::Runtime;

use crate::interruption::Interruption;

/// Timeout for the start of an environment, including the builds of missing tools.
pub const ENVIRONMENT_TIMEOUT: Duration = Duration::from_mins(45);
/// The longest scenario has an outage of ten minutes. Each wait in a scenario has a shorter limit and a better error.
pub const SCENARIO_TIMEOUT: Duration = Duration::from_mins(20);

/// The runtime and the command line of a test program.
pub struct Runner {
    /// The options of libtest. A filter also selects long scenarios, which are the ignored tests.
    pub arguments: Arguments,
    /// For work that must also be done after a signal.
    pub runtime: Runtime,
    signal: Shared<BoxFuture<'static, &'static str>>,
}

impl Runner {
    /// Parses the command line, starts logging, and listens for signals.
    pub fn start() -> Result<Arc<Self>> {
        let mut arguments = Arguments::from_args();
        arguments.include_ignored |= arguments.filter.is_some();
        crate::logging::start();
        let runtime = Runtime::new()?;
        let mut interruption = runtime.block_on(async { Interruption::listen() })?;
        let signal = async move { interruption.wait().await }.boxed().shared();
        Ok(Arc::new(Self { arguments, runtime, signal }))
    }

    /// Whether the command line asks to run this scenario.
    pub fn will_run(&self, name: &str, is_long: bool) -> bool {
        let trial = Trial::test(name, || Ok(())).with_ignored_flag(is_long);
        !(self.arguments.list || self.arguments.is_filtered_out(&trial) || self.arguments.is_ignored(&trial))
    }

    /// Runs `work` on this thread. A panic, the timeout and a signal become errors.
    pub fn complete<T>(&self, limit: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
        let work = AssertUnwindSafe(Box::pin(work)).catch_unwind();
        self.runtime.block_on(async {
            tokio::select! {
                outcome = tokio::time::timeout(limit, work) => {
                    outcome.with_context(|| format!("not done within {limit:?}"))?.map_err(|_| anyhow!("panicked"))?
                }
                signal = self.signal.clone() => bail!(signal),
            }
        })
    }

    /// Fails if this process has received a signal.
    pub fn check_not_interrupted(&self) -> Result<()> {
        self.signal.clone().now_or_never().map_or(Ok(()), |signal| Err(anyhow!(signal)))
    }

    /// A test that runs a scenario and prints its duration.
    #[allow(clippy::print_stdout, reason = "part of the report of a test program")]
    pub fn trial(
        self: &Arc<Self>,
        name: &'static str,
        is_long: bool,
        run: impl FnOnce(&Self) -> Result<()> + Send + 'static,
    ) -> Trial {
        let runner = Arc::clone(self);
        let trial = Trial::ignorable_test(name, move || {
            if let Err(signal) = runner.check_not_interrupted() {
                return Ok(Completion::ignored_with(signal));
            }
            let started = Instant::now();
            println!("\nscenario {name} starts");
            let outcome = run(&runner);
            println!("scenario {name} took {:.1} s", started.elapsed().as_secs_f64());
            outcome.map(|()| Completion::Completed).map_err(|error| format!("{error:#}").into())
        });
        trial.with_ignored_flag(is_long)
    }

    /// Runs the selected tests, and returns how many failed. With one thread they run in their order on the calling
    /// thread. Only then may they start daemons, since the kernel kills a daemon when its parent thread ends.
    pub fn run(&self, trials: Vec<Trial>, threads: usize) -> u64 {
        libtest_mimic::run(&Arguments { test_threads: Some(threads), ..self.arguments.clone() }, trials).num_failed
    }
}

/// Prints the error of a whole run. A backtrace would push it out of the last lines, which are often all that CI keeps.
#[allow(clippy::print_stderr, reason = "the result of a test program")]
pub fn exit_code(outcome: Result<()>) -> ExitCode {
    let Err(error) = outcome else { return ExitCode::SUCCESS };
    eprintln!("error: {error:#}");
    ExitCode::FAILURE
}
