// SPDX-License-Identifier: Apache-2.0
//! Handshakes with client certificates that need [`odradek_security::NormalizedCertificate`], in TLS 1.2 and 1.3.
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair,
    NameConstraints, SigningKey as _, date_time_ymd,
};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConnection};

use super::{ClientAuth, Current, TlsFiles};

const ECDSA_WITH_SHA256: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";

struct Identity {
    parameters: CertificateParams,
    key: KeyPair,
    der: Vec<u8>,
}

fn named(name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters
}

fn authority(name: &str) -> CertificateParams {
    changed(named(name), |own| own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained))
}

fn changed(mut parameters: CertificateParams, change: impl FnOnce(&mut CertificateParams)) -> CertificateParams {
    change(&mut parameters);
    parameters
}

/// The content of the first value, which has at least 128 bytes.
fn content(der: &[u8]) -> &[u8] {
    let (length, rest) = der[2..].split_at(usize::from(der[1] - 0x80));
    &rest[..length.iter().fold(0, |sum, byte| sum * 256 + usize::from(*byte))]
}

/// For at least 128 bytes.
fn sequence(content: &[u8]) -> Vec<u8> {
    match (content.len() as u16).to_be_bytes() {
        [0, low] => [&[0x30, 0x81, low], content].concat(),
        [high, low] => [&[0x30, 0x82, high, low], content].concat(),
    }
}

impl Identity {
    fn root(parameters: CertificateParams) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        Self { der: parameters.self_signed(&key).unwrap().der().to_vec(), parameters, key }
    }

    fn issue(&self, parameters: CertificateParams) -> Self {
        let (key, issuer) = (
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            Issuer::from_params(&self.parameters, &self.key),
        );
        Self { der: parameters.signed_by(&key, &issuer).unwrap().der().to_vec(), parameters, key }
    }

    /// Neither rcgen nor a current OpenSSL writes version 1, so this removes the version and signs again.
    fn issue_version_1(&self, parameters: CertificateParams) -> Self {
        let issued = self.issue(parameters);
        let body = sequence(content(content(&issued.der)).strip_prefix(b"\xa0\x03\x02\x01\x02").unwrap());
        let signature = self.key.sign(&body).unwrap();
        let der = sequence(&[&body[..], ECDSA_WITH_SHA256, &[3, signature.len() as u8 + 1, 0], &signature].concat());
        Self { der, ..issued }
    }

    /// Checks the result of a listener for clients that trusts this root. `expected` is a part of its `Debug`.
    #[track_caller]
    fn check(&self, chain: &[&Self], expected: &str) {
        self.check_listener(false, chain, expected);
    }

    #[track_caller]
    fn check_listener(&self, is_private: bool, chain: &[&Self], expected: &str) {
        let own = rcgen::generate_simple_self_signed(["broker".to_owned()]).unwrap();
        let client_ca = Some(self.parameters.self_signed(&self.key).unwrap().pem().into());
        let files =
            TlsFiles { certificate: own.cert.pem().into(), key: own.signing_key.serialize_pem().into(), client_ca };
        let listener = Current::new(&files, ClientAuth::Required, is_private).unwrap().config;
        for version in rustls::ALL_VERSIONS {
            let mut roots = RootCertStore::empty();
            roots.add(own.cert.der().clone()).unwrap();
            let key = aws_lc_rs::sign::any_supported_type(&PrivateKeyDer::Pkcs8(chain[0].key.serialize_der().into()));
            let identity = CertifiedKey::new(chain.iter().map(|one| one.der.clone().into()).collect(), key.unwrap());
            let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
                .with_protocol_versions(&[version])
                .unwrap()
                .with_root_certificates(roots)
                .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
            let client = ClientConnection::new(Arc::new(config), "broker".try_into().unwrap()).unwrap();
            let result = shake_hands(client, ServerConnection::new(Arc::clone(&listener)).unwrap());
            assert!(format!("{result:?}").contains(expected), "{version:?}: {result:?}");
        }
    }
}

fn shake_hands(mut client: ClientConnection, mut server: ServerConnection) -> Result<(), rustls::Error> {
    for _ in 0..2 {
        let (mut request, mut response) = (Vec::new(), Vec::new());
        client.write_tls(&mut request).unwrap();
        server.read_tls(&mut request.as_slice()).unwrap();
        server.process_new_packets()?;
        server.write_tls(&mut response).unwrap();
        client.read_tls(&mut response.as_slice()).unwrap();
        client.process_new_packets().unwrap();
    }
    assert!(!server.is_handshaking() && server.peer_certificates().is_some());
    Ok(())
}

#[test]
fn version_1_is_accepted_except_by_the_private_listener() {
    let root = Identity::root(authority("root"));
    let intermediate = root.issue(authority("intermediate"));
    root.check(&[&root.issue_version_1(named("orders"))], "Ok");
    root.check(&[&intermediate.issue_version_1(named("Not a host")), &intermediate, &root], "Ok");
    root.check_listener(true, &[&root.issue_version_1(named("orders"))], "UnsupportedCertVersion");
}

#[test]
fn version_1_needs_the_signature_of_a_trusted_authority() {
    let root = Identity::root(authority("root"));
    for (name, expected) in [("other", "UnknownIssuer"), ("root", "BadSignature")] {
        let other = Identity::root(authority(name));
        let intermediate = other.issue(authority("intermediate"));
        root.check(&[&other.issue_version_1(named("orders")), &other], expected);
        root.check(&[&intermediate.issue_version_1(named("orders")), &intermediate], expected);
    }
    let mut client = root.issue_version_1(named("orders"));
    for at in 0..client.der.len() {
        client.der[at] ^= 1;
        root.check(&[&client], "InvalidCertificate");
        client.der[at] ^= 1;
    }
    client.der.push(0);
    root.check(&[&client], "InvalidCertificate");
}

#[test]
fn version_1_and_its_issuers_must_be_valid_now() {
    let root = Identity::root(authority("root"));
    let expired = |parameters| changed(parameters, |own| own.not_after = date_time_ymd(2000, 1, 1));
    root.check(&[&root.issue_version_1(expired(named("orders")))], "Expired");
    let future = changed(named("orders"), |own| own.not_before = date_time_ymd(3000, 1, 1));
    root.check(&[&root.issue_version_1(future)], "NotValidYet");
    let intermediate = root.issue(expired(authority("intermediate")));
    root.check(&[&intermediate.issue_version_1(named("orders")), &intermediate], "Expired");
}

#[test]
fn a_client_must_have_the_key_of_its_certificate() {
    let root = Identity::root(authority("root"));
    for owner in [root.issue_version_1(named("orders")), root.issue(authority("orders"))] {
        root.check(
            &[&Identity { key: KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), ..owner }],
            "BadSignature",
        );
    }
}

#[test]
fn name_constraints_apply_to_version_1() {
    let dns = GeneralSubtree::DnsName("example".to_owned());
    for (subtree, name, expected) in [
        (dns.clone(), "orders.example", "Ok"),
        (dns, "orders.test", "NameConstraintViolation"),
        (GeneralSubtree::DirectoryName(named("other").distinguished_name), "orders", "NameConstraintViolation"),
    ] {
        let constraints = NameConstraints { permitted_subtrees: vec![subtree], excluded_subtrees: Vec::new() };
        let constrained = changed(authority("constrained"), |own| own.name_constraints = Some(constraints));
        let root = Identity::root(constrained.clone());
        root.check(&[&root.issue_version_1(named(name))], expected);
        let root = Identity::root(authority("root"));
        let intermediate = root.issue(constrained);
        root.check(&[&intermediate.issue_version_1(named(name)), &intermediate], expected);
    }
}

#[test]
fn the_certificate_of_a_client_is_no_issuer() {
    let root = Identity::root(authority("root"));
    for (issuer, expected) in [
        (root.issue_version_1(named("orders")), "UnsupportedCertVersion"),
        (root.issue_version_1(authority("orders")), "UnsupportedCertVersion"),
        (root.issue(named("orders")), "EndEntityUsedAsCa"),
    ] {
        root.check(&[&issuer.issue_version_1(named("admin")), &issuer], expected);
        root.check(&[&issuer.issue(named("admin")), &issuer], expected);
    }
}

#[test]
fn version_1_with_extensions_is_refused() {
    let root = Identity::root(authority("root"));
    root.check(&[&root.issue_version_1(authority("orders"))], "UnsupportedCertVersion");
}

#[test]
fn a_client_that_is_marked_as_an_authority_passes_all_other_checks() {
    let root = Identity::root(authority("root"));
    root.check(&[&root], "Ok");
    root.check(&[&root.issue(authority("orders"))], "Ok");
    root.check(&[&Identity::root(authority("root"))], "BadSignature");
    let server =
        changed(authority("orders"), |own| own.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]);
    root.check(&[&root.issue(server)], "RequiredEkuNotFound");
    root.check_listener(true, &[&root], "CaUsedAsEndEntity");
}
