// SPDX-License-Identifier: Apache-2.0
//! Topics that validate schema ids (docs/guides/schema-validation.md), with librdkafka as producer.

use std::sync::mpsc::{Receiver, Sender, channel};

use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{Broker, DevCluster, RegistryProcess, TIMEOUT, eventually};
use rdkafka::error::RDKafkaErrorCode::{self, InvalidRecord, NotEnoughReplicas};
use rdkafka::message::{DeliveryResult, Header, OwnedHeaders};
use rdkafka::producer::{BaseRecord, Producer, ProducerContext, ThreadedProducer};
use rdkafka::{ClientContext, Message};
use serde_json::json;

const VALUES: (&str, &str) = ("confluent.value.schema.validation", "true");
const COMPACTED: (&str, &str) = ("cleanup.policy", "compact");

type Record<'a> = BaseRecord<'a, [u8], [u8]>;
/// The offset or the error.
type Delivery = Result<i64, Option<RDKafkaErrorCode>>;

struct Reports(Sender<Delivery>);

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        _ = self.0.send(result.as_ref().map(Message::offset).map_err(|(error, _)| error.rdkafka_error_code()));
    }
}

/// Sends each record in a request of its own.
struct Writer(ThreadedProducer<Reports>, Receiver<Delivery>);

impl Writer {
    fn new(bootstrap: &str, (name, value): (&str, &str)) -> Result<Self> {
        let (sender, receiver) = channel();
        let mut configuration = native::configuration(bootstrap);
        configuration.set("batch.num.messages", "1").set("socket.nagle.disable", "true").set(name, value);
        // Otherwise a writer that refreshes its metadata would bring back a topic that the test has just deleted.
        configuration.set("allow.auto.create.topics", "false");
        Ok(Self(configuration.create_with_context(Reports(sender))?, receiver))
    }

    fn write_all(&self, records: Vec<Record<'_>>) -> Result<Vec<Delivery>> {
        let count = records.len();
        records.into_iter().try_for_each(|record| self.0.send(record).map_err(|(error, _)| error))?;
        (0..count).map(|_| Ok(self.1.recv_timeout(TIMEOUT)?)).collect()
    }

    fn expect(&self, record: Record<'_>, error: Option<RDKafkaErrorCode>) -> Result<()> {
        let (value, found) = (record.payload, self.write_all(vec![record])?[0]);
        ensure!(found.err() == error.map(Some), "{found:?} instead of {error:?} for {value:?}");
        Ok(())
    }

    fn leaders(&self, topic: &str) -> Result<Vec<i32>> {
        let metadata = self.0.client().fetch_metadata(Some(topic), TIMEOUT)?;
        Ok(metadata.topics()[0].partitions().iter().map(rdkafka::metadata::MetadataPartition::leader).collect())
    }
}

fn framed(id: i64) -> Vec<u8> {
    [&[0][..], &(id as i32).to_be_bytes(), b"\x02x"].concat()
}

fn order(value: &[u8]) -> Record<'_> {
    Record::to("orders").payload(value)
}

/// Writes a version to `_schemas` as a registry does. Two versions fill a read of a broker.
fn store(writer: &Writer, version: i64, id: Option<i64>) -> Result<()> {
    let key = json!({"keytype": "SCHEMA", "subject": "orders-value", "version": version, "magic": 1}).to_string();
    let value = id.map(|id| format!(r#"{{"id":{id},"schema":"{}"}}"#, " ".repeat(400_000)));
    let record = Record::to("_schemas").key(key.as_bytes());
    writer.expect(Record { payload: value.as_deref().map(str::as_bytes), ..record }, None)
}

#[test]
fn a_topic_takes_only_its_own_schemas_also_without_a_registry() -> Result<()> {
    let mut broker = Broker::start()?;
    let bootstrap = broker.bootstrap();
    native::create_topic(&bootstrap, "orders", 1, &[VALUES])?;
    let writer = Writer::new(&bootstrap, ("enable.idempotence", "true"))?;
    let impatient = Writer::new(&bootstrap, ("retries", "0"))?;
    impatient.expect(order(&framed(1)), Some(NotEnoughReplicas)).context("before _schemas exists")?;

    let mut registry = RegistryProcess::start(&["-b", &bootstrap])?;
    let register = |subject, schema| registry.api.register(subject, "AVRO", schema);
    let own = register("orders-value", r#""string""#)?;
    let foreign = framed(register("invoices-value", r#""bytes""#)?);
    let of_key = framed(register("orders-key", r#""long""#)?);
    let api = registry.api.clone().with_header("Confluent-Accept-Unknown-Properties: true");
    let guid = api.get("/subjects/orders-value/versions/1")?["guid"].as_str().context("no GUID")?.replace('-', "");
    let (own, guid) = (framed(own), [&[1][..], &u128::from_str_radix(&guid, 16)?.to_be_bytes()].concat());
    let check = |writer: &Writer| {
        writer.expect(order(&own).key(b"plain"), None)?;
        writer.expect(order(&foreign), Some(InvalidRecord))?;
        writer.expect(order(b"plain"), Some(InvalidRecord))?;
        writer.expect(Record::to("orders"), None)?;
        let headers = OwnedHeaders::new().insert(Header { key: "__value_schema_id", value: Some(&guid) });
        writer.expect(order(b"\x02x").headers(headers), None)
    };
    check(&writer)?;
    assert_eq!(broker.metric("odradek_schema_validation_refusals_total")? as i64, 2);

    registry.process.kill();
    broker.terminate()?;
    broker.launch()?;
    broker.wait_until_ready()?;
    let writer = Writer::new(&broker.bootstrap(), ("enable.idempotence", "true"))?;
    check(&writer).context("without a registry")?;
    assert_eq!(native::offsets(&broker.bootstrap(), "orders", 0)?, (0, 6));

    let invalid = native::set_topic_settings(&broker.bootstrap(), "orders", &[(VALUES.0, "perhaps")]);
    ensure!(invalid.is_err_and(|error| error.to_string().contains("rejected")), "an invalid setting was not rejected");
    native::set_topic_settings(&broker.bootstrap(), "orders", &[("confluent.key.schema.validation", "true")])?;
    writer.expect(order(&own).key(&own), Some(InvalidRecord))?;
    writer.expect(order(&own).key(&of_key), None)
}

#[test]
fn all_brokers_follow_the_leader_of_the_schemas() -> Result<()> {
    let cluster = DevCluster::start(3, &[])?;
    let bootstrap = cluster.bootstrap();
    native::create_topic(&bootstrap, "_schemas", 1, &[COMPACTED])?;
    let registry = Writer::new(&bootstrap, ("acks", "all"))?;
    registry.expect(Record::to("_schemas").key(b"not JSON"), None)?;
    (1..=4).try_for_each(|id| store(&registry, id, Some(id)))?;
    native::create_topic(&bootstrap, "orders", 3, &[VALUES])?;
    let writer = Writer::new(&bootstrap, ("retries", "0"))?;
    let expect = |partition, id, error| writer.expect(order(&framed(id)).partition(partition), error);

    // Requests with a known id must not overtake the one that waits for a new id.
    for (partition, id) in (0..3).zip(5..) {
        eventually(TIMEOUT, || expect(partition, 4, None))?;
        store(&registry, id, Some(id))?;
        let values = [id, 1, 2, 99, 3].map(framed);
        let deliveries = writer.write_all(values.iter().map(|value| order(value).partition(partition)).collect())?;
        assert_eq!(deliveries, [Ok(1), Ok(2), Ok(3), Err(Some(InvalidRecord)), Ok(4)], "partition {partition}");
    }

    let leader = registry.leaders("_schemas")?[0];
    let remote = writer.leaders("orders")?.iter().position(|id| *id != leader).context("one broker leads all")? as i32;
    store(&registry, 1, None)?;
    eventually(TIMEOUT, || expect(remote, 1, Some(InvalidRecord))).context("after a permanent delete")?;

    cluster.kill(leader)?;
    expect(remote, 99, Some(NotEnoughReplicas))?;
    expect(remote, 2, None)?;
    writer.expect(order(b"plain").partition(remote), Some(InvalidRecord))?;
    cluster.restart(leader)?;
    eventually(TIMEOUT, || expect(remote, 99, Some(InvalidRecord)))?;
    expect(remote, 7, None)?;

    native::delete_topic(&bootstrap, "_schemas")?;
    eventually(TIMEOUT, || expect(remote, 99, Some(NotEnoughReplicas))).context("without _schemas")?;
    expect(remote, 2, None)?;
    native::create_topic(&bootstrap, "_schemas", 1, &[COMPACTED])?;
    let registry = Writer::new(&bootstrap, ("acks", "all"))?;
    store(&registry, 1, Some(99))?;
    eventually(TIMEOUT, || expect(remote, 99, None)).context("after _schemas was created again")?;
    expect(remote, 2, Some(NotEnoughReplicas)).context("while _schemas has fewer versions than before")?;
    (2..=6).try_for_each(|version| store(&registry, version, Some(100 + version)))?;
    expect(remote, 2, Some(InvalidRecord))
}
