// SPDX-License-Identifier: Apache-2.0
//! The certificates and keys of a test cluster, signed by one certificate authority.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::Result;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};

/// A certificate and its private key, both PEM.
#[derive(Debug, Clone)]
pub struct Identity {
    pub certificate: String,
    pub key: String,
}

/// A certificate authority.
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
}

fn authority_parameters(name: &str) -> Result<CertificateParams> {
    let mut parameters = CertificateParams::new(Vec::new())?;
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.key_usages =
        vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    parameters.distinguished_name.push(DnType::CommonName, name);
    Ok(parameters)
}

impl Authority {
    pub fn generate() -> Result<Self> {
        let parameters = authority_parameters("odradek-e2e")?;
        Ok(Self {
            issuer: CertifiedIssuer::self_signed(parameters, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)?,
        })
    }

    /// An authority whose certificate this one signs.
    pub fn sign_authority(&self, name: &str) -> Result<Self> {
        let parameters = authority_parameters(name)?;
        Ok(Self {
            issuer: CertifiedIssuer::signed_by(
                parameters,
                KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
                &self.issuer,
            )?,
        })
    }

    /// The private key of the authority, PEM.
    pub fn key(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// The certificate of the authority, PEM.
    pub fn certificate(&self) -> String {
        self.issuer.pem()
    }

    /// A server certificate for these names and addresses.
    pub fn server(&self, name: &str, hosts: &[String]) -> Result<Identity> {
        self.sign(name, None, hosts, ExtendedKeyUsagePurpose::ServerAuth)
    }

    /// A client certificate for the Kubernetes user `name` in `group`.
    pub fn client(&self, name: &str, group: Option<&str>) -> Result<Identity> {
        self.sign(name, group, &[], ExtendedKeyUsagePurpose::ClientAuth)
    }

    fn sign(
        &self,
        name: &str,
        group: Option<&str>,
        hosts: &[String],
        purpose: ExtendedKeyUsagePurpose,
    ) -> Result<Identity> {
        let mut parameters = CertificateParams::new(hosts)?;
        parameters.distinguished_name.push(DnType::CommonName, name);
        if let Some(group) = group {
            parameters.distinguished_name.push(DnType::OrganizationName, group);
        }
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![purpose];
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = parameters.signed_by(&key, &self.issuer)?;
        Ok(Identity { certificate: certificate.pem(), key: key.serialize_pem() })
    }
}

/// A server and client certificate for an existing key, signed by an existing authority and valid only this long from now.
pub fn sign_briefly(authority: &Identity, key: &str, hosts: Vec<String>, validity: Duration) -> Result<String> {
    let mut parameters = CertificateParams::new(hosts)?;
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    parameters.use_authority_key_identifier_extension = true;
    parameters.not_after = date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed()? + validity;
    let issuer = Issuer::from_ca_cert_pem(&authority.certificate, KeyPair::from_pem(&authority.key)?)?;
    Ok(parameters.signed_by(&KeyPair::from_pem(key)?, &issuer)?.pem())
}

/// A key pair for the tokens of service accounts: (private, public), PEM.
pub fn token_keys() -> Result<(String, String)> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    Ok((key.serialize_pem(), key.public_key_pem()))
}

/// Timeout for the start of kube-apiserver, etcd or a node. A start takes 4 s on two idle cores, and compilers
/// may run at the same time.
pub const START_TIMEOUT: Duration = Duration::from_mins(3);
