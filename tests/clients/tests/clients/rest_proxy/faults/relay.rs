// SPDX-License-Identifier: Apache-2.0
//! A broker behind a relay that spoils the responses to Produce, after the broker has appended their batches.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, ensure};
use odradek_harness::{BrokerBuilder, Process, TIMEOUT, TestFolder, eventually, ports};
use serde_json::json;

use super::callers::TOPIC;
use crate::rest_proxy::cluster::odradek;

/// Where a frame of Produce v13 has the error code of its first partition: behind size, correlation id, tags, number
/// of topics, topic id, number of partitions and index.
const ERROR_CODE_AT: usize = 4 + 4 + 1 + 1 + 16 + 1 + 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The connection closes in place of the response.
    Disconnect,
    /// The response has UNKNOWN_SERVER_ERROR.
    ServerError,
    /// The response has this `throttle_time_ms`.
    Throttle(Duration),
}

pub(super) struct RelayedBroker {
    /// The listener without the relay.
    pub(super) direct: String,
    pub(super) relayed: String,
    /// Each response takes one.
    faults: Arc<Mutex<Vec<Fault>>>,
    _broker: Process,
    _folder: TestFolder,
}

impl RelayedBroker {
    /// The broker has [`TOPIC`] with one partition.
    pub(super) fn start() -> Result<Self> {
        let [direct, relayed, hidden] = ports::free()?.map(|port| format!("127.0.0.1:{port}"));
        let (folder, listener) = (TestFolder::create()?, TcpListener::bind(&relayed)?);
        let builder = BrokerBuilder::new(folder.path().join("broker"));
        let listeners =
            json!([{"name": "direct", "bind": direct}, {"name": "relayed", "bind": hidden, "advertised": relayed}]);
        builder.configure(json!({"clusterId": "relayed", "brokerId": 0, "listeners": listeners}))?;
        let broker = Self { direct, relayed, faults: Arc::default(), _broker: builder.start()?, _folder: folder };
        eventually(TIMEOUT, || odradek(&broker.direct, &format!("topic create {TOPIC} --partitions 1"), ""))?;
        let faults = Arc::clone(&broker.faults);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let (hidden, faults) = (hidden.clone(), Arc::clone(&faults));
                std::thread::spawn(move || relay(client, &hidden, &faults));
            }
        });
        Ok(broker)
    }

    /// Replaces the faults of the next responses. Returns how many earlier ones were not used.
    pub(super) fn set_faults(&self, faults: &[Fault]) -> usize {
        std::mem::replace(&mut *self.faults.lock().expect("no relay panics"), faults.to_vec()).len()
    }
}

fn read_frame(stream: &mut TcpStream) -> Result<Vec<u8>> {
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let mut frame = size.to_vec();
    stream.take(u32::from_be_bytes(size).into()).read_to_end(&mut frame)?;
    Ok(frame)
}

/// Ends with one of the two processes.
fn relay(mut client: TcpStream, broker: &str, faults: &Mutex<Vec<Fault>>) -> Result<()> {
    let mut broker = TcpStream::connect(broker)?;
    loop {
        let request = read_frame(&mut client)?;
        broker.write_all(&request)?;
        let mut response = read_frame(&mut broker)?;
        if let [_, _, _, _, 0, 0, 0, version, ..] = request[..] {
            ensure!(version == 13, "the relay knows only Produce v13");
            let end = response.len();
            let is_appended = response[ERROR_CODE_AT..][..2] == [0, 0];
            match faults.lock().expect("no relay panics").pop_if(|_| is_appended) {
                None => {}
                Some(Fault::Disconnect) => return Ok(()),
                Some(Fault::ServerError) => response[ERROR_CODE_AT..][..2].fill(0xff),
                // The last field before the tags.
                Some(Fault::Throttle(time)) => {
                    response[end - 5..end - 1].copy_from_slice(&(time.as_millis() as i32).to_be_bytes());
                }
            }
        }
        client.write_all(&response)?;
    }
}
