// SPDX-License-Identifier: Apache-2.0
//! Tests of renewals and replacements at given times.

use std::collections::BTreeSet;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, PKCS_RSA_SHA256};

use super::*;

fn days(days: u64) -> Duration {
    Duration::from_hours(24 * days)
}

/// This number of days after the first one.
fn on_day(day: u64) -> Timestamp {
    later("2026-01-01T00:00:00Z".parse().unwrap(), days(day))
}

fn settings(replacement: KeyReplacement) -> AuthoritySettings {
    AuthoritySettings { name: "events cluster-ca".into(), validity: days(365), renewal: days(30), replacement }
}

fn updated(present: Option<&GeneratedAuthority>, replacement: KeyReplacement, day: u64) -> GeneratedAuthority {
    GeneratedAuthority::update(present.cloned(), &settings(replacement), on_day(day)).unwrap()
}

fn request(hosts: &[&str]) -> CertificateRequest {
    let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
    CertificateRequest { name: "events-0".into(), hosts, validity: days(365), renewal: days(30) }
}

fn first(identity: &Identity) -> Certificate {
    Certificate::parse_all(&identity.certificate).unwrap().remove(0)
}

#[test]
fn a_renewed_ca_and_the_former_one_vouch_for_the_same_certificates() {
    let old = updated(None, KeyReplacement::Finish, 0);
    assert_eq!(updated(Some(&old), KeyReplacement::Finish, 334), old, "it is not due yet");
    let new = updated(Some(&old), KeyReplacement::Finish, 336);
    assert_eq!(new.current.key, old.current.key);
    assert_eq!(first(&new.current).not_after, on_day(336 + 365));

    // Clients that have not reloaded the certificate of the CA accept new certificates, and others the old ones.
    let before = first(&sign(&old.current, &request(&["a"]), on_day(1)).unwrap());
    let after = first(&sign(&new.current, &request(&["a"]), on_day(336)).unwrap());
    for certificate in [&before, &after] {
        assert!(certificate.is_signed_by(&first(&old.current)) && certificate.is_signed_by(&first(&new.current)));
    }
    assert!(!after.is_signed_by(&first(&updated(None, KeyReplacement::Finish, 0).current)));
}

#[test]
fn another_key_is_published_before_it_signs_and_the_former_one_stays_trusted_until_the_end() {
    let old = updated(None, KeyReplacement::Finish, 0);
    let trusts =
        |authority: &GeneratedAuthority, identity: &Identity| authority.trusted().unwrap().contains(&first(identity));
    let published = updated(Some(&old), KeyReplacement::Publish, 1);
    let next = published.next.clone().unwrap();
    assert_eq!(published.current, old.current);
    assert!(trusts(&published, &old.current) && trusts(&published, &next));
    assert_eq!(updated(Some(&published), KeyReplacement::Publish, 2), published);

    let used = updated(Some(&published), KeyReplacement::Use, 3);
    assert_eq!((&used.current, &used.next), (&next, &None));
    assert!(trusts(&used, &old.current) && trusts(&used, &next));
    assert_eq!(updated(Some(&used), KeyReplacement::Use, 4), used, "it is replaced only once");

    let done = updated(Some(&used), KeyReplacement::Finish, 5);
    assert_eq!(done.current, next);
    assert_eq!(done.trusted().unwrap(), [first(&next)]);
    // A step out of order changes nothing.
    assert_eq!(updated(Some(&published), KeyReplacement::Finish, 3), published);
    assert_eq!(updated(Some(&used), KeyReplacement::Publish, 5), used);
    assert_eq!(updated(Some(&published), KeyReplacement::Cancel, 3), old);
    // The next replacement works like the first one.
    let again = updated(Some(&done), KeyReplacement::Publish, 5);
    assert_ne!(updated(Some(&again), KeyReplacement::Use, 6).current, next);
}

#[test]
fn a_certificate_is_due_for_one_of_these_reasons() {
    let authority = updated(None, KeyReplacement::Finish, 0);
    let wanted = request(&["events-0", "10.0.0.1", "fd00::1"]);
    let identity = sign(&authority.current, &wanted, on_day(0)).unwrap();
    let why = |identity, request: &CertificateRequest, authority: &GeneratedAuthority, day| {
        why_due(identity, request, &authority.current, on_day(day))
    };
    assert_eq!(why(Some(&identity), &wanted, &authority, 300), None);
    assert_eq!(why(None, &wanted, &authority, 0), Some("there is none"));
    assert_eq!(why(Some(&identity), &request(&["events-0"]), &authority, 0), Some("the names have changed"));
    let other = updated(None, KeyReplacement::Finish, 0);
    assert_eq!(why(Some(&identity), &wanted, &other, 0), Some("the CA has another key"));
    let mixed = Identity { key: other.current.key.clone(), ..identity.clone() };
    assert_eq!(why(Some(&mixed), &wanted, &authority, 0), Some("its key is another one"));
    // The CA is renewed first. Before that, a new certificate would last no longer.
    assert_eq!(why(Some(&identity), &wanted, &authority, 340), None);
    let renewed = updated(Some(&authority), KeyReplacement::Finish, 340);
    assert_eq!(why(Some(&identity), &wanted, &renewed, 340), Some("it expires soon"));
}

#[test]
fn an_own_ca_may_be_an_intermediate_one_with_an_rsa_key() {
    let authority = |name: &str| {
        let mut parameters = CertificateParams::new(Vec::new()).unwrap();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters
    };
    let root = CertifiedIssuer::self_signed(authority("root"), KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate_for(&PKCS_RSA_SHA256).unwrap();
    let intermediate = authority("intermediate").signed_by(&key, &root).unwrap();
    let signer = Identity { certificate: intermediate.pem() + &root.pem(), key: key.serialize_pem() };
    let identity = sign(&signer, &request(&["a"]), on_day(0)).unwrap();
    let chain = Certificate::parse_all(&identity.certificate).unwrap();
    let [own, between] = &chain[..] else { panic!("{} certificates", chain.len()) };
    assert!(own.is_signed_by(between));
    assert!(between.is_signed_by(&Certificate::parse_all(&root.pem()).unwrap()[0]));
    assert_eq!(why_due(Some(&identity), &request(&["a"]), &signer, on_day(1)), None);
}

#[test]
fn an_unusable_ca_is_refused() {
    let authority = updated(None, KeyReplacement::Finish, 0);
    let leaf = sign(&authority.current, &request(&["a"]), on_day(0)).unwrap();
    assert_eq!(sign(&leaf, &request(&["b"]), on_day(0)), Err(CertificateError::NotAnAuthority));
    let mixed = Identity { key: leaf.key.clone(), ..authority.current.clone() };
    assert_eq!(sign(&mixed, &request(&["b"]), on_day(0)), Err(CertificateError::OtherKey));
    let empty = Identity { certificate: "no certificate".into(), ..leaf.clone() };
    assert_eq!(sign(&empty, &request(&["b"]), on_day(0)), Err(CertificateError::NoCertificate));
    assert!(!format!("{leaf:?}").contains("PRIVATE"), "keys are not printed");
}

#[test]
fn a_former_ca_stays_published_while_a_broker_may_present_its_certificates() {
    let (old, new) = (updated(None, KeyReplacement::Finish, 0), updated(None, KeyReplacement::Finish, 0));
    let issued = |authority: &GeneratedAuthority, day| {
        Certificate::parse_all(&sign(&authority.current, &request(&["a"]), on_day(day)).unwrap().certificate).unwrap()
    };
    let (of_old, of_new) = (issued(&old, 0), issued(&new, 5));
    let bundle = TrustBundle::update(None, old.trusted().unwrap(), &[], on_day(0));
    assert_eq!(bundle.since, on_day(0));
    let update = |bundle: &TrustBundle, issued: &[Vec<Certificate>], now| {
        TrustBundle::update(Some(bundle), new.trusted().unwrap(), issued, now)
    };

    let both = update(&bundle, std::slice::from_ref(&of_old), on_day(5));
    assert_eq!(both.certificates, [first(&new.current), first(&old.current)]);
    assert!(!both.has_reached_brokers(on_day(5)) && both.has_reached_brokers(later(on_day(5), PROPAGATION)));
    // One broker has a new certificate, but may not have read it yet.
    assert_eq!(update(&both, std::slice::from_ref(&of_new), on_day(5)), both);
    assert_eq!(update(&both, &[of_new.clone(), of_old], on_day(6)), both);
    let done = update(&both, &[of_new], later(on_day(5), PROPAGATION));
    assert_eq!(done.certificates, [first(&new.current)]);
    assert_eq!(done.since, both.since, "no certificate was added");
    assert!(Certificate::parse_all(&done.pem()).is_ok());
}

#[test]
fn hosts_are_read_back_as_they_were_requested() {
    let authority = updated(None, KeyReplacement::Finish, 0);
    let wanted = request(&["events-0.shop.svc", "10.0.0.1", "fd00::1"]);
    let hosts: BTreeSet<String> = first(&sign(&authority.current, &wanted, on_day(0)).unwrap()).hosts;
    assert_eq!(hosts, wanted.hosts);
}

/// The default of the library has changed once already.
#[test]
fn keys_are_on_the_curve_p_256() {
    let key = KeyPair::from_pem(&generate_key().unwrap()).unwrap();
    assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
}
