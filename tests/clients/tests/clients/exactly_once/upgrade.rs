// SPDX-License-Identifier: Apache-2.0
//! A cluster of an earlier version is upgraded one broker at a time, while clients write, read and run transactions. The upgrade
//! tests of groups, queues and buckets use the same steps.

use super::copied_topic::CopiedTopic;
use super::copiers::{self, check_copiers};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor, JavaTools, eventually};
use std::path::Path;
use std::time::{Duration, Instant};

const TOPIC: &str = "events";
const PARTITIONS: i32 = 6;
/// Timeout of Java's clients: that of the upgrade, and some time to read everything.
const CLIENTS_TIMEOUT: Duration = Duration::from_mins(5);
const IN_SYNC_TIMEOUT: Duration = Duration::from_mins(1);

pub(crate) fn start_earlier_version(options: ClusterOptions) -> Result<BrokerProcesses> {
    let earlier = std::env::var_os("ODRADEK_EARLIER_BROKER_BIN").context("ODRADEK_EARLIER_BROKER_BIN is not set")?;
    ensure!(Path::new(&earlier).is_file(), "ODRADEK_EARLIER_BROKER_BIN is not a file");
    // Runs the earlier program instead of the one in the first argument.
    let script = r#"shift; exec "$0" "$@""#;
    let launcher = vec!["sh".into(), "-c".into(), script.into(), earlier];
    BrokerProcesses::start_local(Flavor::Odradek, ClusterOptions { launcher, ..options })
}

/// Replaces one broker after another by the present version.
pub(crate) fn upgrade(brokers: &mut BrokerProcesses) -> Result<()> {
    for id in brokers.ids() {
        brokers.host_mut(id)?.launcher.clear();
    }
    restart_in_turn(brokers)
}

#[expect(clippy::print_stdout, reason = "the schedule of a run helps to diagnose its failure")]
pub(crate) fn restart_in_turn(brokers: &mut BrokerProcesses) -> Result<()> {
    for id in brokers.ids() {
        let begun = Instant::now();
        brokers.terminate(id)?;
        brokers.start(id)?;
        brokers.wait_until_ready()?;
        brokers.wait_until_in_sync(IN_SYNC_TIMEOUT)?;
        println!("broker {id} has restarted, all in sync after {:.1} s", begun.elapsed().as_secs_f64());
    }
    Ok(())
}

/// Runs `work` while Java's clients write and read a topic. Afterwards they read it from its start, and must find each
/// acknowledged record once.
#[expect(clippy::print_stdout, reason = "what the clients have done")]
pub(crate) fn under_load(bootstrap: &str, topic: &str, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let stop = folder.path().join("stop");
    std::thread::scope(|scope| {
        let clients = scope.spawn(|| -> Result<String> {
            let stop = stop.to_str().context("the name of a temporary folder")?;
            let arguments = [bootstrap, topic, stop];
            let run = JavaTools::start()?.run_within(CLIENTS_TIMEOUT, "FailoverChecks", &arguments, "")?;
            Ok(run.succeeded("FailoverChecks")?.stdout)
        });
        // Otherwise an upgrade could end before the JVM has started, and the earlier version would have written no record.
        let started = eventually(CLIENTS_TIMEOUT, || {
            ensure!(
                clients.is_finished() || native::offsets(bootstrap, topic, 0)?.1 > 0,
                "the clients have written nothing"
            );
            Ok(())
        });
        let outcome = started.and_then(|()| work());
        std::fs::write(&stop, "")?;
        let clients = clients.join().map_err(|_| anyhow::anyhow!("the thread of the clients panicked"))?;
        outcome?;
        println!("{}", clients?);
        Ok(())
    })
}

#[test]
#[ignore = "needs an earlier version: make check-upgrade"]
fn a_cluster_has_its_records_and_transactions_after_an_upgrade_under_load() -> Result<()> {
    let mut brokers = start_earlier_version(ClusterOptions::default())?;
    let bootstrap = brokers.bootstrap();
    native::create_replicated_topic(&bootstrap, TOPIC, PARTITIONS, 3, &[("min.insync.replicas", "2")])?;
    let copy = CopiedTopic::create(&bootstrap, copiers::PARTITIONS, 3, 20_000)?;
    under_load(&bootstrap, TOPIC, || {
        std::thread::scope(|scope| {
            let copiers = scope.spawn(|| check_copiers(&copy));
            // The earlier version stores the first transactions, and the present one has to continue from that state.
            let upgraded = copy.wait_for_a_third(|| Ok(())).and_then(|()| upgrade(&mut brokers));
            let copied = copiers.join().map_err(|_| anyhow::anyhow!("the thread of the copiers panicked"))?;
            upgraded.and(copied)
        })
    })?;
    // The copiers may have finished before the last broker was upgraded.
    copy.check(|| brokers.check_running())
}
