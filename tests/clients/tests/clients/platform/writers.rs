// SPDX-License-Identifier: Apache-2.0
//! The ways to write a value with a schema. No order is sent twice, so a duplicate is the fault of a program.

use anyhow::{Result, ensure};
use odradek_harness::eventually;
use serde_json::{Value, json};

use super::history::Origin;
use super::orders::{Order, TOPICS, Topic, UNKNOWN_ID, frame};
use super::programs::{Endpoints, RECOVERY_TIMEOUT};
use super::round::{Caller, Round, Task, call, number};

#[derive(Clone, Copy, Debug)]
enum Way {
    Python,
    OwnApi,
    V2,
    V3,
    CommandLine,
    Console,
}

pub(super) fn all() -> Vec<Caller> {
    let caller = |way: Way| {
        Caller::new(format!("writer {way:?}"), TOPICS.iter().map(|topic| Writer { way, topic, acknowledged_in: 0 }))
    };
    [Way::Python, Way::OwnApi, Way::V2, Way::V3, Way::CommandLine, Way::Console].map(caller).into()
}

struct Writer {
    way: Way,
    topic: &'static Topic,
    /// The round of the last successful write.
    acknowledged_in: u32,
}

impl Task for Writer {
    fn describe(&self) -> String {
        format!("topic {}", self.topic.name)
    }

    fn attempt(&mut self, round: &Round<'_>, origin: Origin) -> Result<()> {
        let order = round.history.lock().new_order(origin, self.topic, round.number, None);
        let offset = write(self.way, round.endpoints, &order)?;
        round.history.lock().acknowledge(&order, offset);
        self.acknowledged_in = round.number;
        Ok(())
    }

    fn is_complete(&self, round: &Round<'_>) -> bool {
        self.acknowledged_in == round.number
    }
}

/// Returns the offset. The ways that can select a schema by its version do so in every second round.
fn write(way: Way, endpoints: &Endpoints, order: &Order) -> Result<usize> {
    let (topic, value, id) = (order.topic.name, order.value(), order.schema_id());
    let (schema, mut v3_value) = if order.version.is_multiple_of(2) {
        (order.version.to_string(), json!({"schema_version": order.version}))
    } else {
        (format!("id:{id}"), json!({"schema_id": id}))
    };
    let response = match way {
        Way::Python => {
            let mut body = order.topic.python_request(&endpoints.registry.url());
            body["id"] = json!(id);
            body["value"] = value;
            call(&endpoints.python, "POST /write", &body, &[])?
        }
        Way::OwnApi => {
            call(&endpoints.proxy, &format!("POST /api/v1/topics/{topic}/records?valueSchema={schema}"), &value, &[])?
        }
        Way::V2 => {
            let api = endpoints.proxy.with_type(&order.topic.v2_media_type());
            let body = json!({"value_schema_id": id, "records": [{"value": value}]});
            call(&api, &format!("POST /topics/{topic}"), &body, &[])?["offsets"][0].clone()
        }
        Way::V3 => {
            v3_value["data"] = value;
            let request = format!("POST /v3/clusters/any/topics/{topic}/records");
            call(&endpoints.proxy, &request, &json!({"value": v3_value}), &[])?
        }
        Way::CommandLine => {
            let (output, _) =
                endpoints.command(&["produce", topic, "--value-schema", &schema, "--value", &value.to_string()])?;
            return number(&serde_json::from_str::<Value>(&output)?["partitions"][0], "firstOffset");
        }
        Way::Console => {
            let body = json!({"value": value.to_string(), "valueSchema": schema});
            call(&endpoints.console, &format!("POST /api/v1/topics/{topic}/write"), &body, &[])?
        }
    };
    number(&response, "offset")
}

/// Writes with the previous round's schemas while the registry fails. The proxy knows them, so it must not make these
/// writers wait behind the lookups of the new ones.
pub(super) fn write_with_known_schemas(round: &Round<'_>) {
    for (topic, way) in TOPICS.iter().zip([Way::OwnApi, Way::V2, Way::V3]) {
        let caller = format!("writer {way:?}");
        let order = round.history.lock().new_order(round.origin(&caller), topic, round.number - 1, None);
        match write(way, round.endpoints, &order) {
            Ok(offset) => round.history.lock().acknowledge(&order, offset),
            Err(error) => round.report("known schema stopped", &caller, format!("{error:#}")),
        }
    }
}

/// Needs neither the registry nor a relay.
fn write_bytes(endpoints: &Endpoints, topic: &Topic, bytes: &[u8]) -> Result<usize> {
    let api = endpoints.direct_proxy.with_type("application/octet-stream");
    let response = api.send(&format!("POST /api/v1/topics/{}/records", topic.name), bytes)?;
    ensure!(response.status == 200, "writing to {}: {} {}", topic.name, response.status, response.body);
    number(&response.json(), "offset")
}

/// Begins each topic with a record that each reader must report.
pub(super) fn write_undecodable_records(endpoints: &Endpoints) -> Result<()> {
    for topic in TOPICS {
        let offset = eventually(RECOVERY_TIMEOUT, || write_bytes(endpoints, topic, &frame(UNKNOWN_ID, vec![0, 0])))?;
        ensure!(offset == 0, "the first record of {} got offset {offset}", topic.name);
    }
    Ok(())
}

/// Gives the readers a match and a mismatch with the round's new schema, even while the registry is down. A match with
/// the previous schema follows. That schema is cached, so a reader that skips the first record reveals the gap at once.
pub(super) fn write_first_records(round: &Round<'_>) -> Result<()> {
    for topic in TOPICS {
        for (version, total) in [(round.number, 101), (round.number, 100), ((round.number - 1).max(1), 101)] {
            eventually(RECOVERY_TIMEOUT, || {
                let order =
                    round.history.lock().new_order(round.origin("writer of bytes"), topic, version, Some(total));
                let offset = write_bytes(round.endpoints, topic, &order.bytes())?;
                round.history.lock().acknowledge(&order, offset);
                Ok(())
            })?;
        }
    }
    Ok(())
}
