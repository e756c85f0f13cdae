// SPDX-License-Identifier: Apache-2.0
//! Pauses that occur on every busy machine. The controller must not take a broker for dead because of them.

use std::fs::File;
use std::hint::black_box;
use std::io::{Seek as _, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use odradek_e2e::site::Site;

use crate::run::{ScenarioOutcome, ScenarioRun, folder};

const ROUNDS: i32 = 10;
/// The longest ordinary pause.
const PAUSE: Duration = Duration::from_secs(1);
/// Brokers have sent messages again before the next pause.
const BETWEEN_PAUSES: Duration = Duration::from_secs(1);
const BUSY: Duration = Duration::from_secs(4);
/// Threads for each processor that do nothing but compute.
const THREADS_FOR_A_PROCESSOR: usize = 4;
/// Each of these threads writes and fsyncs all the time, so that the fsyncs of brokers wait.
const DISK_THREADS: usize = 4;
const WRITTEN_BYTES: usize = 32 << 20;

/// Threads that run until this is dropped.
struct Disturbance {
    is_over: Arc<AtomicBool>,
    threads: Vec<std::thread::JoinHandle<Result<()>>>,
}

impl Disturbance {
    fn start(count: usize, step: impl Fn(usize) -> Result<()> + Send + Clone + 'static) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let thread = |number| {
            let (step, is_over) = (step.clone(), Arc::clone(&is_over));
            std::thread::spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    step(number)?;
                }
                Ok(())
            })
        };
        let threads = (0..count).map(thread).collect();
        Self { is_over, threads }
    }

    fn end(mut self) -> Result<()> {
        self.is_over.store(true, Ordering::Relaxed);
        self.threads.drain(..).try_for_each(|thread| thread.join().expect("no panic"))
    }
}

impl Drop for Disturbance {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
    }
}

fn compute(_: usize) -> Result<()> {
    black_box((0..1_000_000_u64).fold(0_u64, |sum, number| sum.wrapping_mul(31) ^ number));
    Ok(())
}

fn write_and_fsync(folder: &Path, thread: usize) -> Result<()> {
    let mut file = File::create(folder.join(format!("slow-disk-{thread}")))?;
    for _ in 0..4 {
        file.rewind()?;
        file.write_all(&vec![1; WRITTEN_BYTES])?;
        file.sync_all()?;
    }
    Ok(())
}

/// In each round every broker is stopped for a second, then all processors are busy, then the disk is.
pub(crate) async fn ordinary_pauses_fence_no_broker(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let run = ScenarioRun::start(site, name, 3).await?;
    let before = run.controller().await?;
    let processors = std::thread::available_parallelism()?.get();
    for round in 1..=ROUNDS {
        for broker in 0..3 {
            run.brokers.pause(broker)?;
            run.continue_for(PAUSE).await;
            run.brokers.resume(broker)?;
            run.continue_for(BETWEEN_PAUSES).await;
        }
        let processors_are_busy = Disturbance::start(processors * THREADS_FOR_A_PROCESSOR, compute);
        run.continue_for(BUSY).await;
        processors_are_busy.end()?;
        let at = folder(site, name);
        let disk_is_busy = Disturbance::start(DISK_THREADS, move |thread| write_and_fsync(&at, thread));
        run.continue_for(BUSY).await;
        disk_is_busy.end().context("making the disk slow")?;
        for broker in 0..3 {
            let log = run.brokers.log(broker);
            let fenced = log.lines().find(|line| line.contains("broker fenced"));
            ensure!(fenced.is_none(), "round {round}: {}", fenced.unwrap_or_default());
        }
        ensure!(run.controller().await? == before, "round {round}: the controller has changed");
    }
    run.finish().await?.unnoticed()
}
