// SPDX-License-Identifier: Apache-2.0
//! The user of the measured clients: its SCRAM credential, its ACLs and its login.

use crate::raw::connection::Connection;
use crate::raw::messages::start_request;
use anyhow::{Context, Result, ensure};
use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::prelude::{BASE64_STANDARD, Engine};
use odradek_harness::codec::FrameReader;
use std::num::NonZeroU32;

pub(super) const MECHANISM: &str = "SCRAM-SHA-512";
pub(super) const PASSWORD: &str = "application-secret";
/// The user may use the topics and groups whose names start with this.
pub(super) const PREFIX: &str = "shop-";
/// ACLs of other users, so that the authorizer has to search.
pub(super) const OTHER_ACLS: usize = 100;
pub(super) const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const READ: i8 = 3;
pub(super) const WRITE: i8 = 4;
const USER: &str = "application";
const SALT: &[u8] = b"salt of the benchmark";
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4_096).expect("it is not zero");

fn salted(password: &str) -> [u8; 64] {
    let mut salted = [0; 64];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA512, ITERATIONS, SALT, password.as_bytes(), &mut salted);
    salted
}

/// An ACL that allows an operation on the resources with a prefix. The numbers are Kafka's codes.
pub(super) struct Rule {
    pub(super) principal: String,
    pub(super) resource: i8,
    pub(super) prefix: String,
    pub(super) operation: i8,
}

/// CreateAclsRequest.json, version 1.
pub(super) fn allow(admin: &mut Connection, rules: &[Rule]) -> Result<()> {
    let (prefixed, allow) = (4, 3);
    let response = admin.call(start_request(30, 1).array(rules.iter(), |frame, rule| {
        let frame = frame.int8(rule.resource).string(&rule.prefix).int8(prefixed);
        frame.string(&rule.principal).string("*").int8(rule.operation).int8(allow)
    }))?;
    let mut response = FrameReader(&response);
    let (_throttle_time, count) = (response.int32()?, response.int32()?);
    for _ in 0..count {
        let (error, message) = (response.int16()?, response.string()?);
        ensure!(error == 0, "CreateAcls failed with error {error}: {message}");
    }
    Ok(())
}

/// Creates the ACLs, then the credential (AlterUserScramCredentialsRequest.json, version 0).
pub(super) fn create(admin: &mut Connection) -> Result<()> {
    let rule = |user: &str, prefix, (resource, operation)| Rule {
        principal: format!("User:{user}"),
        resource,
        prefix,
        operation,
    };
    let own = [(TOPIC, READ), (TOPIC, WRITE), (GROUP, READ)].map(|access| rule(USER, PREFIX.to_owned(), access));
    let others = (0..OTHER_ACLS).map(|number| rule("other", format!("team-{number}-"), (TOPIC, READ)));
    allow(admin, &others.chain(own).collect::<Vec<_>>())?;

    let sha_512 = 2;
    let request = start_request(51, 0).no_tags().compact_length(0).compact_length(1);
    let request = request.compact_bytes(USER.as_bytes()).int8(sha_512).int32(ITERATIONS.get() as i32);
    let response = admin.call(request.compact_bytes(SALT).compact_bytes(&salted(PASSWORD)).no_tags().no_tags())?;
    let mut response = FrameReader(&response);
    response.no_tags()?;
    let (_throttle_time, _count, _user) = (response.int32()?, response.compact_length()?, response.compact_string()?);
    response.no_error("AlterUserScramCredentials")
}

/// The client's side of RFC 5802. TLS has authenticated the server, so its signature is not checked.
pub(super) fn log_in(connection: &mut Connection, password: &str) -> Result<()> {
    FrameReader(&connection.call(start_request(17, 1).string(MECHANISM))?).no_error("SaslHandshake")?;
    let first = format!("n={USER},r=nonceofthebenchmark");
    let challenge = authenticate(connection, &format!("n,,{first}"))?;
    let last = format!("c=biws,{}", challenge.split_once(',').context("the challenge lacks a nonce")?.0);
    let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA512, key), text.as_bytes());
    let key = sign(&salted(password), "Client Key");
    let signature =
        sign(digest::digest(&digest::SHA512, key.as_ref()).as_ref(), &format!("{first},{challenge},{last}"));
    let proof: Vec<u8> = key.as_ref().iter().zip(signature.as_ref()).map(|(left, right)| left ^ right).collect();
    authenticate(connection, &format!("{last},p={}", BASE64_STANDARD.encode(proof))).map(drop)
}

/// The client's side of RFC 7628.
pub(super) fn log_in_with_token(connection: &mut Connection, token: &str) -> Result<()> {
    FrameReader(&connection.call(start_request(17, 1).string("OAUTHBEARER"))?).no_error("SaslHandshake")?;
    let error = authenticate(connection, &format!("n,,\u{1}auth=Bearer {token}\u{1}\u{1}"))?;
    ensure!(error.is_empty(), "the token is rejected: {error}");
    Ok(())
}

/// SaslAuthenticateRequest.json, version 1.
fn authenticate(connection: &mut Connection, message: &str) -> Result<String> {
    let response = connection.call(start_request(36, 1).bytes(message.as_bytes()))?;
    let mut response = FrameReader(&response);
    response.no_error("SaslAuthenticate")?;
    let (_message, length) = (response.string()?, response.int32()?);
    Ok(std::str::from_utf8(response.take(length.try_into()?)?)?.to_owned())
}
