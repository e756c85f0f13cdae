// SPDX-License-Identifier: Apache-2.0
//! CAs of tests, and the certificates that they sign.

use anyhow::Result;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

/// When a certificate is valid.
#[derive(Clone, Copy, Debug)]
pub enum Validity {
    /// For centuries.
    Always,
    /// Until this time from now is over.
    For(Duration),
    /// In the year 2000.
    Expired,
}

/// A certificate with its private key.
#[derive(Clone, Debug)]
pub struct Identity {
    /// PEM, without the certificate of the CA.
    pub certificate: String,
    /// PKCS #8 in PEM.
    pub key: String,
}

impl Identity {
    /// Writes `<name>.crt` and `<name>.key`, and returns their paths.
    pub fn write(&self, folder: &Path, name: &str) -> Result<(PathBuf, PathBuf)> {
        let files = (folder.join(format!("{name}.crt")), folder.join(format!("{name}.key")));
        std::fs::write(&files.0, &self.certificate)?;
        std::fs::write(&files.1, &self.key)?;
        Ok(files)
    }
}

/// A certificate authority with a key of its own.
pub struct Ca(CertifiedIssuer<'static, KeyPair>);

impl Ca {
    /// A root CA with this common name.
    pub fn new(name: &str) -> Result<Self> {
        Ok(Self(CertifiedIssuer::self_signed(
            ca_parameters(name)?,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
        )?))
    }

    /// An intermediate CA below this one.
    pub fn sign_ca(&self, name: &str) -> Result<Self> {
        Ok(Self(CertifiedIssuer::signed_by(
            ca_parameters(name)?,
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
            &self.0,
        )?))
    }

    /// The certificate of the CA itself.
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// A certificate with the common name `name`, for these host names or IP addresses.
    pub fn sign(&self, name: &str, hosts: &[&str], validity: Validity) -> Result<Identity> {
        let mut parameters = parameters(name, hosts)?;
        match validity {
            Validity::Always => {}
            Validity::For(time) => parameters.not_after = date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed()? + time,
            Validity::Expired => {
                parameters.not_before = date_time_ymd(2000, 1, 1);
                parameters.not_after = date_time_ymd(2001, 1, 1);
            }
        }
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        Ok(Identity { certificate: parameters.signed_by(&key, &self.0)?.pem(), key: key.serialize_pem() })
    }
}

fn parameters(name: &str, hosts: &[&str]) -> Result<CertificateParams> {
    let mut parameters = CertificateParams::new(hosts.iter().map(|host| (*host).to_owned()).collect::<Vec<_>>())?;
    parameters.distinguished_name.push(DnType::CommonName, name);
    Ok(parameters)
}

fn ca_parameters(name: &str) -> Result<CertificateParams> {
    let mut parameters = parameters(name, &[])?;
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    Ok(parameters)
}
