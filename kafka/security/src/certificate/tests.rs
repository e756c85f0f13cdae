// SPDX-License-Identifier: Apache-2.0
//! Names, keys and expiry of real certificates.
use super::*;

const SPECIAL_NAMES: &[u8] = include_bytes!("../../testdata/special-names.der");
const TWO_NAMES_IN_ONE: &[u8] = include_bytes!("../../testdata/two-names-in-one.der");

/// What `openssl x509 -pubkey` writes for it.
const PUBLIC_KEY: &str = "3059301306072a8648ce3d020106082a8648ce3d03010703420004\
                          cf3928ce0dad7ca6ad36e268012b99d2e4175c13ca48112ebccb0f18388f8547\
                          bc9f7b5699403e80924016bc9e37ea3978fcd8534108f2c81d22a9f039958cb3";

/// The expected values are those of Java's `X500Principal.getName()` and `X509Certificate.getNotAfter()`.
#[test]
fn subject_and_expiry_are_those_of_java() {
    let certificate = Certificate::parse(SPECIAL_NAMES).expect("a certificate");
    let expected = r#"DC=ex,UID=u1,1.2.840.113549.1.9.1=#160d61406578616d706c652e636f6d,CN=orders,OU=Zürich \"x\" \+ \; y\\z,OU=\ shop \<a\=b\>\ ,O=Example\, Inc.,C=DE"#;
    assert_eq!((certificate.subject.as_str(), certificate.not_after), (expected, 2_661_795_793));
    let certificate = Certificate::parse(TWO_NAMES_IN_ONE).expect("a certificate");
    let expected = "OU=shop+CN=orders,O=Example";
    assert_eq!((certificate.subject.as_str(), certificate.not_after), (expected, 1_866_915_793));
    let mut public_key = String::new();
    for byte in &certificate.public_key {
        write!(public_key, "{byte:02x}").expect("a string takes it");
    }
    assert_eq!(public_key, PUBLIC_KEY);
}

#[test]
fn truncated_and_altered_certificates_do_not_panic() {
    for certificate in [SPECIAL_NAMES, TWO_NAMES_IN_ONE] {
        for length in 0..certificate.len() {
            assert_eq!(Certificate::parse(&certificate[..length]), Err(InvalidCertificate));
        }
        let mut altered = certificate.to_vec();
        for at in 0..altered.len() {
            for byte in [0, 0x30, 0x7f, 0x80, 0x84, 0xff] {
                altered[at] = byte;
                let _ = Certificate::parse(&altered);
            }
            altered[at] = certificate[at];
        }
    }
}
