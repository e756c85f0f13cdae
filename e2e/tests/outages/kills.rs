// SPDX-License-Identifier: Apache-2.0
//! A scenario in which random brokers are killed and started again, while librdkafka and the Java client write and
//! read.

use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use odradek_client_tests::native;
use odradek_e2e::site::Site;
use odradek_e2e::wait::until;
use odradek_harness::{JavaTools, Random};

use crate::run::{SERVE_TIMEOUT, ScenarioOutcome, ScenarioRun};

const KILLS: u32 = 20;
const JAVA_TOPIC: &str = "orders-of-java";
const JAVA_PARTITIONS: i32 = 6;
/// Longer than the timeout of a scenario.
const JAVA_TIMEOUT: Duration = Duration::from_mins(25);
/// Timeout until the Java client writes, after a compiler and a JVM have started.
const JAVA_START_TIMEOUT: Duration = Duration::from_mins(1);
/// Timeout until a restarted broker is back in all ISRs.
const IN_SYNC_TIMEOUT: Duration = Duration::from_mins(1);

/// Creates the file that stops the Java clients, also if the scenario ends early.
struct StopFile(PathBuf);

impl Drop for StopFile {
    fn drop(&mut self) {
        // This fails only if the folder was removed, and then the Java clients have stopped.
        let _ = std::fs::write(&self.0, "");
    }
}

/// Every third kill hits the controller, the others any broker. `ODRADEK_CHECK_SEED` repeats the schedule of a run.
pub(crate) async fn brokers_are_killed_at_random(site: &mut Site, name: &str) -> Result<ScenarioOutcome> {
    let seed = match std::env::var("ODRADEK_CHECK_SEED") {
        Ok(text) => text.parse().context("ODRADEK_CHECK_SEED")?,
        Err(_) => UNIX_EPOCH.elapsed()?.as_nanos() as u64,
    };
    println!("  ODRADEK_CHECK_SEED={seed}");
    let mut random = Random::new(seed);
    let mut run = ScenarioRun::start(site, name, 3).await?;
    let bootstrap = run.brokers.bootstrap();
    let stop = StopFile(site.folder().join("stop-java"));
    let to = bootstrap.clone();
    tokio::task::spawn_blocking(move || {
        let settings = [("min.insync.replicas", "2")];
        native::create_replicated_topic(&to, JAVA_TOPIC, JAVA_PARTITIONS, 3, &settings)
    })
    .await??;
    let (to, file) = (bootstrap.clone(), stop.0.clone());
    let java = tokio::task::spawn_blocking(move || {
        let file = file.to_str().context("the folder's name is text")?;
        let run = JavaTools::start()?.run_within(JAVA_TIMEOUT, "FailoverChecks", &[&to, JAVA_TOPIC, file], "")?;
        Ok::<_, anyhow::Error>(run.succeeded("FailoverChecks")?.stdout)
    });
    until("the Java client writes", JAVA_START_TIMEOUT, async || {
        let to = bootstrap.clone();
        let (_, end) = tokio::task::spawn_blocking(move || native::offsets(&to, JAVA_TOPIC, 0)).await??;
        ensure!(end > 0, "the partition is empty");
        Ok(())
    })
    .await?;
    for kill in 1..=KILLS {
        run.continue_for(Duration::from_millis(random.between(200, 1_500))).await;
        let (controller, _) = run.controller().await?;
        let broker = if random.between(0, 3) == 0 { controller } else { random.between(0, 3) as i32 };
        let down = Duration::from_millis(random.between(0, 3_000));
        let context = || format!("kill {kill} of {KILLS}, broker {broker}, seed {seed}");
        run.brokers.kill(broker)?;
        run.continue_for(down).await;
        run.brokers.start(broker)?;
        run.wait_until_serving(SERVE_TIMEOUT).await.with_context(context)?;
        let bootstrap = bootstrap.clone();
        let in_sync = move || odradek_harness::wait_until_in_sync(&bootstrap, IN_SYNC_TIMEOUT);
        tokio::task::spawn_blocking(in_sync).await?.with_context(context)?;
    }
    run.wait_until_recovered("served after the last kill after").await?;
    drop(stop);
    print!("  {}", java.await?.with_context(|| format!("Java clients, seed {seed}"))?);
    run.finish().await
}
