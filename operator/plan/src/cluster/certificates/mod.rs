// SPDX-License-Identifier: Apache-2.0
//! Plans the certificates of a Cluster, and decides which Secrets have to be written. Does no I/O.
//!
//! A Cluster uses two CAs. The cluster CA signs the certificates of the brokers and of the operator, and the clients CA
//! signs client certificates. Each CA is stored in two Secrets: one holds its keys, and the other holds the
//! certificates that clients and brokers trust on the client listeners. The private listener trusts fewer certificates
//! (`private_trust.rs`).
//!
//! Like the volumes, the keys of a CA count as the cluster's data: if they were lost, clients would have to trust
//! another CA.

mod http_services;
mod listeners;
mod private_trust;
mod secrets;
mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use odradek_crds::names;

use self::listeners::OwnCertificate;
pub use self::private_trust::OPERATOR_KEYS_FILE;
use self::secrets::{AUTHORITY_FILE, KEY_FILE, SecretWriter, annotation, read_identity};
pub use self::secrets::{VOLUMES_NOT_RESTORED, listener_files, original_patch, text_of};
pub use self::state::{CertificateState, ListenerCertificate};
use super::ObservedCluster;
use super::authority_source::AuthoritySource;
use super::external::is_external_with_tls;
use super::http_service::ServiceKind;
use super::validated::ValidatedCluster;
use crate::certificates::{
    AuthoritySettings, Certificate, CertificateError, CertificateRequest, GeneratedAuthority, Identity, KeyReplacement,
    TrustBundle, has_other_issuer, sign, why_due,
};
use crate::failure::PhaseFailure;

/// Annotation of a Secret with certificates to trust: when one of another CA, or another key of the operator, was last
/// added.
const PUBLISHED_ANNOTATION: &str = "odradek.dev/published";

/// Annotation of a Secret with the keys of a CA: a replacement has ended, so the next one has to begin with `publish`. Otherwise a
/// request `use` that returns from Git or from a backup would replace the key again, without notice to the clients.
const REPLACED_ANNOTATION: &str = "odradek.dev/replaced";

/// Annotation of a Secret with certificates to trust: the request `use` was there while the key existed, so it is no decision to
/// replace a key that is lost later.
const USED_ANNOTATION: &str = "odradek.dev/use-seen";

/// The certificates whose expiry [`CertificateState`] has.
pub const CERTIFICATES: [&str; 3] = [CLUSTER_CA, CLIENTS_CA, BROKERS];
const CLUSTER_CA: &str = "cluster-ca";
const CLIENTS_CA: &str = "clients-ca";
const BROKERS: &str = "brokers";

/// Maximum number of addresses in a certificate that are not in use any more.
const MAX_FORMER_ADDRESSES: usize = 64;

/// The names of a CA's Secrets.
struct AuthorityNames {
    /// For messages and metrics.
    title: &'static str,
    keys: String,
    certificates: String,
    replacement_annotation: &'static str,
}

fn cluster_ca(cluster: &str) -> AuthorityNames {
    AuthorityNames {
        title: CLUSTER_CA,
        keys: names::cluster_ca(cluster),
        certificates: names::cluster_ca_certificate(cluster),
        replacement_annotation: names::REPLACE_CLUSTER_CA_ANNOTATION,
    }
}

fn clients_ca(cluster: &str) -> AuthorityNames {
    AuthorityNames {
        title: CLIENTS_CA,
        keys: names::clients_ca(cluster),
        certificates: names::clients_ca_certificate(cluster),
        replacement_annotation: names::REPLACE_CLIENTS_CA_ANNOTATION,
    }
}

/// The names of the Secrets that belong to the data.
pub fn authority_secret_names(cluster: &str) -> Vec<String> {
    let authorities = [cluster_ca(cluster), clients_ca(cluster)];
    authorities.into_iter().flat_map(|authority| [authority.keys, authority.certificates]).collect()
}

/// The names of all Secrets that [`plan`] depends on.
pub fn secret_names(valid: &ValidatedCluster) -> Vec<String> {
    let own = [&valid.cluster_ca, &valid.clients_ca].into_iter().filter_map(|source| source.secret.clone());
    let own = own.chain(valid.listeners.iter().filter_map(|of| Some(of.own_certificate()?.secret_name.clone())));
    let brokers = valid.brokers.iter().map(|broker| names::broker_certificate(&valid.name, broker.id));
    let private = [names::operator_certificate(&valid.name), names::private_trust(&valid.name)];
    let services = ServiceKind::ALL.map(|kind| kind.certificate(&valid.name));
    authority_secret_names(&valid.name).into_iter().chain(private).chain(brokers).chain(services).chain(own).collect()
}

/// What has to be written.
#[derive(Clone, Debug, Default)]
pub struct CertificatePlan {
    /// The Secrets, in the order in which they have to be written: each depends on the ones before. Those with a
    /// resource version replace existing ones.
    pub writes: Vec<Secret>,
    /// Brokers that have a certificate already.
    pub existing: BTreeSet<i32>,
    /// The state once everything is written.
    pub state: CertificateState,
    /// Certificates of the clients CA that the brokers no longer trust after these writes. If clients still need one, the caller
    /// uses [`plan_with_clients`] instead.
    pub dropped_for_clients: Vec<Certificate>,
}

/// Decides what has to be written. `secrets` are the existing ones of [`secret_names`], by name.
pub fn plan(
    valid: &ValidatedCluster,
    observed: &ObservedCluster,
    secrets: &BTreeMap<String, Secret>,
    now: Timestamp,
) -> CertificatePlan {
    plan_with_clients(valid, observed, secrets, &[], now)
}

/// As [`plan`], but former certificates of the clients CA stay trusted for the sake of `clients`: certificates of Users that the
/// current CA has not signed, or only recently.
pub fn plan_with_clients(
    valid: &ValidatedCluster,
    observed: &ObservedCluster,
    secrets: &BTreeMap<String, Secret>,
    clients: &[Vec<Certificate>],
    now: Timestamp,
) -> CertificatePlan {
    let mut planner = Planner {
        valid,
        secrets,
        now,
        writer: SecretWriter { valid, observed, writes: Vec::new() },
        state: CertificateState { is_settled: true, ..CertificateState::default() },
    };
    let of_brokers = valid.brokers.iter().map(|broker| (broker.id, names::broker_certificate(&valid.name, broker.id)));
    let of_brokers: Vec<(i32, String)> = of_brokers.collect();
    let existing = of_brokers.iter().filter(|(_, name)| secrets.contains_key(name)).map(|(id, _)| *id).collect();

    let operator = names::operator_certificate(&valid.name);
    let issued = of_brokers.iter().map(|(_, name)| name).chain([&operator]);
    let issued: Vec<Vec<Certificate>> = issued
        .filter_map(|name| read_identity(secrets.get(name)?, "tls"))
        .filter_map(|identity| Certificate::parse_all(&identity.certificate).ok())
        .collect();

    let of_clients = clients_ca(&valid.name);
    let clients = planner.publish(&of_clients, &valid.clients_ca, clients);
    let present =
        planner.writer.check_kept(secrets.get(&of_clients.certificates)).ok().flatten().and_then(TrustBundle::read);
    let mut dropped_for_clients = present.map_or_default(|bundle| bundle.certificates);
    dropped_for_clients.retain(|former| {
        let is_kept =
            |ca: &PublishedAuthority| ca.bundle.certificates.iter().any(|kept| kept.is_same_authority(former));
        clients.as_ref().is_ok_and(|ca| !is_kept(ca))
    });
    planner.record(clients.map(drop));
    match planner.publish(&cluster_ca(&valid.name), &valid.cluster_ca, &issued) {
        Ok(authority) => planner.issue_all(&authority, &issued, &of_brokers),
        Err(failure) => planner.record(Err(failure)),
    }
    CertificatePlan { writes: planner.writer.writes, existing, state: planner.state, dropped_for_clients }
}

/// A CA as it has to be now.
struct Authority {
    /// `None` if the user has given no key.
    signer: Option<Identity>,
    /// The certificates that clients trust.
    trusted: Vec<Certificate>,
    /// The certificates whose keys sign, or did so before, or will. Those of the user may be below the trusted ones.
    issuers: Vec<Certificate>,
}

/// A CA whose certificates are published.
struct PublishedAuthority {
    signer: Option<Identity>,
    issuers: Vec<Certificate>,
    bundle: TrustBundle,
}

fn cannot_sign(name: &str, error: &CertificateError) -> PhaseFailure {
    PhaseFailure {
        reason: "InvalidAuthority",
        message: format!("cannot sign the certificate of {name}: {error}; correct the Secret of the cluster CA"),
        stalled: true,
    }
}

struct Planner<'a> {
    valid: &'a ValidatedCluster,
    secrets: &'a BTreeMap<String, Secret>,
    now: Timestamp,
    writer: SecretWriter<'a>,
    state: CertificateState,
}

impl Planner<'_> {
    fn record(&mut self, result: Result<(), PhaseFailure>) {
        if let Err(failure) = result {
            self.state.fail(failure);
        }
    }

    /// Creates or renews a CA, and publishes its certificates.
    fn publish(
        &mut self,
        of: &AuthorityNames,
        source: &AuthoritySource,
        issued: &[Vec<Certificate>],
    ) -> Result<PublishedAuthority, PhaseFailure> {
        let live = self.secrets.get(&of.certificates);
        let usable = self.writer.check_kept(live)?;
        let present = usable.and_then(TrustBundle::read);
        let is_use = source.replacement == KeyReplacement::Use && source.secret.is_none();
        let was_use = usable.is_some_and(|secret| annotation(secret, USED_ANNOTATION).is_some());
        if is_use && was_use && self.secrets.get(&of.keys).and_then(|keys| read_identity(keys, "ca")).is_none() {
            let message = format!(
                "Secret {}: its key is missing; restore it from a backup; as a last resort, remove the annotation \
                 {USED_ANNOTATION} from Secret {}: that replaces the CA, and clients have to trust the new one",
                of.keys, of.certificates
            );
            return Err(PhaseFailure { reason: "InvalidAuthority", message, stalled: true });
        }
        let Authority { signer, trusted, issuers } = match &source.secret {
            Some(name) => self.given(name)?,
            None => self.generated(of, source, present.is_some())?,
        };
        let expires_at = trusted.first().map_or(self.now, |certificate| certificate.not_after);
        self.state.expiry.insert(of.title, expires_at);
        let wanted = trusted.len();
        let bundle = TrustBundle::update(present.as_ref(), trusted, issued, self.now);
        // Former certificates are removed as soon as no broker presents one that they signed.
        self.state.is_settled &= bundle.certificates.len() == wanted;
        let is_taken_over = usable.is_some_and(|secret| self.writer.is_left_over(secret));
        if is_taken_over || present.as_ref() != Some(&bundle) || is_use && !was_use {
            let annotations = [
                (PUBLISHED_ANNOTATION, Some(bundle.since.to_string())),
                (USED_ANNOTATION, (is_use || was_use).then(|| "true".into())),
            ];
            self.writer.write_kept(&of.certificates, live, [(AUTHORITY_FILE, bundle.pem())].into(), &annotations);
        }
        Ok(PublishedAuthority { signer, issuers, bundle })
    }

    /// The CA in the user's Secret: `tls.crt` and `tls.key`, as cert-manager writes them. `ca.crt` has the certificates
    /// to trust if they are other ones. A CA for clients needs no key.
    fn given(&self, name: &str) -> Result<Authority, PhaseFailure> {
        let refuse = |problem: String| PhaseFailure {
            reason: "InvalidAuthority",
            message: format!("Secret {name}: {problem}; correct the Secret, or the field secretName that names it"),
            stalled: true,
        };
        let missing = || refuse("it does not exist, and the operator creates a CA only without secretName".into());
        let secret = self.secrets.get(name).ok_or_else(missing)?;
        let (certificate, roots) = (text_of(secret, "tls.crt"), text_of(secret, AUTHORITY_FILE));
        let trusted = roots.or_else(|| certificate.clone());
        let trusted = trusted.ok_or_else(|| refuse("tls.crt and ca.crt are missing; one is required".into()))?;
        let trusted = Certificate::parse_all(&trusted).map_err(|error| refuse(error.to_string()))?;
        // The CA itself is the first one in tls.crt, which may be empty for clients.
        let chain = certificate.as_deref().and_then(|certificate| Certificate::parse_all(certificate).ok());
        let issuers = chain.into_iter().flatten().take(1).collect();
        let signer = certificate.zip(text_of(secret, KEY_FILE)).map(|(certificate, key)| Identity { certificate, key });
        Ok(Authority { signer, trusted, issuers })
    }

    fn generated(
        &mut self,
        of: &AuthorityNames,
        source: &AuthoritySource,
        is_published: bool,
    ) -> Result<Authority, PhaseFailure> {
        let live = self.secrets.get(&of.keys);
        let refuse = |problem: String| PhaseFailure {
            reason: "InvalidAuthority",
            message: format!(
                "Secret {}: {problem}; restore it from a backup; as a last resort, annotate the Cluster with {}=use: that \
                 replaces the CA, and clients have to trust the new one",
                of.keys, of.replacement_annotation
            ),
            stalled: true,
        };
        let usable = self.writer.check_kept(live)?;
        if usable.is_none() && is_published && source.replacement != KeyReplacement::Use {
            return Err(refuse("it is missing, and clients trust its certificate".into()));
        }
        // The user replaces a CA whose key is lost.
        let is_readable = |secret: &&Secret| read_identity(secret, "ca").is_some();
        let usable = usable.filter(|secret| source.replacement != KeyReplacement::Use || is_readable(secret));
        let present = usable.map(|secret| {
            let current = read_identity(secret, "ca").ok_or_else(|| refuse("ca.crt or ca.key is missing".into()))?;
            let (next, previous) = (read_identity(secret, "next"), text_of(secret, "previous.crt"));
            Ok::<_, PhaseFailure>(GeneratedAuthority { current, next, previous })
        });
        let present = present.transpose()?;
        let was_replaced = usable.is_some_and(|secret| annotation(secret, REPLACED_ANNOTATION).is_some());
        let is_idle = present.as_ref().is_some_and(|present| present.next.is_none() && present.previous.is_none());
        let is_repeated = source.replacement == KeyReplacement::Use && was_replaced && is_idle;
        if is_repeated {
            self.state.replacement = Some(format!(
                "{}=use has no effect, since the key replacement has already finished; remove the annotation, or set \
                 it to publish to begin another replacement",
                of.replacement_annotation
            ));
        }
        let settings = AuthoritySettings {
            name: format!("{} {}", self.valid.name, of.title),
            validity: source.validity,
            renewal: source.renewal,
            replacement: if is_repeated { KeyReplacement::Hold } else { source.replacement },
        };
        let authority = GeneratedAuthority::update(present.clone(), &settings, self.now);
        let authority = authority.map_err(|error| refuse(error.to_string()))?;
        let trusted = authority.trusted().map_err(|error| refuse(error.to_string()))?;
        self.state.describe_replacement(of.title, of.replacement_annotation, &authority);
        // The write gives a restored key the id of this cluster.
        let is_taken_over = usable.is_some_and(|secret| self.writer.is_left_over(secret));
        if is_taken_over || present.as_ref() != Some(&authority) {
            let mut files: BTreeMap<&str, String> =
                [("ca.crt", authority.current.certificate.clone()), ("ca.key", authority.current.key.clone())].into();
            if let Some(next) = &authority.next {
                files.extend([("next.crt", next.certificate.clone()), ("next.key", next.key.clone())]);
            }
            files.extend(authority.previous.iter().map(|previous| ("previous.crt", previous.clone())));
            let is_replaced = was_replaced || present.is_some_and(|present| present.previous.is_some());
            self.writer.write_kept(&of.keys, live, files, &[(REPLACED_ANNOTATION, is_replaced.then(|| "true".into()))]);
        }
        Ok(Authority { signer: Some(authority.current), issuers: trusted.clone(), trusted })
    }

    /// Signs the certificates of the operator, the brokers and the HTTP services that are due.
    fn issue_all(&mut self, authority: &PublishedAuthority, issued: &[Vec<Certificate>], brokers: &[(i32, String)]) {
        let trusted = &authority.bundle.certificates;
        self.state.authority = trusted.iter().map(|certificate| certificate.pem.clone()).collect();
        let own = self.own_certificates();
        let Some(signer) = &authority.signer else {
            self.state.fail(PhaseFailure {
                reason: "InvalidAuthority",
                message:
                    "spec.clusterCa.secretName: the Secret needs tls.crt and tls.key, to sign the certificates of \
                     brokers; add them"
                        .into(),
                stalled: true,
            });
            return;
        };
        let is_trusted = match self.publish_private_trust(authority, signer, issued) {
            Ok(is_trusted) => is_trusted,
            Err(failure) => return self.state.fail(failure),
        };
        let (validity, renewal) = (self.valid.cluster_ca.validity, self.valid.cluster_ca.renewal);
        for (id, secret) in brokers {
            let mut hosts = self.hosts(*id);
            let mut former = self.certified_addresses(secret);
            former.retain(|address| !hosts.contains(address));
            if former.len() <= MAX_FORMER_ADDRESSES {
                hosts.extend(former);
            }
            let request = CertificateRequest { name: names::broker(&self.valid.name, *id), hosts, validity, renewal };
            match self.issue(*id, &request, signer, is_trusted, &own) {
                Ok(expires_at) => {
                    self.state.brokers.insert(*id);
                    let first = self.state.expiry.entry(BROKERS).or_insert(expires_at);
                    *first = expires_at.min(*first);
                }
                Err(failure) => self.state.fail(failure),
            }
        }
        self.issue_services(signer, is_trusted);
    }

    /// Signs a certificate if it is due, or else returns the current one.
    fn renew(
        &mut self,
        present: Option<Identity>,
        request: &CertificateRequest,
        signer: &Identity,
        is_trusted: bool,
    ) -> Result<Identity, PhaseFailure> {
        let is_due = why_due(present.as_ref(), request, signer, self.now).is_some();
        match present {
            Some(present) if !is_due => Ok(present),
            // Other pods would refuse a certificate of a CA that they do not trust yet.
            Some(present) if !is_trusted && has_other_issuer(&present, signer) => {
                self.state.is_settled = false;
                Ok(present)
            }
            _ => sign(signer, request, self.now).map_err(|error| cannot_sign(&request.name, &error)),
        }
    }

    /// Signs the certificate of a broker if it is due, and adds those of listeners. Returns the end of its validity.
    fn issue(
        &mut self,
        broker: i32,
        request: &CertificateRequest,
        signer: &Identity,
        is_trusted: bool,
        own: &BTreeMap<String, Option<OwnCertificate>>,
    ) -> Result<Timestamp, PhaseFailure> {
        let name = &names::broker_certificate(&self.valid.name, broker);
        let live = self.secrets.get(name);
        self.writer.check_owned(live)?;
        let present = live.and_then(|secret| read_identity(secret, "tls"));
        let identity = self.renew(present, request, signer, is_trusted)?;
        let expires_at = Certificate::parse_all(&identity.certificate)
            .map_or(self.now, |chain| chain.first().map_or(self.now, |certificate| certificate.not_after));
        let copies = self.copies(broker, live, own, &identity);
        let copies = copies.iter().map(|(file, text)| (file.as_str(), text.clone()));
        let files = copies.chain([("tls.crt", identity.certificate), (KEY_FILE, identity.key)]).collect();
        self.writer.write_owned(name, live, "kubernetes.io/tls", files, &[]);
        Ok(expires_at)
    }

    /// The IP addresses in the current certificate of a broker. They stay if clients outside of Kubernetes use it: a
    /// pod that restarts has no node for a moment. Without the address of its node, the next certificate would be
    /// invalid for clients until the kubelet updates the file again, which takes a minute.
    fn certified_addresses(&self, secret: &str) -> BTreeSet<String> {
        let present = self.secrets.get(secret).filter(|_| self.valid.listeners.iter().any(is_external_with_tls));
        let present = present.and_then(|secret| read_identity(secret, "tls"));
        let chain = present.and_then(|present| Certificate::parse_all(&present.certificate).ok());
        let hosts = chain.and_then(|chain| chain.into_iter().next()).map(|certificate| certificate.hosts);
        hosts.into_iter().flatten().filter(|host| host.parse::<IpAddr>().is_ok()).collect()
    }

    /// The names under which clients and brokers reach a broker.
    fn hosts(&self, id: i32) -> BTreeSet<String> {
        let (cluster, namespace) = (&self.valid.name, &self.valid.namespace);
        let services = [names::broker(cluster, id), names::bootstrap_service(cluster), names::brokers_service(cluster)];
        let own = self.valid.brokers.iter().filter(|broker| broker.id == id).flat_map(|broker| &broker.external_hosts);
        let external = own.chain(&self.valid.external_hosts).cloned();
        services.iter().flat_map(|service| service_hosts(service, namespace)).chain(external).collect()
    }
}

/// The host names of a Service, with the default domain. With another one, clients use the shorter names.
fn service_hosts(service: &str, namespace: &str) -> [String; 4] {
    let long = |suffix| format!("{service}.{namespace}{suffix}");
    [service.to_owned(), long(""), long(".svc"), long(".svc.cluster.local")]
}

/// The CA that signs certificates of clients: in a Secret of [`names::clients_ca`], or in the user's own.
pub fn authority_identity(secret: &Secret) -> Option<Identity> {
    read_identity(secret, "ca").or_else(|| read_identity(secret, "tls"))
}

/// Whether the key that signs in this Secret of a generated CA has replaced another one, and no further one is published. Only then
/// may it be the one that brokers do not trust yet.
pub fn has_new_key(secret: &Secret) -> bool {
    let has_replaced = text_of(secret, "previous.crt").is_some() || annotation(secret, REPLACED_ANNOTATION).is_some();
    has_replaced && read_identity(secret, "next").is_none()
}

/// Whether all brokers already trust the CA. `published` is the Secret of [`names::clients_ca_certificate`],
/// which may be older than a CA of the user.
pub fn is_trusted_by_brokers(signer: &Identity, published: &Secret, now: Timestamp) -> bool {
    let since = annotation(published, PUBLISHED_ANNOTATION).and_then(|since| since.parse().ok());
    let trusted = trusted_certificates(published).and_then(|pem| Certificate::parse_all(&pem).ok());
    let (Some(since), Some(certificates), Ok(chain)) = (since, trusted, Certificate::parse_all(&signer.certificate))
    else {
        return false;
    };
    let is_trusted = |own: &Certificate| {
        certificates.iter().any(|trusted| trusted.is_same_authority(own) || own.is_signed_by(trusted))
    };
    chain.iter().any(is_trusted) && TrustBundle { certificates, since }.has_reached_brokers(now)
}

/// The certificate and key in a Secret of [`names::operator_certificate`] or [`names::broker_certificate`].
pub fn tls_identity(secret: &Secret) -> Option<Identity> {
    read_identity(secret, "tls")
}

/// The certificates in a Secret of [`names::cluster_ca_certificate`] or [`names::private_trust`], in PEM.
pub fn trusted_certificates(secret: &Secret) -> Option<String> {
    text_of(secret, AUTHORITY_FILE)
}

#[cfg(test)]
mod tests;
