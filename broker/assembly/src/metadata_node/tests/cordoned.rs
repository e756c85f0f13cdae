// SPDX-License-Identifier: Apache-2.0
//! Tests that a broker that is cordoned by a dynamic setting is neither the controller nor a voter.
use odradek_metadata::{
    AlterSettings, BrokerSettingsScope, MayStop, ResourceChanges, SettingOperation, SettingsResource,
};
use odradek_model::CORDONED_LOG_DIRS;

use super::*;

impl Cluster {
    fn set_cordoned_log_dirs(&mut self, leader: i32, broker: i32, value: &str) {
        let changes = vec![(CORDONED_LOG_DIRS.to_owned(), SettingOperation::Set(Some(value.to_owned())))];
        let resource = SettingsResource::Broker(BrokerSettingsScope::Broker(BrokerId(broker)));
        let resources = vec![ResourceChanges { resource, changes, replace_all: false }];
        let command = ControllerCommand::AlterSettings(AlterSettings { resources, validate_only: false });
        let reply = self.execute(leader, command).unwrap().reply;
        assert!(matches!(&reply, ControllerReply::AlterSettings(outcomes) if outcomes[0].1.is_ok()), "{reply:?}");
    }

    /// Whether the broker is cordoned, and whether it is a voter, according to the controller.
    fn duties(&mut self, leader: i32, broker: i32) -> (bool, bool) {
        match self.execute(leader, ControllerCommand::MayStop(MayStop::new(BrokerId(broker)))).unwrap().reply {
            ControllerReply::MayStop(Some(verdict)) => (verdict.cordoned, verdict.is_voter),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_cordoned_controller_hands_over_and_is_a_voter_again_when_the_cordon_ends() {
    let (mut cluster, first) = three_voters();
    assert_eq!(cluster.duties(first, first), (false, true));
    cluster.set_cordoned_log_dirs(first, first, "*");
    cluster.until("another controller", |cluster| cluster.leader().is_some_and(|leader| leader != first));
    let next = cluster.leader().unwrap();
    cluster.until("two voters", |cluster| cluster.node(next).member().voters.len() == 2);
    assert_eq!(cluster.duties(next, first), (true, false));
    cluster.wait_ms(20_000);
    assert_eq!(cluster.leader(), Some(next));
    cluster.set_cordoned_log_dirs(next, first, "");
    cluster.until("three voters", |cluster| cluster.node(next).member().voters.len() == 3);
    assert_eq!(cluster.duties(next, first), (false, true));
}
