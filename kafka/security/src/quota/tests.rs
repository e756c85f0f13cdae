// SPDX-License-Identifier: Apache-2.0
//! Validation of quotas, the choice of the quota for a client, and throttle times.

use std::collections::BTreeSet;

use odradek_model::MonotonicTime;
use proptest::prelude::*;

use super::*;

/// Kafka's defaults.
const WINDOW: QuotaWindow = QuotaWindow { samples: 11, sample_ms: 1000 };

/// `user=alice client-id=*`, where `*` is the default.
fn entity(text: &str) -> QuotaEntity {
    fn part(part: &str) -> (&str, Option<&str>) {
        let (kind, name) = part.split_once('=').expect("a type and a name");
        (kind, (name != "*").then_some(name))
    }
    QuotaEntity::parse(text.split(' ').map(part)).expect("a valid entity")
}

fn index(quotas: &[(&str, QuotaKey, f64)]) -> QuotaIndex {
    let mut index = QuotaIndex::default();
    for (name, key, value) in quotas {
        assert!(!index.set(entity(name), *key, QuotaValue::new(*value)), "{name} occurs twice");
    }
    index
}

fn client<'a>(user: &'a str, client_id: &'a str) -> QuotaSubject<'a> {
    QuotaSubject::Client { user, client_id }
}

fn at(ms: i64) -> MonotonicTime {
    MonotonicTime(ms)
}

#[test]
fn the_most_specific_quota_applies() {
    const RATE: QuotaKey = QuotaKey::ProducerByteRate;
    // In the order of their precedence, with the entity whose clients share the quota.
    let levels = [
        ("user=alice client-id=app", "user=alice client-id=app"),
        ("user=alice client-id=*", "user=alice client-id=app"),
        ("user=alice", "user=alice"),
        ("user=* client-id=app", "user=alice client-id=app"),
        ("user=* client-id=*", "user=alice client-id=app"),
        ("user=*", "user=alice"),
        ("client-id=app", "client-id=app"),
        ("client-id=*", "client-id=app"),
    ];
    let mut quotas = index(&[("user=bob", RATE, 50.0), ("user=alice", QuotaKey::ConsumerByteRate, 51.0)]);
    assert_eq!(quotas.applicable(RATE, client("alice", "app")), None);
    for (rate, (name, _)) in (1..).zip(levels) {
        quotas.set(entity(name), RATE, QuotaValue::new(f64::from(rate)));
    }
    for (rate, (name, shared)) in (1..).zip(levels) {
        let (by, value) = quotas.applicable(RATE, client("alice", "app")).expect("a quota applies");
        assert_eq!((by, value.get()), (entity(shared), f64::from(rate)), "{name}");
        assert!(quotas.set(entity(name), RATE, None));
    }
    assert_eq!(quotas, index(&[("user=bob", RATE, 50.0), ("user=alice", QuotaKey::ConsumerByteRate, 51.0)]));
}

#[test]
fn names_that_are_too_long_for_a_quota_have_the_default() {
    let longest = "n".repeat(MAX_ENTITY_NAME_BYTES);
    let quotas = index(&[
        (&format!("client-id={longest}"), QuotaKey::ProducerByteRate, 1.0),
        ("client-id=*", QuotaKey::ProducerByteRate, 2.0),
    ]);
    let rate = |id: &str| quotas.applicable(QuotaKey::ProducerByteRate, client("", id)).map(|(_, value)| value);
    let (one, two) = (QuotaValue::new(1.0), QuotaValue::new(2.0));
    assert_eq!((rate(&longest), rate(&format!("{longest}n")), rate("")), (one, two, two));
    assert_eq!(rate(&"\u{20ac}".repeat(1000)), two, "characters are not divided");
}

#[test]
fn addresses_have_one_notation() {
    let key = QuotaKey::ConnectionCreationRate;
    let quotas = index(&[("ip=0:0:0:0:0:0:0:1", key, 1.0), ("ip=::ffff:10.0.0.1", key, 2.0), ("ip=*", key, 3.0)]);
    for (address, expected) in [("::1", 1.0), ("10.0.0.1", 2.0), ("::ffff:10.0.0.1", 2.0), ("10.0.0.2", 3.0)] {
        let subject = QuotaSubject::Address(address.parse().expect("an address"));
        let (_, value) = quotas.applicable(key, subject).expect("a quota applies");
        assert_eq!(Some(value), QuotaValue::new(expected), "{address}");
    }
}

#[test]
fn invalid_quotas_are_refused() {
    let user = || vec![("user", Some("a"))];
    let ip = || vec![("ip", Some("10.0.0.1"))];
    let long = "n".repeat(MAX_ENTITY_NAME_BYTES + 1);
    let rate = || vec![("producer_byte_rate", Some(1.0))];
    for (entity, values, expected) in [
        (vec![], rate(), "Invalid empty client quota entity"),
        (vec![("group", Some("a"))], rate(), "Unhandled client quota entity type: group"),
        (vec![("client-id", Some(""))], rate(), "Empty client-id not supported"),
        (vec![("user", Some(&*long))], rate(), "longer than 1024 bytes"),
        (vec![("ip", None), ("user", None)], rate(), "should not be combined"),
        (vec![("ip", Some("localhost"))], rate(), "localhost is not a valid IP"),
        (user(), vec![("connection_creation_rate", Some(1.0))], "Invalid configuration key connection_creation_rate"),
        (ip(), rate(), "Invalid configuration key producer_byte_rate"),
        (user(), vec![("no_such", Some(1.0))], "Invalid configuration key no_such"),
        (user(), [rate(), rate()].concat(), "Duplicate quota key producer_byte_rate"),
        (user(), vec![("producer_byte_rate", Some(0.0))], "must be greater than 0"),
        (user(), vec![("controller_mutation_rate", Some(f64::NAN))], "must be greater than 0"),
        (user(), vec![("controller_mutation_rate", Some(f64::INFINITY))], "too large for a DOUBLE"),
        (user(), vec![("producer_byte_rate", Some(1e19))], "too large for a LONG"),
        (user(), vec![("consumer_byte_rate", Some(1.5))], "consumer_byte_rate cannot be a fractional value"),
        (ip(), vec![("connection_creation_rate", Some(3e9))], "too large for an INT"),
    ] {
        let error = QuotaChange::parse(entity, values).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
    let accepted = [("controller_mutation_rate", Some(0.1)), ("request_percentage", Some(50.0)), ("no_such", None)];
    let change = QuotaChange::parse([("user", None), ("client-id", Some("a"))], accepted).expect("valid");
    assert_eq!(change.entity, entity("user=* client-id=a"));
    assert_eq!(change.values.len(), 2);
}

#[test]
fn filters_select_entities() {
    let names = ["client-id=*", "client-id=app", "ip=::1", "user=*", "user=a", "user=a client-id=app"];
    let quotas = index(&names.map(|name| {
        let is_ip = name.starts_with("ip");
        (name, if is_ip { QuotaKey::ConnectionCreationRate } else { QuotaKey::ProducerByteRate }, 1.0)
    }));
    let exact = |name| EntityFilter::Exact(EntityName::new(name));
    for (components, strict, expected) in [
        (vec![], false, &names[..]),
        (vec![], true, &[]),
        (vec![("user", EntityFilter::Any)], false, &["user=*", "user=a", "user=a client-id=app"]),
        (vec![("user", EntityFilter::Any)], true, &["user=*", "user=a"]),
        (vec![("user", exact(None))], false, &["user=*"]),
        (vec![("client-id", exact(Some("app")))], false, &["client-id=app", "user=a client-id=app"]),
        (vec![("user", exact(Some("a"))), ("client-id", EntityFilter::Any)], true, &["user=a client-id=app"]),
        (vec![("ip", exact(Some("0:0:0:0:0:0:0:1")))], true, &["ip=::1"]),
    ] {
        let filter = QuotaFilter::new(components, strict).expect("a valid filter");
        let selected: BTreeSet<_> = quotas.select(&filter).map(|(entity, _)| entity.clone()).collect();
        assert_eq!(selected, expected.iter().map(|name| entity(name)).collect(), "{filter:?}");
    }
    let any = |kinds: &[&'static str]| QuotaFilter::new(kinds.iter().map(|kind| (*kind, EntityFilter::Any)), false);
    assert_eq!(any(&[""]), Err(InvalidQuotaFilter::EmptyType));
    assert_eq!(any(&["group"]), Err(InvalidQuotaFilter::UnknownType("group".into())));
    assert_eq!(any(&["user", "user"]), Err(InvalidQuotaFilter::Duplicate("user")));
    assert_eq!(any(&["user", "ip"]), Err(InvalidQuotaFilter::Combination));
}

fn producers(limit: f64) -> ClientQuotaManager<SampledRate> {
    let mut manager = ClientQuotaManager::new(QuotaKey::ProducerByteRate, WINDOW);
    manager.set_quotas(&index(&[("client-id=*", QuotaKey::ProducerByteRate, limit)]));
    manager
}

/// The figures of Kafka's `ClientQuotaManagerTest.testQuotaViolation`.
#[test]
fn throttle_times_are_those_of_kafka() {
    let mut manager = producers(500.0);
    for second in 0..10 {
        assert_eq!(manager.record(client("", "a"), 400, at(second * 1000)), 0);
    }
    assert_eq!(manager.record(client("", "a"), 2300, at(10_500)), 2100);
    assert_eq!(manager.record(client("", "b"), 2300, at(10_500)), 0, "another client has its own rate");
    for second in 0..10 {
        manager.record(client("", "a"), 400, at(12_600 + second * 1000));
    }
    assert_eq!(manager.record(client("", "a"), 0, at(22_600)), 0, "the peak is older than the window");
}

#[test]
fn what_does_not_fit_is_not_recorded() {
    let mut manager = producers(100.0);
    let subject = client("", "a");
    assert_eq!(manager.largest_amount(subject), Some(1000));
    assert_eq!(manager.admit(subject, 1000, at(0)), Admission::Admitted(0));
    assert_eq!(manager.admit(subject, 500, at(0)), Admission::Refused(5000));
    assert_eq!(manager.admit(subject, 500, at(4900)), Admission::Refused(4100));
    assert_eq!(manager.admit(subject, 500, at(15_000)), Admission::Admitted(0));
    // A batch that never fits is sent alone.
    assert_eq!(manager.admit(subject, 3000, at(16_000)), Admission::Refused(25_000));
    assert_eq!(manager.admit(subject, 3000, at(30_000)), Admission::Admitted(20_000));
}

/// The figures of Kafka's `ControllerMutationQuotaManagerTest`: 10 a second, with a burst of 10 seconds.
#[test]
fn partitions_are_refused_after_a_burst() {
    let window = QuotaWindow { samples: 10, sample_ms: 1000 };
    let quotas = index(&[("user=*", QuotaKey::ControllerMutationRate, 10.0)]);
    let mut manager = ClientQuotaManager::<TokenBucket>::new(QuotaKey::ControllerMutationRate, window);
    manager.set_quotas(&quotas);
    let subject = client("alice", "a");
    assert_eq!(manager.admit(subject, 90, at(0)), Admission::Admitted(0));
    assert_eq!(manager.admit(subject, 90, at(0)), Admission::Admitted(0), "the last request may exceed the burst");
    assert_eq!(manager.admit(subject, 90, at(0)), Admission::Refused(8000));
    assert_eq!(manager.admit(subject, 1, at(5000)), Admission::Refused(3000));
    assert_eq!(manager.record(subject, 90, at(5000)), 12_000, "old clients are not refused");
    assert_eq!(manager.admit(subject, 1, at(17_000)), Admission::Admitted(0));
    assert_eq!(manager.admit(client("bob", "a"), 1, at(5000)), Admission::Admitted(0));
}

#[test]
fn changed_quotas_apply_at_once() {
    let mut manager = producers(100.0);
    let subject = client("", "a");
    assert_eq!(manager.record(subject, 1000, at(0)), 0);
    manager.set_quotas(&index(&[("client-id=a", QuotaKey::ProducerByteRate, 50.0)]));
    assert_eq!(manager.record(subject, 0, at(0)), 10_000);
    manager.set_quotas(&index(&[("client-id=a", QuotaKey::ConsumerByteRate, 1.0)]));
    assert_eq!((manager.record(subject, 1_000_000, at(0)), manager.largest_amount(subject)), (0, None));
}

#[test]
fn invented_client_ids_need_bounded_memory() {
    let mut manager = producers(100.0);
    for id in 0..50_000 {
        manager.record(client("", &id.to_string()), 1, at(id / 100));
        assert!(manager.meters() <= 10_000);
    }
    manager.record(client("", "active"), 2000, at(40_000));
    for id in 0..20_000 {
        manager.record(client("", &id.to_string()), 1, at(40_000 + id * 5));
        manager.record(client("", "active"), 1000, at(40_000 + id * 5));
    }
    assert!(manager.record(client("", "active"), 0, at(140_000)) > 0, "a client in use keeps its rate");
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// A client that sends the next request as soon as it may. If one has more than the quota of several seconds, the
    /// average is up to twice the quota, as in Kafka.
    #[test]
    fn the_average_converges_to_the_quota(
        limit in 100..10_000_000u64,
        share in 0.01..1.0f64,
        latency in 0..20i64,
        started in 0..10_000i64,
    ) {
        let mut manager = producers(limit as f64);
        let size = (limit as f64 * share) as u64;
        let (mut now, mut sent) = (started, 0u64);
        while now < started + 300_000 {
            sent += size;
            now += manager.record(client("u", "c"), size, at(now)) + latency;
        }
        let rate = sent as f64 / (now - started) as f64 * 1000.0 / limit as f64;
        // A client with small requests may need more time for them than for the quota.
        let possible = (share / (latency as f64 / 1000.0)).min(1.0);
        prop_assert!(rate > possible * 0.95 && rate < 1.05, "{rate} of the quota");
    }

    #[test]
    fn quotas_are_counted(changes in prop::collection::vec((0..4usize, 0..5usize, prop::option::of(1..3u8)), 0..40)) {
        let names = ["user=*", "user=a", "client-id=a", "ip=*"];
        let mut index = QuotaIndex::default();
        for (name, key, value) in changes {
            index.set(entity(names[name]), QuotaKey::ALL[key], value.and_then(|value| QuotaValue::new(value.into())));
            for key in QuotaKey::ALL {
                prop_assert_eq!(index.has(key), index.iter().any(|(_, values)| values.contains_key(&key)));
            }
            prop_assert!(index.iter().all(|(_, values)| !values.is_empty()));
        }
    }
}
