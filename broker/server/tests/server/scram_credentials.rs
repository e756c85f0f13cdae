// SPDX-License-Identifier: Apache-2.0
//! AlterUserScramCredentials and DescribeUserScramCredentials, and an authentication with the credential.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use odradek_metadata::ScramUsers;
use odradek_model::Principal;
use odradek_security::sasl::{PasswordChecker, SaslExchange, SaslMechanism, SaslStep, ScramMechanism};
use odradek_wire::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest, SaslAuthenticateRequest,
    SaslHandshakeRequest, ScramCredentialDeletion, ScramCredentialUpsertion, UserName,
};

use crate::support::cluster::Cluster;

fn upsertion(name: &str, mechanism: i8, iterations: i32) -> ScramCredentialUpsertion {
    let salted = ScramMechanism::Sha256.salted_password(b"secret", b"salt", 4096);
    ScramCredentialUpsertion {
        name: name.into(),
        mechanism,
        iterations,
        salt: "salt".into(),
        salted_password: salted.into(),
    }
}

fn deletion(name: &str, mechanism: i8) -> ScramCredentialDeletion {
    ScramCredentialDeletion { name: name.into(), mechanism }
}

/// Users and error codes.
async fn alter(
    cluster: &Cluster,
    deletions: Vec<ScramCredentialDeletion>,
    upsertions: Vec<ScramCredentialUpsertion>,
) -> Vec<(String, i16)> {
    let response = cluster.ask(&AlterUserScramCredentialsRequest { deletions, upsertions }, 0).await;
    let result = response.results.into_iter().map(|result| {
        assert_eq!(result.error_code != 0, result.error_message.is_some(), "{result:?}");
        (result.user.to_string(), result.error_code)
    });
    result.collect()
}

/// Users, error codes, and mechanisms with iterations.
async fn describe(cluster: &Cluster, users: Option<&[&str]>) -> Vec<(String, i16, Vec<(i8, i32)>)> {
    let name = |name: &&str| UserName { name: (*name).into() };
    let users = users.map(|users| users.iter().map(name).collect());
    let response = cluster.ask(&DescribeUserScramCredentialsRequest { users }, 0).await;
    assert_eq!((response.error_code, response.error_message), (0, None));
    let result = response.results.into_iter().map(|result| {
        assert_eq!(result.error_code != 0, result.error_message.is_some());
        let credentials = result.credential_infos.iter().map(|info| (info.mechanism, info.iterations));
        (result.user.to_string(), result.error_code, credentials.collect())
    });
    result.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn scram_credentials_are_altered_and_described() {
    let cluster = Cluster::new(1);
    let user = |name: &str, code: i16| (name.to_owned(), code);
    let upsertions = vec![upsertion("bob", 1, 4096), upsertion("alice", 2, 8192)];
    assert_eq!(alter(&cluster, vec![], upsertions).await, [user("alice", 0), user("bob", 0)]);
    assert_eq!(alter(&cluster, vec![], vec![upsertion("alice", 1, 4096)]).await, [user("alice", 0)]);
    let alice = || ("alice".to_owned(), 0, vec![(1, 4096), (2, 8192)]);
    let bob = || ("bob".to_owned(), 0, vec![(1, 4096)]);
    assert_eq!(describe(&cluster, None).await, [alice(), bob()]);
    assert_eq!(describe(&cluster, Some(&[])).await, [alice(), bob()]);
    let named = describe(&cluster, Some(&["alice", "bob", "eve", "bob"])).await;
    assert_eq!(named, [alice(), ("bob".to_owned(), 92, vec![]), ("eve".to_owned(), 91, vec![])]);

    let deletions = vec![deletion("alice", 2), deletion("bob", 2), deletion("eve", 1)];
    let upsertions =
        vec![upsertion("few", 1, 4095), upsertion("less", 1, -1), upsertion("none", 0, 4096), upsertion("", 1, 4096)];
    assert_eq!(
        alter(&cluster, deletions, upsertions).await,
        [
            user("", 93),
            user("alice", 0),
            user("bob", 91),
            user("eve", 91),
            user("few", 93),
            user("less", 93),
            user("none", 33)
        ]
    );
    assert_eq!(describe(&cluster, None).await, [("alice".to_owned(), 0, vec![(1, 4096)]), bob()]);
    let twice = vec![upsertion("bob", 1, 5000), upsertion("bob", 2, 5000)];
    assert_eq!(alter(&cluster, vec![], twice).await, [user("bob", 92)]);

    // The stored credential authenticates the user.
    let (image, passwords) = (cluster.image(), PasswordChecker::new(b"secret"));
    let users = ScramUsers { image: &image, passwords: &passwords };
    let authenticate = |token: &[u8]| SaslExchange::new(SaslMechanism::Plain, [0; 24]).respond(token, &users, None, 0);
    let authenticated = SaslStep::Authenticated {
        response: vec![],
        principal: Principal::user("bob"),
        expires_at_ms: None,
        token: None,
    };
    assert_eq!(authenticate(b"\0bob\0secret"), authenticated);
    assert!(matches!(authenticate(b"\0bob\0wrong"), SaslStep::Refused { .. }));
}

#[tokio::test(flavor = "multi_thread")]
async fn sasl_requests_outside_an_authentication_are_refused() {
    let cluster = Cluster::new(1);
    for version in 0..=1 {
        let request = SaslHandshakeRequest { mechanism: "PLAIN".into() };
        assert_eq!(cluster.ask(&request, version).await.error_code, 34);
    }
    for version in 0..=2 {
        let request = SaslAuthenticateRequest { auth_bytes: "\0a\0b".into() };
        assert_eq!(cluster.ask(&request, version).await.error_code, 34);
    }
}
