// SPDX-License-Identifier: Apache-2.0
//! Keeps one table up to date, whatever fails: it runs one session after another, each from the table's stored position.

use std::time::Duration;

use odradek_capture_iceberg::ErrorKind;
use tokio_util::sync::CancellationToken;

use crate::memory::Memory;
use crate::options::{Destination, TableOptions};
use crate::planted::Planted;
use crate::ports::Ports;
use crate::session::{Backoff, Context, Session};
use crate::status::Status;

/// How often a stopped table checks whether the cause has been repaired.
const STOPPED_PAUSE: Duration = Duration::from_secs(30);

/// The writer of one table. Any number of writers may run for the same table, and may be dropped at any point.
pub struct Writer(Context);

impl Writer {
    /// Does no I/O.
    pub fn new(options: TableOptions, destination: Destination, ports: Ports, memory: Memory) -> Self {
        Self(Context {
            status: Status::new(&options.topic),
            buffer_bytes: options.limits.buffer_bytes,
            options,
            destination,
            ports,
            memory,
            last_failure: None,
            last_scan_ms: None,
            backoff: Backoff::default(),
            planted: Planted::default(),
        })
    }

    /// Switches a planted bug on.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, bug: crate::planted::PlantedBug) {
        self.0.planted.bug = Some(bug);
    }

    /// The status, which changes while the writer runs.
    pub fn status(&self) -> Status {
        self.0.status.clone()
    }

    /// Runs until `stop` is cancelled, and then makes one attempt to commit the rows that it has read.
    pub async fn run(self, stop: CancellationToken) {
        let mut context = self.0;
        while let Some(opened) = stop.run_until_cancelled(Box::pin(Session::open(&mut context))).await {
            let outcome = match opened {
                Ok(session) => Box::pin(session.run(&stop)).await,
                Err(error) => Err(error),
            };
            let mut pause = context.backoff.next();
            if let Err(error) = outcome {
                context.status.set_problem(Some(&error));
                pause = if error.kind == ErrorKind::Stopped { STOPPED_PAUSE } else { pause };
            }
            stop.run_until_cancelled(context.ports.environment.sleep(pause)).await;
        }
    }
}
