// SPDX-License-Identifier: Apache-2.0
//! The accounts that the services must keep out: one whose password has changed, and one without any permission.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use odradek_harness::{HttpConnection, ProxyApi, TIMEOUT, eventually};
use serde_json::{Value, json};

use super::history::Origin;
use super::programs::{EMPTY_TOPIC, Endpoints, INTRUDER, PASSWORD, Programs, RECOVERY_TIMEOUT};
use super::round::{Caller, Round, Task, WrongResponse};
use crate::rest_proxy::cluster::odradek;

const NEW_PASSWORD: &str = "another-long-password";
/// Four times the interval at which services check a login again. It must stay well below the five minutes after which
/// they replace their connections to the brokers, because that ends a session even without the check.
const OLD_PASSWORD_TIMEOUT: Duration = Duration::from_mins(2);
/// For each of the intruder's nine requests. Together they stay far below the usual limit of 1,024 open files.
const MAX_STALLED_REQUESTS: usize = 4;

/// A path at each service that needs a login. The registry serves its path without asking a broker.
fn paths(endpoints: &Endpoints) -> [(&'static str, &ProxyApi, &'static str); 3] {
    [
        ("registry", &endpoints.registry, "/schemas/types"),
        ("proxy", &endpoints.proxy, "/topics"),
        ("console", &endpoints.console, "/api/v1/topics"),
    ]
}

/// A user who had a session at each service, and an event stream, when the password changed.
pub(super) struct OldPassword {
    user: String,
    stream: HttpConnection,
}

impl OldPassword {
    /// Each round takes a new user, because the services limit the wrong passwords for a name.
    pub(super) fn replace(programs: &Programs, round: &Round<'_>) -> Result<Self> {
        let (open, user) = (&programs.brokers.bootstrap(), format!("clerk-{}", round.number));
        odradek(open, &format!("user create {user}"), PASSWORD)?;
        odradek(open, &format!("acl create --principal User:{user} --operation read --topic {EMPTY_TOPIC}"), "")?;
        for (_, api, path) in paths(round.endpoints) {
            eventually(RECOVERY_TIMEOUT, || api.with_password(&user, PASSWORD).get(path))?;
        }
        let api = round.endpoints.direct_proxy.with_password(&user, PASSWORD);
        let stream = eventually(RECOVERY_TIMEOUT, || api.events(&format!("/api/v1/topics/{EMPTY_TOPIC}/events")))?;
        odradek(open, &format!("user password {user}"), NEW_PASSWORD)?;
        Ok(Self { user, stream })
    }

    /// Each service must come to reject the old password and to accept the new one, and the stream must end.
    pub(super) fn check(mut self, round: &Round<'_>) {
        let begun = Instant::now();
        for (service, api, path) in paths(round.endpoints) {
            let rejected = eventually(OLD_PASSWORD_TIMEOUT.saturating_sub(begun.elapsed()), || {
                let status = api.with_password(&self.user, PASSWORD).send(&format!("GET {path}"), "")?.status;
                ensure!(status == 401, "GET {path} still gets status {status}");
                Ok(())
            });
            if let Err(error) = rejected {
                round.report("old password not rejected", service, format!("{error:#}"));
            }
        }
        for (service, api, path) in paths(round.endpoints) {
            if let Err(error) = eventually(RECOVERY_TIMEOUT, || api.with_password(&self.user, NEW_PASSWORD).get(path)) {
                round.report("new password not accepted", service, format!("{error:#}"));
            }
        }
        // Reading a silent stream fails after the same timeout.
        let begun = Instant::now();
        while begun.elapsed() < TIMEOUT && matches!(self.stream.read_event(), Ok(Some(_))) {}
        if begun.elapsed() >= TIMEOUT {
            round.report("old password not rejected", "event stream", "the stream stays open".to_owned());
        }
    }
}

/// Tries to read and write records, to change what their ids mean, and to occupy what the callers share.
pub(super) fn intruder(endpoints: &Endpoints) -> Caller {
    let Endpoints { registry, proxy, console, .. } = endpoints;
    let requests = [
        (registry, "GET /schemas/ids/2?subject=west-value", Value::Null),
        (registry, "POST /subjects/:.a:east-value/versions", json!({"schema": "\"int\""})),
        (registry, "PUT /config/home-value", json!({"alias": ":.east:east-value"})),
        (registry, "DELETE /subjects/north-value", Value::Null),
        (proxy, "GET /api/v1/topics/home/partitions/0/records", Value::Null),
        (proxy, "POST /api/v1/topics/home/records", json!({})),
        (proxy, "POST /api/v1/queues/home/receive", json!({"topic": "home"})),
        (proxy, "POST /consumers/home-readers", json!({"format": "binary"})),
        (console, "GET /api/v1/topics/home/records", Value::Null),
    ];
    let tasks = requests.map(|(api, request, body)| {
        let api = api.with_password(INTRUDER, PASSWORD);
        Intrusion { api, request, body, stalled: VecDeque::new(), denied_in: 0 }
    });
    Caller::new(INTRUDER.to_owned(), tasks)
}

struct Intrusion {
    api: ProxyApi,
    request: &'static str,
    body: Value,
    /// Copies of the request whose bodies never arrive.
    stalled: VecDeque<HttpConnection>,
    /// The last round in which the request got status 403.
    denied_in: u32,
}

impl Task for Intrusion {
    fn describe(&self) -> String {
        self.request.to_owned()
    }

    fn attempt(&mut self, round: &Round<'_>, _: Origin) -> Result<()> {
        let mut connection = self.api.connect()?;
        connection.write_head(self.request, "Content-Length: 1000")?;
        self.stalled.push_front(connection);
        self.stalled.truncate(MAX_STALLED_REQUESTS);
        match self.api.call(self.request, &self.body)? {
            (403, _) => self.denied_in = round.number,
            (status @ 200..300, body) => return Err(WrongResponse(format!("permitted: {status} {body}")).into()),
            (status, body) => bail!("{status} {body}"),
        }
        Ok(())
    }

    fn is_complete(&self, round: &Round<'_>) -> bool {
        self.denied_in == round.number
    }
}
