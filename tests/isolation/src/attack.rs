// SPDX-License-Identifier: Apache-2.0
//! The attacks, and the process that performs one.
//!
//! An attacker is a process of its own with the lowest priority, so that a check measures the broker and not the
//! competition for processors. It prepares its requests before the broker runs. Then it reads the broker's
//! [`Endpoints`] as a line of JSON, attacks, and writes `started` as soon as the attack has its full effect. It ends by
//! itself after its time, and with its caller.

pub(crate) mod audit_floods;
mod client_metrics;
mod consumer_groups;
mod controller;
mod fetches;
mod full_limits;
mod held_connections;
mod large_state;
mod logged_in;
mod remote_reads;
mod share_groups;
mod shared_resources;
mod streams_groups;
mod tokens;
mod wrong_passwords;

use crate::accounts::{Account, Endpoints};
use crate::cluster::ending_with_this_process;
use crate::requests::encoded_requests;
use crate::stored_state::StoredState;
use anyhow::{Context, Result, ensure};
pub(crate) use audit_floods::AuditFlood;
pub(crate) use client_metrics::ClientMetricsAttack;
pub(crate) use consumer_groups::ConsumerGroupAttack;
pub(crate) use controller::ControllerAttack;
pub(crate) use fetches::FetchAttack;
pub(crate) use large_state::LargeState;
use odradek_harness::launched_by;
use odradek_wire::ApiKey;
pub(crate) use remote_reads::RemoteReadAttack;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};
pub(crate) use share_groups::ShareGroupAttack;
pub(crate) use shared_resources::SharedResource;
use std::io::{BufRead, BufReader, Write};
use std::net::Ipv4Addr;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
pub(crate) use streams_groups::StreamsGroupAttack;
pub(crate) use tokens::TokenAttack;

/// Lowest priority (nice(2)).
const LOWEST_PRIORITY: i32 = 19;
/// Time until an attack is considered as started, if the broker accepts its connections slowly.
const EFFECT_TIME: Duration = Duration::from_secs(12);
/// Timeout for the preparation of requests, which have some hundred megabytes, and for the start of the attack.
const START_TIMEOUT: Duration = Duration::from_mins(1);
/// Pause after a failed step, so that refused clients do not use up the ports.
const FAILURE_PAUSE: Duration = Duration::from_millis(20);

/// What an attacker does.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Attack {
    /// Sends the most expensive requests of an API.
    Requests {
        key: i16,
        account: Account,
        /// Only the contents whose name contains this.
        only: Option<String>,
    },
    /// Sends most of a request of maximum size, and then nothing or very little.
    StalledRequests { account: Account },
    /// Sends requests and does not read the responses.
    UnreadResponses { account: Account },
    /// Sends Fetch requests that wait, or does not read their responses.
    Fetches(FetchAttack),
    /// Reads and searches a topic whose records are only in the bucket.
    RemoteReads(RemoteReadAttack),
    /// Builds large state in a coordinator, and repeats small requests about it.
    LargeState(LargeState),
    /// Joins consumer groups, and repeats valid requests that are expensive for their coordinator.
    ConsumerGroups(ConsumerGroupAttack),
    /// The same with streams groups.
    StreamsGroups(StreamsGroupAttack),
    /// Joins share groups, and misuses their locks, sessions and stored state.
    ShareGroups(ShareGroupAttack),
    /// Builds large metadata, and repeats small requests to the controller on many connections.
    Controller(ControllerAttack),
    /// Pushes hostile metrics, while the collector does not respond.
    ClientMetrics(ClientMetricsAttack),
    /// Uses up a limit of stored state.
    StoredState(StoredState),
    /// Uses up connections, segments, or the room in metrics and lists.
    SharedResource(SharedResource),
    /// Misuses the listeners for people and pods.
    Tokens(TokenAttack),
    /// Causes as many events for the audit log as it can, possibly while nothing reads the broker's output.
    AuditFlood { flood: AuditFlood, is_blocked: bool },
    /// Opens more connections than the broker accepts.
    IdleConnections,
    /// Begins TLS handshakes and does not continue them.
    TlsHandshakes,
    /// Sends wrong passwords with PLAIN, thousands at a time.
    WrongPasswords,
    /// Announces the largest frame before a login, and sends a quarter of it.
    UnfinishedFrames,
    /// Opens connections to the HTTP port, and sends a part of a request.
    HttpConnections,
    /// Requests the metrics, each time on another connection.
    HttpRequests,
}

impl Attack {
    /// Whether `odradek dev` can be the target. Its limits follow from the memory of the whole machine, and the check cannot
    /// change its listeners or its output.
    pub(crate) fn works_with_dev(&self) -> bool {
        !matches!(self, Self::StoredState(_) | Self::SharedResource(_) | Self::Tokens(_) | Self::AuditFlood { .. })
    }

    /// Whether the broker holds state of the attacker after it has left.
    pub(crate) fn leaves_state(&self) -> bool {
        matches!(
            self,
            Self::LargeState(_)
                | Self::ConsumerGroups(_)
                | Self::StreamsGroups(_)
                | Self::ShareGroups(_)
                | Self::Controller(_)
                | Self::StoredState(_)
        )
    }

    /// What the journals may grow by in an attack of this duration: a few copies of the state, and a constant rate.
    /// `None` if the attacker sends as much as the broker writes, or builds no state.
    pub(crate) fn max_journal_bytes(&self, seconds: u64) -> Option<u64> {
        let is_limited = match self {
            Self::LargeState(state) => *state != LargeState::RepeatedPartitions,
            Self::ConsumerGroups(attack) => *attack != ConsumerGroupAttack::LargeSubscriptions,
            Self::StreamsGroups(attack) => *attack != StreamsGroupAttack::NewTopologies,
            Self::ShareGroups(attack) => {
                matches!(attack, ShareGroupAttack::JoinsAndLeaves | ShareGroupAttack::NewSessions)
            }
            _ => false,
        };
        is_limited.then_some((24 << 20) + seconds * (3 << 20))
    }
}

/// The command line of an attacker, as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Order {
    pub(crate) attack: Attack,
    /// Where the connections come from, in turn.
    pub(crate) sources: Vec<Ipv4Addr>,
    /// Time from `started` to the end.
    pub(crate) seconds: u64,
}

/// What an attacker has done, to see that it was no empty threat.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// Connections that were opened.
    connections: AtomicU64,
    /// Requests that were written completely.
    requests: AtomicU64,
    /// Responses that were read completely.
    responses: AtomicU64,
    /// Responses that did not arrive within the time that their requests had asked for.
    overdue: AtomicU64,
}

/// [`Counters`] at the end.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AttackSummary {
    pub(crate) connections: u64,
    pub(crate) requests: u64,
    pub(crate) responses: u64,
    pub(crate) overdue: u64,
}

static COUNTERS: Counters = Counters {
    connections: AtomicU64::new(0),
    requests: AtomicU64::new(0),
    responses: AtomicU64::new(0),
    overdue: AtomicU64::new(0),
};

impl Counters {
    fn add(counter: &AtomicU64, count: u64) {
        counter.fetch_add(count, Ordering::Relaxed);
    }

    fn summary(&self) -> AttackSummary {
        let value = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        AttackSummary {
            connections: value(&self.connections),
            requests: value(&self.requests),
            responses: value(&self.responses),
            overdue: value(&self.overdue),
        }
    }
}

/// Performs the attack of an [`Order`]. For the process that [`Attacker::prepare`] starts.
///
/// # Errors
/// The order is not valid, or the caller has ended.
pub(crate) fn perform(order: &str) -> Result<()> {
    let order: Order = serde_json::from_str(order)?;
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum })?;
    let start = prepare(&order)?;
    let mut endpoints = String::new();
    std::io::stdin().read_line(&mut endpoints)?;
    let endpoints = serde_json::from_str(&endpoints).context("the caller has ended")?;
    // The threads of the attack inherit it.
    rustix::process::nice(LOWEST_PRIORITY)?;
    let (has_effect, effects) = channel();
    let threads = start(&endpoints, has_effect)?;
    let deadline = Instant::now() + EFFECT_TIME;
    for _ in 0..threads {
        // After the deadline the attack goes on without its full effect.
        let _ = effects.recv_timeout(deadline.saturating_duration_since(Instant::now()));
    }
    say("started")?;
    // The threads end with the process.
    std::thread::sleep(Duration::from_secs(order.seconds));
    say(&serde_json::to_string(&COUNTERS.summary())?)
}

/// Starts the threads of an attack and returns their number. Each sends a message once it has its full effect.
type Start = Box<dyn FnOnce(&Endpoints, Sender<()>) -> Result<usize>>;

fn prepare(order: &Order) -> Result<Start> {
    let sources = order.sources.clone();
    Ok(match order.attack.clone() {
        Attack::Requests { key, account, only } => {
            let requests = encoded_requests(ApiKey::try_from(key)?, only.as_deref())?;
            ensure!(!requests.is_empty(), "no request has the name {only:?}");
            logged_in::send_requests(sources, account, requests)
        }
        Attack::StalledRequests { account } => logged_in::stall_requests(sources, account),
        Attack::UnreadResponses { account } => {
            let mut requests = encoded_requests(ApiKey::Metadata, None)?;
            requests.extend(encoded_requests(ApiKey::ApiVersions, None)?);
            logged_in::leave_responses_unread(sources, account, requests)
        }
        Attack::Fetches(attack) => fetches::build_and_repeat(sources, attack),
        Attack::RemoteReads(attack) => remote_reads::repeat(sources, attack),
        Attack::LargeState(state) => large_state::build_and_repeat(sources, state),
        Attack::ConsumerGroups(attack) => consumer_groups::build_and_repeat(sources, attack),
        Attack::StreamsGroups(attack) => streams_groups::build_and_repeat(sources, attack),
        Attack::ShareGroups(attack) => share_groups::build_and_repeat(sources, attack),
        Attack::Controller(attack) => controller::build_and_repeat(sources, attack),
        Attack::StoredState(state) => full_limits::build_and_repeat(sources, state),
        Attack::ClientMetrics(attack) => client_metrics::push_repeatedly(sources, attack),
        Attack::SharedResource(resource) => shared_resources::use_up(resource),
        Attack::Tokens(attack) => tokens::send(sources, attack)?,
        Attack::AuditFlood { flood, .. } => audit_floods::repeat(flood),
        Attack::WrongPasswords => wrong_passwords::send(sources),
        attack => held_connections::hold(sources, attack),
    })
}

/// Starts threads that each repeat `step` with a state of their own, and returns their number. Thread `t` passes the numbers `t`,
/// `t + threads` and so on. A step returns whether the attack has its full effect.
///
/// # Errors
/// The very first step fails, so that the attack would be an empty threat.
fn repeat_in_threads<S: Default>(
    threads: usize,
    has_effect: &Sender<()>,
    step: impl Fn(usize, &mut S) -> Result<bool> + Send + Sync + 'static,
) -> Result<usize> {
    step(0, &mut S::default()).context("the first step of the attack")?;
    let step = Arc::new(step);
    for thread in 0..threads {
        let (mut has_effect, step) = (Some(has_effect.clone()), Arc::clone(&step));
        std::thread::spawn(move || {
            let mut state = S::default();
            for number in (thread..).step_by(threads) {
                match step(number, &mut state) {
                    // The caller may have stopped waiting.
                    Ok(true) => _ = has_effect.take().map(|has_effect| has_effect.send(())),
                    Ok(false) => {}
                    Err(_) => std::thread::sleep(FAILURE_PAUSE),
                }
            }
        });
    }
    Ok(threads)
}

#[expect(clippy::print_stdout, reason = "the caller reads it")]
fn say(line: &str) -> Result<()> {
    println!("{line}");
    Ok(std::io::stdout().flush()?)
}

/// The caller's side: a process that performs an attack. Dropping it kills the process.
#[derive(Debug)]
pub(crate) struct Attacker {
    process: Child,
    input: ChildStdin,
    lines: Receiver<String>,
}

impl Attacker {
    /// Starts the process, which prepares its requests.
    ///
    /// # Errors
    /// The process cannot be started.
    pub(crate) fn prepare(order: &Order) -> Result<Self> {
        let mut command = launched_by(&ending_with_this_process()?, Command::new(std::env::current_exe()?));
        command.args(["attack", &serde_json::to_string(order)?]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().context("starting an attacker")?;
        let (input, output) = (process.stdin.take(), process.stdout.take());
        let (input, output) = input.zip(output).context("both are pipes")?;
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            BufReader::new(output).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Ok(Self { process, input, lines })
    }

    /// Starts the attack, and returns when it has its full effect.
    ///
    /// # Errors
    /// The process fails, which it explains on the standard error.
    pub(crate) fn start(&mut self, endpoints: &Endpoints) -> Result<()> {
        writeln!(self.input, "{}", serde_json::to_string(endpoints)?)?;
        let line = self.lines.recv_timeout(START_TIMEOUT).context("the attack does not start")?;
        ensure!(line == "started", "unexpected output of an attacker: {line}");
        Ok(())
    }

    /// Waits for the end of the attack.
    ///
    /// # Errors
    /// The process does not end in time.
    pub(crate) fn finish(self, limit: Duration) -> Result<AttackSummary> {
        let line = self.lines.recv_timeout(limit).context("the attacker does not end")?;
        Ok(serde_json::from_str(&line)?)
    }
}

impl Drop for Attacker {
    fn drop(&mut self) {
        // Both fail only if it has ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
