// SPDX-License-Identifier: Apache-2.0
//! A broker in a virtual process, and a connection to it that carries any request.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use odradek_assembly::config::{
    AuditConfig, AuditLevel, Config, Coordination, KERNEL_BOOT_ID, ListenerConfig, LogConfig, settings,
};
use odradek_assembly::{HostResources, RunningBroker, VirtualProcess};
use odradek_wire::client::{ClientOptions, Connection};
use odradek_wire::{AnyRequest, AnyResponse, ApiKey, Decoder, Encoder, RequestHeader, ResponseHeader};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// For everything that must happen. Generous, since the code is instrumented and the machine may be busy.
pub(super) const TIMEOUT: Duration = Duration::from_mins(1);
/// JoinGroup and SyncGroup wait for other members. After this time their connection is closed.
const REBALANCE_TIMEOUT: Duration = Duration::from_millis(30);
const LISTENER: &str = "plain";

/// Small journals, and background work that runs during the requests.
const SETTINGS: [(&str, &str); 15] = [
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.min.session.timeout.ms", "1"),
    ("group.consumer.assignment.interval.ms", "0"),
    ("group.consumer.min.session.timeout.ms", "1"),
    ("group.consumer.min.heartbeat.interval.ms", "1"),
    ("group.streams.assignment.interval.ms", "0"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.streams.min.session.timeout.ms", "1"),
    ("group.streams.num.standby.replicas", "1"),
    ("log.cleaner.backoff.ms", "20"),
    ("log.cleaner.dedupe.buffer.size", "2097152"),
    ("log.retention.check.interval.ms", "20"),
    ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "20"),
];

pub(super) struct Broker {
    process: VirtualProcess,
    running: RunningBroker,
    address: SocketAddr,
    stream: Option<TcpStream>,
}

impl Broker {
    pub(super) async fn start(folder: &Path) -> Self {
        let process = VirtualProcess::new(None, Some(1)).expect("threads can be started");
        let resources = HostResources {
            disk: process.disk(),
            gate: process.gate(),
            clients: Some(process.clients()),
            ..HostResources::default()
        };
        let start = timeout(TIMEOUT, process.spawn(odradek_assembly::start(config(folder), resources)));
        let running = start.await.expect("the start ends").expect("no panic").expect("the broker starts");
        let address = running.address(LISTENER).expect("the listener is configured");
        Self { process, running, address, stream: None }
    }

    pub(super) async fn stop(self, is_killed: bool) {
        if let Ok(error) = timeout(Duration::ZERO, self.running.failed()).await {
            panic!("the broker has failed: {error}");
        }
        drop(self.stream);
        let has_ended = if is_killed {
            self.process.kill(self.running).await
        } else {
            let stop = timeout(TIMEOUT, self.process.spawn(self.running.shutdown()));
            stop.await.expect("the stop ends").expect("no panic");
            self.process.shutdown().await
        };
        assert!(has_ended, "a thread of the broker does not end");
    }

    /// A connection of its own, for the requests of the checks.
    pub(super) async fn connect(&self) -> Connection {
        let options = ClientOptions { connect_timeout: TIMEOUT, request_timeout: TIMEOUT, ..ClientOptions::default() };
        Connection::connect(self.address, options).await.expect("the broker accepts a connection")
    }

    /// Sends a request. `None` if it has no response, if the broker closes the connection, or if a rebalance waits.
    pub(super) async fn exchange(&mut self, request: &AnyRequest, version: i16) -> Option<AnyResponse> {
        let key = request.key();
        let mut encoder = Encoder::framed();
        RequestHeader { key, version, correlation_id: 1, client_id: None, via: None }.encode(&mut encoder).ok()?;
        // A version may be too old for the value of a field.
        request.encode(&mut encoder, version).ok()?;
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => TcpStream::connect(self.address).await.expect("the broker accepts a connection"),
        };
        stream.write_all(&encoder.finish().ok()?.concat()).await.ok()?;
        if matches!(request, AnyRequest::Produce(produce) if produce.acks == 0) {
            return None;
        }
        let frame = async {
            let mut frame = vec![0; stream.read_u32().await.ok()? as usize];
            stream.read_exact(&mut frame).await.ok()?;
            Some(frame)
        };
        let frame = if matches!(key, ApiKey::JoinGroup | ApiKey::SyncGroup) {
            timeout(REBALANCE_TIMEOUT, frame).await.ok()??
        } else {
            timeout(TIMEOUT, frame)
                .await
                .unwrap_or_else(|_| panic!("no response to version {version} of {request:?}"))?
        };
        self.stream = Some(stream);
        let mut decoder = Decoder::new(frame.into());
        let response = ResponseHeader::decode(&mut decoder, key, version)
            .and_then(|_| AnyResponse::decode(&mut decoder, key, version));
        Some(response.unwrap_or_else(|error| panic!("{error} in the response to version {version} of {request:?}")))
    }
}

fn config(folder: &Path) -> Config {
    let bind = vec![([127, 0, 0, 1], 0).into()];
    let given = SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned()));
    Config {
        cluster_id: None,
        broker_id: 0,
        data_folder: folder.to_owned(),
        listeners: vec![ListenerConfig { name: LISTENER.to_owned(), bind, ..ListenerConfig::default() }],
        http: None,
        rack: None,
        brokers: Vec::new(),
        discovery: None,
        cluster_secret_file: None,
        cluster_secret: None,
        coordination: Coordination::SingleBroker,
        tiered_storage: None,
        cluster_name: None,
        restore_from: None,
        memory_limit_bytes: Some(512 << 20),
        worker_threads: Some(1),
        boot_id_file: KERNEL_BOOT_ID.into(),
        log: LogConfig::default(),
        settings: settings(given).expect("valid settings"),
        tiers_new_topics: false,
        audit: AuditConfig { level: Some(AuditLevel::All), uses_log: true, ..AuditConfig::default() },
        version: env!("CARGO_PKG_VERSION"),
    }
}
