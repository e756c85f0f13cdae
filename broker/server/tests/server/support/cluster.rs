// SPDX-License-Identifier: Apache-2.0
//! Broker 0 of a cluster whose controller runs in a thread beside it, without a log. The other brokers exist only in
//! the metadata.
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use odradek_metadata::{
    BrokerState, ChangeBrokerState, ControllerCommand, ControllerReply, ControllerSettings, Decision, Endpoint, Image,
    RegisterBroker, bootstrap, decide,
};
use odradek_model::{BrokerId, ClusterId, ControllerEpoch, DirectoryId};
use odradek_peers::Peers;
use odradek_peers::controller::{CommittedReply, ControllerInbox, ControllerStatus, NextEvent, NodeEvent, channel};
use odradek_server::broker::{Broker, BrokerParts};
use odradek_wire::messages::CreatableReplicaAssignment;
use odradek_wire::{Request, requests};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::audit::AuditLines;
use super::{Folder, ManualClock, later};

const EPOCH: ControllerEpoch = 1;

/// A broker with a controller.
pub(crate) struct Cluster {
    pub(crate) broker: Arc<Broker>,
    pub(crate) clock: Arc<ManualClock>,
    /// Empty unless the cluster is [audited](Self::audited).
    pub(crate) audit_lines: Arc<AuditLines>,
    image: Arc<Mutex<Image>>,
    /// Keeps the simulated disk.
    pub(crate) folder: Folder,
}

impl Cluster {
    /// Brokers 0 to `brokers` - 1, unfenced.
    pub(crate) fn new(brokers: i32) -> Self {
        Self::with_settings(brokers, &[])
    }

    /// As [`Self::new`], with connections to the other brokers.
    pub(crate) fn with_peers(brokers: i32, peers: Arc<Peers>) -> Self {
        Self::of(&[], Some(peers), false).joined(brokers)
    }

    /// As [`Self::new`], with settings of broker 0.
    pub(crate) fn with_settings(brokers: i32, settings: &[(&str, &str)]) -> Self {
        Self::of(settings, None, false).joined(brokers)
    }

    /// A single broker that writes its audit log.
    pub(crate) fn audited(settings: &[(&str, &str)]) -> Self {
        let cluster = Self::of(settings, None, true).joined(1);
        tokio::spawn(Arc::clone(&cluster.broker.clients.audit).run(CancellationToken::new()));
        cluster
    }

    fn joined(self, brokers: i32) -> Self {
        (0..brokers).for_each(|id| self.join(id));
        self
    }

    fn of(settings: &[(&str, &str)], peers: Option<Arc<Peers>>, is_audited: bool) -> Self {
        let (controller, inbox) = channel();
        inbox.publish_status(ControllerStatus {
            epoch: EPOCH,
            controller: Some(BrokerId(0)),
            is_controller: true,
            ..ControllerStatus::default()
        });
        let folder = Folder::new();
        let clock = ManualClock::new();
        let parts = folder.parts(0, Arc::clone(&clock), settings);
        let audit_lines = Arc::<AuditLines>::default();
        let audit = is_audited.then(|| audit_lines.options());
        let broker = Broker::new(BrokerParts { controller, audit, peers: peers.unwrap_or(parts.peers), ..parts });
        let mut image = Image::empty();
        for record in bootstrap(&image, &ClusterId::new("test").unwrap()) {
            image.apply_mut(EPOCH, &record).unwrap();
        }
        broker.publish(Arc::new(image.clone()));
        let image = Arc::new(Mutex::new(image));
        let (controllers, weak) = (Arc::clone(&image), Arc::downgrade(&broker));
        std::thread::spawn(move || run(&inbox, &controllers, &weak));
        Self { broker, clock, audit_lines, image, folder }
    }

    /// Registers and unfences a broker with the address `host` on the listener `test`.
    fn join(&self, id: i32) {
        let endpoint = Endpoint { listener: "test".into(), host: "host".into(), port: 9092, security_protocol: 0 };
        let unique = Uuid::from_u128(id as u128 + 1);
        let registered = self.decide(&ControllerCommand::RegisterBroker(RegisterBroker {
            endpoints: vec![endpoint],
            boot_id: "boot".into(),
            log_dir: "/data".into(),
            ..RegisterBroker::new(BrokerId(id), ClusterId::new("test").unwrap(), unique, DirectoryId(unique))
        }));
        assert!(matches!(registered, ControllerReply::RegisterBroker(Ok(_))), "{registered:?}");
        self.set(id, BrokerState::Unfenced);
    }

    pub(crate) fn set(&self, id: i32, state: BrokerState) {
        let broker_epoch = self.image().broker(BrokerId(id)).unwrap().epoch;
        let changed = self.decide(&ControllerCommand::ChangeBrokerState(ChangeBrokerState {
            broker_id: BrokerId(id),
            broker_epoch,
            state,
            never_heard: false,
        }));
        assert!(matches!(changed, ControllerReply::BrokerState(Ok(_))), "{changed:?}");
    }

    /// Executes a command and publishes the new metadata to the broker.
    pub(crate) fn decide(&self, command: &ControllerCommand) -> ControllerReply {
        decide_and_publish(&self.image, &self.broker, command)
    }

    /// The metadata that the broker has applied.
    pub(crate) fn image(&self) -> Arc<Image> {
        self.broker.image()
    }

    /// Creates a topic with these replicas.
    pub(crate) async fn topic(&self, name: &str, replicas: &[&[i32]]) {
        let assignment = |(index, replicas): (i32, &&[i32])| CreatableReplicaAssignment {
            partition_index: index,
            broker_ids: replicas.to_vec(),
        };
        let mut request = requests::create_topic(name, None, None, [], 60_000);
        request.topics[0].assignments = (0..).zip(replicas).map(assignment).collect();
        let created = self.ask(&request, 7).await;
        assert_eq!(created.topics[0].error_code, 0, "{:?}", created.topics[0].error_message);
    }

    /// The response to a request.
    pub(crate) async fn ask<R: Request>(&self, request: &R, version: i16) -> R::Response {
        later(&self.broker, request, version).await
    }
}

fn run(inbox: &ControllerInbox, image: &Mutex<Image>, broker: &Weak<Broker>) {
    loop {
        match inbox.next(Duration::from_mins(1)) {
            NextEvent::Event(NodeEvent::Command(command, answer)) => {
                let Some(broker) = broker.upgrade() else { return };
                let reply = decide_and_publish(image, &broker, &command);
                let end = image.lock().unwrap().end_offset();
                let _ = answer.send(Ok(CommittedReply { reply, epoch: EPOCH, end }));
            }
            NextEvent::Event(_) | NextEvent::TimedOut => {}
            NextEvent::Closed => return,
        }
    }
}

fn decide_and_publish(image: &Mutex<Image>, broker: &Broker, command: &ControllerCommand) -> ControllerReply {
    let mut image = image.lock().unwrap();
    let settings = ControllerSettings {
        configured: Arc::new(broker.settings.configured.clone()),
        ..ControllerSettings::default()
    };
    let Decision { records, reply } = decide(&image, &settings, command, 0);
    for record in &records {
        image.apply_mut(EPOCH, record).unwrap();
    }
    if !records.is_empty() {
        broker.publish(Arc::new(image.clone()));
    }
    reply
}
