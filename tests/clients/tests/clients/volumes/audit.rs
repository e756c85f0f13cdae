// SPDX-License-Identifier: Apache-2.0
//! Compares a running cluster with the ledger: each replica of each topic, and the state of the coordinators.

use super::client::Client;
use super::cluster::Cluster;
use super::ledger::{
    CONSUMED_TOPIC, DELETED_TOPIC, Ledger, OFFSETS_TOPIC, SHARE_GROUP, SHARE_STATE_TOPIC, TRANSACTIONAL_ID,
    TRANSACTIONS_TOPIC, Topic, Usage,
};
use super::reading::{Fault, Reading, Symptom, check_replica};
use anyhow::{Result, ensure};
use odradek_harness::eventually;
use std::time::{Duration, Instant};

const INTERNAL_TOPICS: [&str; 3] = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC];
/// A fault is excused only if it is still there after this time, so that a coordinator which is loading counts as no loss.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(2);

/// Repeats each comparison until it succeeds, or until `is_excused` accepts its fault. Returns the excused faults.
///
/// Errors and replicas that are behind are normal while brokers start and repair. A consumer that is deceived even once
/// fails the audit, and so does a leader among several replicas that serves deleted records.
pub(super) fn audit(
    cluster: &mut Cluster,
    ledger: &Ledger,
    timeout: Duration,
    is_excused: impl Fn(&Cluster, &Fault) -> bool,
) -> Result<Vec<Fault>> {
    let (mut client, begun) = (cluster.client(), Instant::now());
    let mut pending: Vec<Subject<'_>> = ledger.topics.iter().map(Subject::Topic).collect();
    pending.extend(INTERNAL_TOPICS.map(Subject::Internal));
    pending.extend(ledger.topics.iter().filter(|topic| topic.usage == Usage::Queue).map(Subject::Queue));
    pending.extend([Subject::Groups, Subject::Transaction, Subject::DeletedTopic]);
    // Each subject with the time at which it first had an excusable fault.
    let mut pending: Vec<(Subject<'_>, Option<Instant>)> = pending.into_iter().map(|subject| (subject, None)).collect();
    let (mut excused, mut failures) = (Vec::new(), Vec::new());
    loop {
        cluster.brokers.check_running()?;
        let is_late = begun.elapsed() > timeout;
        pending.retain_mut(|(subject, excusable_since)| {
            if excusable_since.is_some_and(|since| since.elapsed() < CONFIRMATION_DELAY) {
                return true;
            }
            let Err(fault) = subject.check(&mut client, ledger) else { return false };
            let is_replicated = client.brokers().len() > 1;
            if fault.symptom == Symptom::Deceived || (fault.symptom == Symptom::Resurrected && is_replicated) {
                failures.push(fault.text);
            } else if is_excused(cluster, &fault) {
                if excusable_since.replace(Instant::now()).is_none() {
                    return true;
                }
                excused.push(fault);
            } else if is_late {
                failures.push(format!("{} (after {timeout:?})", fault.text));
            } else {
                return true;
            }
            false
        });
        if pending.is_empty() {
            break;
        }
        std::thread::sleep((begun.elapsed() / 5).clamp(Duration::from_millis(50), Duration::from_secs(2)));
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(excused)
}

/// Requires that all replicas are in sync and complete, and notes where the internal topics end.
pub(super) fn audit_strictly(cluster: &mut Cluster, ledger: &mut Ledger, timeout: Duration) -> Result<()> {
    audit(cluster, ledger, timeout, |_, _| false)?;
    let mut client = cluster.client();
    for topic in INTERNAL_TOPICS {
        let end = eventually(timeout, || {
            let fetched = client.fetch(0, topic, 0)?;
            ensure!(fetched.error == 0, "Fetch of {topic}: error code {}", fetched.error);
            Ok(fetched.high_watermark)
        })?;
        ledger.internal_ends.insert(topic, end);
    }
    Ok(())
}

/// One comparison with the ledger.
enum Subject<'a> {
    Topic(&'a Topic),
    Internal(&'static str),
    Queue(&'a Topic),
    Groups,
    Transaction,
    DeletedTopic,
}

impl Subject<'_> {
    fn check(&self, client: &mut Client, ledger: &Ledger) -> Result<(), Fault> {
        match self {
            Self::Topic(topic) => check_topic(client, topic),
            Self::Internal(topic) => {
                check_internal(client, topic, ledger.internal_ends.get(topic).map_or(0, |end| *end))
            }
            Self::Queue(topic) => {
                let what = format!("the first unfinished job of {}", topic.name);
                compare(SHARE_STATE_TOPIC, &what, client.queue_start(SHARE_GROUP, &topic.name), &topic.accepted)
            }
            Self::Groups => ledger.group_offsets.iter().try_for_each(|(group, offset)| {
                let what = format!("the offset of {group}");
                compare(OFFSETS_TOPIC, &what, client.committed_offset(group, CONSUMED_TOPIC), offset)
            }),
            Self::Transaction => {
                let state = if ledger.has_committed() { "CompleteCommit" } else { "CompleteAbort" };
                let expected = (state.to_owned(), ledger.transactional_producer);
                compare(TRANSACTIONS_TOPIC, "the transaction", client.describe_transaction(TRANSACTIONAL_ID), &expected)
            }
            Self::DeletedTopic => client.brokers().try_for_each(|broker| {
                let exists = client.topics(broker).map(|topics| topics.contains_key(DELETED_TOPIC));
                compare(DELETED_TOPIC, "its existence", exists, &!ledger.has_deleted_topic)
            }),
        }
    }
}

fn compare<T: PartialEq + std::fmt::Debug>(
    topic: &str,
    what: &str,
    found: Result<T>,
    expected: &T,
) -> Result<(), Fault> {
    match found {
        Ok(found) if found == *expected => Ok(()),
        Ok(found) => Err(Fault::new(topic, Symptom::Behind, format!("{what} is {found:?} instead of {expected:?}"))),
        Err(error) => Err(Fault::new(topic, Symptom::Error, error.context(what.to_owned()))),
    }
}

fn check_topic(client: &mut Client, topic: &Topic) -> Result<(), Fault> {
    // All replicas are read even if one fails, since another one may deceive its consumers meanwhile.
    let (mut readings, mut faults) = (Vec::new(), Vec::new());
    for broker in client.brokers() {
        match check_replica(client, broker, topic) {
            Ok(reading) => readings.push(reading),
            Err(fault) if fault.symptom == Symptom::Deceived => return Err(fault),
            Err(fault) if fault.symptom == Symptom::Resurrected => {
                // A follower learns the log start with its first fetch.
                let leads = |client: &mut Client| Some(client.topics(broker).ok()?.get(&topic.name)?.leader == broker);
                if leads(client) == Some(true)
                    && check_replica(client, broker, topic).is_err_and(|again| again.symptom == fault.symptom)
                {
                    return Err(fault);
                }
                faults.push(Fault { symptom: Symptom::Behind, ..fault });
            }
            Err(fault) => faults.push(fault),
        }
    }
    check_in_sync(client, &topic.name, faults.into_iter().next())?;
    // Each replica compacts its log by itself.
    if topic.usage != Usage::Compacted && readings.iter().any(|reading| reading.bytes != readings[0].bytes) {
        return Err(Fault::new(&topic.name, Symptom::Error, "the batches of the replicas differ"));
    }
    // The leader recognises a repeated batch only if the state of its producer has survived.
    let Some((offset, batch)) = &topic.last_batch else { return Ok(()) };
    compare(&topic.name, "the offset of a repeated batch", client.produce(&topic.name, None, batch), offset)
}

/// The ledger does not have the records of internal topics, so their replicas are compared with each other.
fn check_internal(client: &mut Client, topic: &str, end: i64) -> Result<(), Fault> {
    let readings = client.brokers().map(|broker| {
        let fault = |symptom, text| Fault::new(topic, symptom, format!("broker {broker}: {text}"));
        let reading = Reading::of(client, broker, topic, 0, end);
        let reading = reading.map_err(|error| fault(Symptom::Error, format!("{error:#}")))?;
        reading.check_reaches(end).map_err(|(symptom, text)| fault(symptom, text))?;
        Ok(reading)
    });
    let readings: Vec<Reading> = match readings.collect() {
        Ok(readings) => readings,
        Err(fault) => return check_in_sync(client, topic, Some(fault)),
    };
    let first = (readings[0].high_watermark, readings[0].table());
    let differs = readings.iter().any(|reading| (reading.high_watermark, reading.table()) != first);
    check_in_sync(
        client,
        topic,
        differs.then(|| Fault::new(topic, Symptom::Error, "the records of the replicas differ")),
    )
}

/// Fails unless each broker reports a leader and a complete ISR. If a replica has a fault, returns it with the ISR added.
fn check_in_sync(client: &mut Client, topic: &str, fault: Option<Fault>) -> Result<(), Fault> {
    for broker in client.brokers() {
        let placement = client.topics(broker).ok().and_then(|mut topics| topics.remove(topic));
        if !placement.as_ref().is_some_and(|found| found.leader >= 0 && found.isr.len() == client.brokers().len()) {
            let fault = fault.unwrap_or_else(|| Fault::new(topic, Symptom::Error, "not in sync"));
            return Err(Fault { text: format!("{}; broker {broker} reports {placement:?}", fault.text), ..fault });
        }
    }
    fault.map_or(Ok(()), Err)
}
