// SPDX-License-Identifier: Apache-2.0
//! Bits flip in old segments of running brokers, while clients write and no consumer reads those segments.

use super::audit::audit_strictly;
use super::cluster::{Cluster, DAMAGED_REPLICAS, free_hosts};
use super::files::{copy_tree, targets};
use super::fixture::settle;
use super::ledger::Ledger;
use super::sweep::in_directory;
use anyhow::{Context, Result, ensure};
use odradek_harness::{TIMEOUT, eventually, program};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const TOPIC: &str = "plain.isr2";
const REPAIRS: &str = "odradek_replica_repairs_total";
/// A position within a value of the first batch of a segment. Only the checksum of the batch reveals a change there.
const FLIPPED_BYTE: u64 = 300;

#[test]
fn the_scrubber_finds_flipped_bits_and_the_replicas_are_repaired_without_a_restart() -> Result<()> {
    in_directory(|directory| {
        let mut cluster = Cluster::configure(&directory, &free_hosts(3)?)?;
        cluster.set_scrubber(true)?;
        cluster.start_all()?;
        let mut client = cluster.client();
        let mut ledger = Ledger::create(&mut client, false)?;
        ledger.write_rounds(&mut client, 14)?;
        settle(&mut cluster, &mut ledger)?;

        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let load = scope.spawn(|| -> Result<()> {
                while !is_done.load(Ordering::Relaxed) {
                    ledger.write_rounds(&mut client, 1)?;
                    std::thread::sleep(Duration::from_millis(100));
                }
                Ok(())
            });
            let flips = flip_and_wait(&mut cluster, &directory.join("copy-of-leader"), true)
                .and_then(|()| flip_and_wait(&mut cluster, &directory.join("copy-of-follower"), false));
            is_done.store(true, Ordering::Relaxed);
            flips.and(load.join().expect("the load does not panic"))
        })?;

        // This also fails if a broker has exited: the test restarts none.
        audit_strictly(&mut cluster, &mut ledger, TIMEOUT)?;
        let logs = [0, 1, 2].map(|id| read_segments(&cluster.brokers.data_dir(id)));
        let logs = logs.into_iter().collect::<Result<Vec<_>>>()?;
        ensure!(logs.iter().all(|log| *log == logs[0]), "the segments of the three replicas differ");
        for id in cluster.brokers.ids() {
            cluster.terminate(id)?;
            let (code, report) = check_volume(&cluster.brokers.data_dir(id))?;
            ensure!(code == Some(0), "`odradek volume check` finds damage on broker {id} after the repair: {report}");
        }
        Ok(())
    })
}

/// Flips a bit on the leader or on a follower, and waits until that replica is repaired and in sync.
fn flip_and_wait(cluster: &mut Cluster, copy: &Path, is_leader: bool) -> Result<()> {
    let mut client = cluster.client();
    let leader = eventually(TIMEOUT, || client.leader(TOPIC))?;
    // Broker 0 has led first, so the second flip hits a broker that has not been repaired before.
    let victim = if is_leader { leader } else { 1 + i32::from(leader == 1) };
    let repairs = cluster.brokers.metric(victim, REPAIRS)?.with_context(|| format!("{REPAIRS} is missing"))?;
    let segment = cluster.while_paused(victim, |data| {
        let segment = targets(data)?.remove(&format!("{TOPIC}-0/middle.log")).context("too few segments")?.remove(0);
        let file = std::fs::File::options().read(true).write(true).open(data.join(&segment))?;
        let mut byte = [0];
        file.read_exact_at(&mut byte, FLIPPED_BYTE)?;
        file.write_all_at(&[byte[0] ^ 4], FLIPPED_BYTE)?;
        file.sync_all()?;
        copy_tree(data, copy)?;
        Ok(segment)
    })?;
    cluster.wait_for_metric(victim, REPAIRS, |now| now > repairs)?;
    cluster.wait_for_metric(victim, DAMAGED_REPLICAS, |replicas| replicas == 0)?;
    cluster.brokers.wait_until_in_sync(TIMEOUT)?;

    let names_segment = |text: &str| segment.iter().all(|name| text.contains(name.to_string_lossy().as_ref()));
    ensure!(
        cluster.brokers.log(victim).lines().any(names_segment),
        "broker {victim} has not named {}",
        segment.display()
    );
    let (code, report) = check_volume(copy)?;
    ensure!(code == Some(1) && names_segment(&report), "`odradek volume check` exits with {code:?}: {report}");
    Ok(())
}

/// The exit code and the output of `odradek volume check`.
fn check_volume(data: &Path) -> Result<(Option<i32>, String)> {
    let mut command = Command::new(program("odradek", "ODRADEK_BIN")?);
    let output = command.args(["volume", "check"]).arg(data).args(["--output", "json"]).output()?;
    Ok((output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()))
}

/// The bytes of all segments of the topic. Replicas need not roll their segments at the same offsets.
fn read_segments(data: &Path) -> Result<Vec<u8>> {
    let (mut targets, mut bytes) = (targets(data)?, Vec::new());
    for position in ["first", "middle", "last"] {
        for path in targets.remove(&format!("{TOPIC}-0/{position}.log")).unwrap_or_default() {
            bytes.extend(std::fs::read(data.join(path))?);
        }
    }
    Ok(bytes)
}
