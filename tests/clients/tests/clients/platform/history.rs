// SPDX-License-Identifier: Apache-2.0
//! Records what the callers have sent and received, and compares it with the bytes that librdkafka reads at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use odradek_harness::Random;
use serde_json::Value;

use super::orders::{Order, TOPICS, Topic};

/// Identifies a caller in a round.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Origin {
    pub(super) round: u32,
    pub(super) caller: String,
}

/// The result of a successful read.
#[derive(Debug, Default)]
pub(super) struct Batch {
    /// The offsets that the reader has passed. It may also return records outside of them.
    pub(super) passed: Range<usize>,
    /// The decoded values with their offsets.
    pub(super) values: Vec<(usize, Value)>,
    /// The offsets of the records that the reader has reported as skipped, or as not decoded.
    pub(super) reported: BTreeSet<usize>,
}

impl Batch {
    pub(super) fn offsets(&self) -> BTreeSet<usize> {
        self.values.iter().map(|(offset, _)| *offset).chain(self.reported.iter().copied()).collect()
    }
}

pub(super) struct Reading {
    pub(super) origin: Origin,
    pub(super) topic: &'static Topic,
    pub(super) has_filter: bool,
    pub(super) batch: Batch,
}

struct Write {
    origin: Origin,
    order: Order,
    /// The offset in the response, if the write was acknowledged.
    offset: Option<usize>,
}

#[derive(Default)]
pub(super) struct History {
    pub(super) seed: u64,
    /// Indexed by the number of the order.
    writes: Vec<Write>,
    /// See [`Self::end`].
    ends: BTreeMap<(&'static str, bool), usize>,
    pub(super) readings: Vec<Reading>,
    /// The details, by kind and origin.
    violations: BTreeMap<(&'static str, Origin), Vec<String>>,
}

impl History {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, ..Self::default() }
    }

    /// Without a `total`, about half of the orders match the filter.
    pub(super) fn new_order(
        &mut self,
        origin: Origin,
        topic: &'static Topic,
        version: u32,
        total: Option<u8>,
    ) -> Order {
        let number = self.writes.len();
        let total = total.unwrap_or_else(|| Random::new(self.seed ^ number as u64).between(96, 106) as u8);
        let order = Order { number, topic, version, total };
        self.writes.push(Write { origin, order, offset: None });
        order
    }

    pub(super) fn acknowledge(&mut self, order: &Order, offset: usize) {
        self.writes[order.number].offset = Some(offset);
        for has_filter in [false, order.matches()] {
            let end = self.ends.entry((order.topic.name, has_filter)).or_default();
            *end = (offset + 1).max(*end);
        }
    }

    /// The offset after the last acknowledged record that such a reader must return.
    pub(super) fn end(&self, topic: &Topic, has_filter: bool) -> usize {
        self.ends.get(&(topic.name, has_filter)).copied().unwrap_or_default()
    }

    pub(super) fn report(&mut self, kind: &'static str, origin: Origin, detail: String) {
        self.violations.entry((kind, origin)).or_default().push(detail);
    }

    /// One line for each kind, round and caller.
    pub(super) fn violations(&self) -> Vec<String> {
        let lines = self.violations.iter().map(|((kind, Origin { round, caller }), details)| {
            format!("{kind}: round {round}, {caller}, first of {}: {}", details.len(), details[0])
        });
        lines.collect()
    }

    /// Reports the violations in a topic, whose stored values are `log`. Returns the number of values that were read.
    pub(super) fn check(&mut self, topic: &Topic, log: &[&[u8]]) -> usize {
        let (mut found, mut values) = (Vec::new(), 0);
        let mut report = |kind: &'static str, origin: &Origin, offset: usize, detail: String| {
            found.push((kind, origin.clone(), format!("offset {offset} of {} {detail}", topic.name)));
        };
        let stored = self.check_writes(topic, log, &mut report);
        for reading in self.readings.iter().filter(|reading| reading.topic == topic) {
            check_reading(reading, &stored, &mut report);
            values += reading.batch.values.len();
        }
        for (kind, origin, detail) in found {
            self.report(kind, origin, detail);
        }
        values
    }

    /// Returns the order at each offset. `None` stands for the undecodable first record, and for wrong bytes, which are
    /// not the fault of their readers.
    fn check_writes(
        &self,
        topic: &Topic,
        log: &[&[u8]],
        report: &mut impl FnMut(&'static str, &Origin, usize, String),
    ) -> Vec<Option<Order>> {
        let (mut stored, mut offsets) = (vec![None; log.len()], BTreeMap::new());
        for (offset, bytes) in log.iter().copied().enumerate().skip(1) {
            let write = Order::number_in(bytes).and_then(|number| self.writes.get(number));
            let Some(Write { origin, order, .. }) = write.filter(|write| write.order.topic == topic) else {
                let origin = Origin { round: 0, caller: "unknown caller".to_owned() };
                report("unknown record", &origin, offset, format!("is {}", bytes.escape_ascii()));
                continue;
            };
            if let Some(earlier) = offsets.insert(order.number, offset) {
                report("duplicate write", origin, offset, format!("repeats offset {earlier}"));
            }
            let expected = order.bytes();
            if expected == bytes {
                stored[offset] = Some(*order);
            } else {
                let detail = format!("is {}, not {}", bytes.escape_ascii(), expected.escape_ascii());
                report("wrong bytes", origin, offset, detail);
            }
        }
        for Write { origin, order, offset } in self.writes.iter().filter(|write| write.order.topic == topic) {
            if let Some(offset) = offset.filter(|offset| offsets.get(&order.number) != Some(offset)) {
                report("lost write", origin, offset, format!("is not {}", order.value()));
            }
        }
        stored
    }
}

fn check_reading(
    reading: &Reading,
    stored: &[Option<Order>],
    report: &mut impl FnMut(&'static str, &Origin, usize, String),
) {
    let Reading { origin, batch, .. } = reading;
    let is_selected = |order: &Order| !reading.has_filter || order.matches();
    for (offset, value) in &batch.values {
        match stored.get(*offset).filter(|_| *offset > 0) {
            None => report("wrong value", origin, *offset, format!("contains no order, but is read as {value}")),
            Some(Some(order)) if *value != order.value() => {
                report("wrong value", origin, *offset, format!("is read as {value}, not {}", order.value()));
            }
            Some(Some(order)) if !is_selected(order) => {
                report("filter ignored", origin, *offset, format!("is {value}"));
            }
            Some(_) => {}
        }
    }
    let returned = batch.offsets();
    for offset in batch.passed.clone().filter(|offset| !returned.contains(offset)) {
        if offset == 0 {
            report("silently skipped", origin, offset, "cannot be decoded".to_owned());
        } else if let Some(order) = stored.get(offset).copied().flatten().filter(is_selected) {
            report("silently skipped", origin, offset, format!("is {}", order.value()));
        }
    }
}

#[test]
fn each_kind_of_wrong_history_is_reported() {
    type Change = fn(&mut Vec<Vec<u8>>, &mut Reading);
    let cases: [(Change, &str); 10] = [
        (|_, _| {}, ""),
        (|log, _| log.push(vec![1]), "unknown record"),
        (|log, _| log.push(log[1].clone()), "duplicate write,lost write"),
        (|log, _| log[1].push(0), "wrong bytes"),
        (|log, _| log.truncate(2), "lost write,wrong value"),
        (|_, reading| reading.batch.values[0].1["to"]["city"] = "a street".into(), "wrong value"),
        (|_, reading| reading.batch.values.push((0, Value::Null)), "wrong value"),
        (|_, reading| reading.has_filter = true, "filter ignored"),
        (|_, reading| reading.batch.values.truncate(1), "silently skipped"),
        (|_, reading| reading.batch.reported.clear(), "silently skipped"),
    ];
    for (change, expected) in cases {
        let (topic, origin) = (&TOPICS[0], Origin { round: 1, caller: String::new() });
        let (mut history, mut log) = (History::new(0), vec![Vec::new()]);
        let mut batch = Batch { passed: 0..3, values: Vec::new(), reported: BTreeSet::from([0]) };
        for (offset, total) in [(1, 101), (2, 100)] {
            let order = history.new_order(origin.clone(), topic, 1, Some(total));
            history.acknowledge(&order, offset);
            log.push(order.bytes());
            batch.values.push((offset, order.value()));
        }
        assert_eq!([history.end(topic, false), history.end(topic, true)], [3, 2]);
        let mut reading = Reading { origin, topic, has_filter: false, batch };
        change(&mut log, &mut reading);
        history.readings.push(reading);
        history.check(topic, &log.iter().map(Vec::as_slice).collect::<Vec<_>>());
        assert_eq!(history.violations.keys().map(|(kind, _)| *kind).collect::<Vec<_>>().join(","), expected);
    }
}
