// SPDX-License-Identifier: Apache-2.0
//! Three proxies behind HAProxy in round robin, and three brokers. Proxies and brokers are killed in turn while callers
//! write, read event streams, poll instances and work on a queue.
//!
//! `ODRADEK_CHECK_SEED` repeats the order of the victims, `ODRADEK_CHECK_KILLS` sets their number in the long form, and
//! `ODRADEK_CHECK_KEEP=1` keeps data and logs.

#![expect(clippy::print_stdout, reason = "the schedule of a run helps to diagnose its failure")]

use std::fmt::Write as _;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_client_tests::{kills, native};
use odradek_harness::{
    BrokerProcesses, Process, ProxyApi, ProxyProcess, Random, TIMEOUT, TestFolder, eventually, ports,
};
use serde_json::json;

use super::callers::{History, Instance, QUEUE, REQUEST_TIMEOUT, Stream, TOPIC, Writer, work};
use super::checkers::Log;
use crate::numbered::seed;
use crate::rest_proxy::cluster::odradek;
use crate::rest_proxy::consumers::{self, cluster_with};

const PARTITIONS: usize = 6;
const BEGINNING: [usize; PARTITIONS] = [0; PARTITIONS];
/// Between the requests of a caller.
const PAUSE: Duration = Duration::from_millis(40);
/// For the readers to catch up after the last write.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(2);
const SETTINGS: &[(&str, &str)] = &[
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "3"),
    ("share.coordinator.state.topic.num.partitions", "3"),
    // The jobs of a lost response return when their locks expire.
    ("group.share.min.record.lock.duration.ms", "5000"),
    ("group.share.record.lock.duration.ms", "5000"),
];

fn start_haproxy(proxies: &[ProxyProcess], folder: &TestFolder) -> Result<(Process, ProxyApi)> {
    let [port] = ports::free()?;
    let (api, seconds) = (ProxyApi::on_port(port), REQUEST_TIMEOUT.as_secs());
    // Only a request that has reached no proxy goes to another one.
    let mut config = format!(
        "global\n maxconn 200\n nbthread 1\nlisten proxies\n bind {}\n mode http\n balance roundrobin\n retries 3\n \
         option redispatch 1\n timeout connect 5s\n timeout client {seconds}s\n timeout server {seconds}s\n",
        api.address
    );
    for (index, proxy) in proxies.iter().enumerate() {
        writeln!(config, " server proxy{index} {} check inter 250ms rise 1 fall 2", proxy.api.address)?;
    }
    let path = folder.path().join("haproxy.cfg");
    std::fs::write(&path, config)?;
    let mut command = Command::new("haproxy");
    command.env("PATH", format!("{}:/usr/sbin", std::env::var("PATH")?)).args(["-db", "-f"]).arg(path);
    let mut process = Process::start("haproxy", command, &folder.path().join("haproxy.log"))?;
    process.eventually(TIMEOUT, || api.get("/topics"))?;
    Ok((process, api))
}

/// What the threads of a run share.
#[derive(Default)]
struct Run {
    writers_stop: AtomicBool,
    /// Also after the first error of a caller.
    all_stop: AtomicBool,
    streams: [History; 3],
    /// Groups that commit by hand: one of one instance that begins at `latest`, and one of two.
    single: History,
    pair: History,
    /// A group with automatic commits. It may skip lost responses, but its instance must go on.
    automatic: History,
    jobs: History,
}

impl Run {
    fn has_ended(&self) -> bool {
        self.all_stop.load(Ordering::Relaxed)
    }

    /// Repeats the step of a caller, which gets the number of its turn.
    fn repeat(&self, until: &AtomicBool, mut step: impl FnMut(usize) -> Result<()>) -> Result<()> {
        for turn in (0..).take_while(|_| !self.has_ended() && !until.load(Ordering::Relaxed)) {
            step(turn).inspect_err(|_| self.all_stop.store(true, Ordering::Relaxed))?;
            sleep(PAUSE);
        }
        Ok(())
    }

    fn read_stream(&self, api: &ProxyApi, history: &History) -> Result<()> {
        let mut stream = Stream::default();
        self.repeat(&self.all_stop, |_| {
            while !self.has_ended() && stream.step(api, history)? {}
            Ok(())
        })
    }

    /// Waits until all readers are complete and without gaps.
    fn check_readers(&self, bootstrap: &str, latest: &[usize]) -> Result<()> {
        eventually(RECOVERY_TIMEOUT, || {
            if self.has_ended() {
                return Ok(());
            }
            let log = Log::read(bootstrap, TOPIC, PARTITIONS)?;
            for stream in &self.streams {
                let repeats = log.check_reader(&BEGINNING, &stream.seen()).context("an event stream")?;
                ensure!(repeats == 0, "an event stream has repeated {repeats} records");
            }
            log.check_reader(latest, &self.single.seen()).context("the group of one instance")?;
            log.check_reader(&BEGINNING, &self.pair.seen()).context("the group of two instances")?;
            ensure!(
                self.automatic.positions(&BEGINNING) == log.ends(),
                "the instance with automatic commits is behind"
            );
            log.check_jobs(&self.jobs.seen())
        })
    }

    fn progress(&self) -> String {
        let [events, single, pair, jobs] =
            [&self.streams[0], &self.single, &self.pair, &self.jobs].map(|history| history.seen().len());
        format!("{events} events, {single} and {pair} records of groups, {jobs} jobs")
    }

    fn kill(
        &self,
        brokers: &mut BrokerProcesses,
        proxies: &mut [ProxyProcess],
        kills: u32,
        interval: Duration,
    ) -> Result<()> {
        let seed = seed()?;
        println!("seed {seed}");
        let (mut random, mut order, mut takeovers) = (Random::new(seed), [0, 1, 2], 0.0);
        for kill in (0..kills as usize).take_while(|_| !self.has_ended()) {
            // Six kills hit each process once.
            if kill % 6 == 0 {
                order.sort_by_cached_key(|_| random.next_u64());
            }
            let (start, victim, is_proxy) = (Instant::now(), order[kill / 2 % 3], kill % 2 == 0);
            println!("{}: kill {} {victim}", self.progress(), if is_proxy { "proxy" } else { "broker" });
            if is_proxy {
                takeovers += count_takeovers(&proxies[victim])?;
                proxies[victim].process.kill();
                sleep(interval / 2);
                proxies[victim].restart()?;
            } else {
                // The brokers promise nothing if the last in-sync replica is killed.
                brokers.wait_until_in_sync(RECOVERY_TIMEOUT)?;
                brokers.kill(victim as i32)?;
                sleep(interval / 2);
                brokers.start(victim as i32)?;
            }
            sleep(interval.saturating_sub(start.elapsed()));
            brokers.check_running()?;
            proxies.iter_mut().try_for_each(|proxy| proxy.process.check_running())?;
        }
        eventually(TIMEOUT, || {
            let all = takeovers + proxies.iter().map(count_takeovers).sum::<Result<f64>>()?;
            ensure!(all > 0.0 || self.has_ended(), "no instance was taken over");
            println!("{all} takeovers");
            Ok(())
        })
    }
}

fn count_takeovers(proxy: &ProxyProcess) -> Result<f64> {
    proxy.metric("odradek_rest_proxy_takeovers_total")
}

fn run(kills: u32, interval: Duration) -> Result<()> {
    let mut brokers = kills::start_brokers_with(SETTINGS)?;
    let bootstrap = &brokers.bootstrap();
    odradek(bootstrap, &format!("topic create {TOPIC} --partitions {PARTITIONS} --replicas 3"), "")?;
    native::set_group_settings(bootstrap, QUEUE, &[("share.auto.offset.reset", "earliest")])?;
    let mut proxies: [_; 3] = ProxyProcess::start_replicas(&[], &["-b", bootstrap])?;
    let folder = TestFolder::create()?;
    let (_haproxy, api) = &start_haproxy(&proxies, &folder)?;

    let (run, mut own, mut writers) = (&Run::default(), Writer::new(0), [1, 2, 3, 4].map(Writer::new));
    own.write_to(api, PARTITIONS, &[])?;
    let latest = &[1; PARTITIONS];
    // Each proxy holds an instance at first.
    let manual = [
        (Instance::subscribe(&proxies[0].api, "single", "a", "latest", false)?, &run.single, latest),
        (Instance::subscribe(&proxies[1].api, "pair", "a", "earliest", false)?, &run.pair, &BEGINNING),
        (Instance::subscribe(&proxies[2].api, "pair", "b", "earliest", false)?, &run.pair, &BEGINNING),
    ];
    let automatic = Instance::subscribe(api, "automatic", "a", "earliest", true)?;
    scope(|scope| {
        let (stop, mut readers) = (&run.all_stop, Vec::new());
        readers.extend(run.streams.iter().map(|history| scope.spawn(move || run.read_stream(api, history))));
        for (instance, history, starts) in manual {
            readers.push(scope.spawn(move || run.repeat(stop, |turn| instance.step(api, history, starts, turn))));
        }
        readers.push(scope.spawn(move || run.repeat(stop, |_| automatic.poll(api, &run.automatic).map(drop))));
        readers.extend((0..3).map(|_| scope.spawn(move || run.repeat(stop, |_| work(api, &run.jobs)))));
        // The first kill finds each reader at work.
        let started = own.write_to(api, PARTITIONS, &[]).and_then(|()| run.check_readers(bootstrap, latest));
        let writing = writers.each_mut().map(|writer| {
            scope.spawn(move || run.repeat(&run.writers_stop, |turn| writer.step(api, PARTITIONS, turn)))
        });
        sleep(interval / 4);
        let killed = started.and_then(|()| run.kill(&mut brokers, &mut proxies, kills, interval));
        run.writers_stop.store(true, Ordering::Relaxed);
        let written = writing.into_iter().try_for_each(|thread| thread.join().expect("no caller panics"));
        let checked = written.and(killed).and_then(|()| {
            own.write_to(api, PARTITIONS, &[])?;
            run.check_readers(bootstrap, latest)
        });
        stop.store(true, Ordering::Relaxed);
        readers.into_iter().try_for_each(|thread| thread.join().expect("no caller panics")).and(checked)
    })
    .with_context(|| proxies.iter().map(|proxy| proxy.process.log_tail()).collect::<Vec<_>>().join("\n\n"))?;

    let log = eventually(TIMEOUT, || Log::read(bootstrap, TOPIC, PARTITIONS))?;
    log.check_writes(&own.acknowledged)?;
    for Writer { acknowledged, failures, .. } in &writers {
        println!("a writer has {} acknowledged records and {failures} failed requests", acknowledged.len());
        ensure!(acknowledged.len() > kills as usize, "the run has tested too little");
        log.check_writes(acknowledged)?;
    }
    println!("{} records in the topic; {}", log.ends().iter().sum::<usize>(), run.progress());
    Ok(())
}

#[test]
#[ignore = "needs HAProxy: make test-all"]
fn nothing_is_lost_when_two_proxies_and_a_broker_are_killed() -> Result<()> {
    run(3, Duration::from_secs(3))
}

#[test]
#[ignore = "long: make check-rest-proxy"]
fn nothing_is_lost_in_five_minutes_of_kills() -> Result<()> {
    run(kills::count_or(30)?, Duration::from_secs(10))
}

#[test]
#[ignore = "needs HAProxy: make test-all"]
fn the_resets_of_haproxy_repeat_no_records() -> Result<()> {
    let (cluster, folder) = (cluster_with(1, "0\n")?, TestFolder::create()?);
    let proxies: [_; 2] = ProxyProcess::start_replicas(&[], &["-b", &cluster.bootstrap()])?;
    let (_haproxy, api) = start_haproxy(&proxies, &folder)?;
    // HAProxy keeps its first connections for reuse, and resets later ones.
    for group in ["a", "b", "c"] {
        let instance = consumers::Instance::subscribed(&api, group, &json!({}))?;
        assert_eq!(instance.poll()?, [0], "{group}");
        assert_eq!(instance.get("/records?timeout=500")?, json!([]), "{group}");
    }
    Ok(())
}
