// SPDX-License-Identifier: Apache-2.0
//! Creates the certificates of `odradek dev`: a certificate authority (CA), one certificate for the brokers, and one
//! for a client.
//!
//! If the data directory is kept, the CA and the client's certificate are reused after a restart, so that applications
//! still trust the brokers. The brokers get a new certificate when they need one for additional hosts.
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

/// The files, in PEM format.
#[derive(Debug, Clone)]
pub(super) struct CertificateFiles {
    /// The certificate of the authority, which clients have to trust.
    pub(super) authority: PathBuf,
    pub(super) broker: PathBuf,
    pub(super) broker_key: PathBuf,
    /// Certificate and key of a client.
    pub(super) client: PathBuf,
}

/// The subject of the client's certificate is `CN=` and this name.
pub(super) const CLIENT_NAME: &str = "dev-client";

impl CertificateFiles {
    /// Makes the files in `folder` that it does not have yet. `hosts` are the names and addresses of the brokers.
    pub(super) fn make(folder: &Path, hosts: &[String]) -> Result<Self> {
        let file = |name: &str| folder.join(name);
        let files = Self {
            authority: file("ca.crt"),
            broker: file("broker.crt"),
            broker_key: file("broker.key"),
            client: file("client.pem"),
        };
        let (authority_key_file, hosts_file) = (file("ca.key"), file("broker.hosts"));
        let sign_broker = |issuer: &Issuer<'_, KeyPair>, hosts: &[String]| -> Result<()> {
            let (broker, broker_key) = sign(issuer, "odradek dev broker", hosts, ExtendedKeyUsagePurpose::ServerAuth)?;
            write(&files.broker, &broker)?;
            write(&files.broker_key, &broker_key)?;
            // Last, as it shows that certificate and key belong together.
            write(&hosts_file, hosts.join("\n"))
        };
        // Written last, so its presence shows that the others are complete.
        if files.authority.exists() {
            let named = std::fs::read_to_string(&hosts_file).unwrap_or_default();
            let mut all: Vec<String> = named.lines().map(str::to_owned).collect();
            let missing: Vec<String> = hosts.iter().filter(|host| !all.contains(host)).cloned().collect();
            if missing.is_empty() {
                return Ok(files);
            }
            // Also for the hosts so far: brokers that run with this folder read the certificate again.
            all.extend(missing);
            let key = std::fs::read_to_string(&authority_key_file)
                .with_context(|| format!("cannot read {}", authority_key_file.display()))?;
            let key = KeyPair::from_pem(&key).with_context(|| authority_key_file.display().to_string())?;
            let _ = std::fs::remove_file(&hosts_file);
            sign_broker(&Issuer::new(authority_parameters()?, key), &all)?;
            return Ok(files);
        }
        std::fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let authority_key = key.serialize_pem();
        let issuer = CertifiedIssuer::self_signed(authority_parameters()?, key)?;
        sign_broker(&issuer, hosts)?;
        let (client, client_key) = sign(&issuer, CLIENT_NAME, &[], ExtendedKeyUsagePurpose::ClientAuth)?;
        write(&files.client, &(client_key + &client))?;
        write(&authority_key_file, &authority_key)?;
        write(&files.authority, issuer.pem())?;
        Ok(files)
    }
}

fn authority_parameters() -> Result<CertificateParams> {
    let mut parameters = CertificateParams::new(Vec::new())?;
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
    parameters.distinguished_name.push(DnType::CommonName, "odradek dev");
    Ok(parameters)
}

/// Returns a certificate and its key.
fn sign(
    issuer: &Issuer<'_, KeyPair>,
    name: &str,
    hosts: &[String],
    purpose: ExtendedKeyUsagePurpose,
) -> Result<(String, String)> {
    let mut parameters = CertificateParams::new(hosts)?;
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = vec![purpose];
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    Ok((parameters.signed_by(&key, issuer)?.pem(), key.serialize_pem()))
}

/// Writes a file that only the user can read.
pub(super) fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<()> {
    let mut options = std::fs::OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(content.as_ref()))
        .with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_brokers_get_another_certificate_for_other_hosts() {
        let folder = tempfile::tempdir().unwrap();
        let make = |host: &str| {
            let files = CertificateFiles::make(folder.path(), &[host.to_owned()]).unwrap();
            [files.authority, files.client, files.broker].map(|path| std::fs::read(path).unwrap())
        };
        let first = make("localhost");
        assert_eq!(make("localhost"), first);
        let next = make("myhost");
        assert_eq!(next[..2], first[..2]);
        assert_ne!(next[2], first[2]);
        assert_eq!(make("localhost"), next, "it names both hosts");
    }
}
