// SPDX-License-Identifier: Apache-2.0
//! The groups of a token decide about requests that another broker forwards to the controller, and a reauthentication replaces
//! them. Each check also has to find its planted bug.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::sync::Arc;

use odradek_harness::tokens::{SigningKey, TokenProvider};
use odradek_model::{BrokerId, Planted};
use odradek_net::listener::ListenerSecurity;
use odradek_net::sasl_session::SaslSettings;
use odradek_peers::controller::{CommittedReply, ControllerStatus, NodeEvent};
use odradek_security::acl::{Operation, Permission, ResourceType};
use odradek_security::sasl::{
    ClaimPath, IdentityClaims, PasswordChecker, PrefixedClaim, SaslMechanism, TokenSettings, TokenVerifier,
};
use odradek_server::planted::PlantedBug;
use odradek_wire::client::Connection;
use odradek_wire::messages::{AclCreation, CreateAclsRequest, SaslAuthenticateRequest, SaslHandshakeRequest};
use odradek_wire::{ErrorCode, requests};
use serde_json::json;

use crate::support::cluster::Cluster;
use crate::support::requests::allow;
use crate::support::test_brokers::{TestBroker, connect};

const SETTINGS: [(&str, &str); 2] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
];

/// A cluster in which alice may create the topic `own`, the group `staff` may create `shared`, and `interns` must not create `own`.
async fn cluster() -> Cluster {
    let create = |principal: &'static str, topic, permission: Permission| AclCreation {
        principal: principal.into(),
        permission_type: permission as i8,
        ..allow("", Operation::Create, ResourceType::Topic, topic)
    };
    let creations = vec![
        create("User:alice", "own", Permission::Allow),
        create("Group:staff", "shared", Permission::Allow),
        create("Group:interns", "own", Permission::Deny),
    ];
    let cluster = Cluster::with_settings(1, &SETTINGS);
    let results = cluster.ask(&CreateAclsRequest { creations }, 3).await.results;
    assert!(results.iter().all(|result| result.error_code == 0), "{results:?}");
    cluster
}

fn token_listener(provider: &TokenProvider) -> ListenerSecurity {
    let groups = Some(PrefixedClaim { path: "groups".parse::<ClaimPath>().unwrap(), prefix: String::new() });
    let tokens = TokenVerifier::new(TokenSettings {
        expected_issuer: Some(provider.issuer.clone()),
        expected_audience: vec!["kafka".to_owned()],
        identity: IdentityClaims { groups, ..IdentityClaims::default() },
        ..TokenSettings::default()
    });
    let tokens = tokens.unwrap();
    tokens.replace_keys(&std::fs::read(provider.keys_file()).unwrap()).unwrap();
    let sasl = SaslSettings {
        mechanisms: vec![SaslMechanism::OAuthBearer],
        max_session: None,
        passwords: Arc::new(PasswordChecker::new(b"secret")),
        tokens: Some(Arc::new(tokens)),
        token_keys: None,
        computing: odradek_net::turns::Turns::new(1),
        reserves_names: false,
    };
    ListenerSecurity { sasl: Some(Arc::new(sasl)), ..ListenerSecurity::default() }
}

/// Logs in, and returns whether the client may then create `own` and `shared`.
async fn permissions(client: &mut Connection, token: &str) -> Option<[bool; 2]> {
    client.call_version(&SaslHandshakeRequest { mechanism: "OAUTHBEARER".into() }, 1).await.unwrap();
    let auth_bytes = format!("n,,\u{1}auth=Bearer {token}\u{1}\u{1}").into();
    let response = client.call(SaslAuthenticateRequest { auth_bytes }).await.unwrap();
    // The broker answers an invalid token with an error in JSON.
    if !response.auth_bytes.is_empty() {
        return None;
    }
    let mut allowed = [false; 2];
    for (is_allowed, topic) in allowed.iter_mut().zip(["own", "shared"]) {
        let code =
            client.call(requests::create_topic(topic, Some(1), None, [], 10_000)).await.unwrap().topics[0].error_code;
        *is_allowed = [0, ErrorCode::TopicAlreadyExists.code()].contains(&code);
        assert!(*is_allowed || code == ErrorCode::TopicAuthorizationFailed.code(), "{topic}: {code}");
    }
    Some(allowed)
}

/// The permissions on one connection to a broker that is not the controller: as one of the staff, after a change to the interns,
/// and on a new connection with a token for another service.
fn observe() -> [Option<[bool; 2]>; 3] {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let (provider, cluster) =
            (TokenProvider::start(SigningKey::ed25519("only").unwrap()).unwrap(), cluster().await);
        let image = cluster.image();
        let mut follower = TestBroker::start_for_clients(1, &SETTINGS, token_listener(&provider)).await;
        let mut controller = TestBroker::start_for_clients(2, &SETTINGS, token_listener(&provider)).await;
        follower.connect_to(&[&controller]);
        follower.run_controller(
            ControllerStatus { epoch: 1, controller: Some(BrokerId(2)), ..ControllerStatus::default() },
            |_| {},
        );
        let leading = ControllerStatus { epoch: 1, is_controller: true, ..ControllerStatus::default() };
        controller.run_controller(leading, move |event| {
            if let NodeEvent::Command(command, answer) = event {
                let _ = answer.send(Ok(CommittedReply { reply: cluster.decide(&command), epoch: 1, end: 0 }));
            }
        });
        for broker in [&follower, &controller] {
            broker.broker.publish(Arc::clone(&image));
        }
        // The brokers' clocks show a day in 2023.
        let token = |audience: &str, group: &str| {
            provider.token_with(&json!({"aud": audience, "groups": [group], "iat": 1_700_000_000})).unwrap()
        };
        let mut client = connect(follower.plain).await;
        [
            permissions(&mut client, &token("kafka", "staff")).await,
            permissions(&mut client, &token("kafka", "interns")).await,
            permissions(&mut connect(follower.plain).await, &token("other", "staff")).await,
        ]
    })
}

#[test]
fn the_controller_decides_by_the_groups_of_the_latest_token() {
    let expected = [Some([true, true]), Some([false, false]), None];
    assert_eq!(observe(), expected);
    for bug in [PlantedBug::EnvelopeWithoutGroups, PlantedBug::OldGroupsKept] {
        assert_ne!(Planted::everywhere(bug, observe), expected, "{bug:?} was not found");
    }
    assert_ne!(Planted::everywhere(odradek_security::planted::PlantedBug::AudienceNotChecked, observe), expected);
}
