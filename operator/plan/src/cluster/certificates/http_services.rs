// SPDX-License-Identifier: Apache-2.0
//! Issues the certificates of the HTTP services.
//!
//! These certificates move to a new CA together with the brokers' certificates, so the former CA stays trusted long
//! enough for both. They give no access to the private listener, where brokers must prove that they know the cluster
//! secret.

use super::secrets::{KEY_FILE, read_identity};
use super::{Planner, service_hosts};
use crate::certificates::{CertificateRequest, Identity};
use crate::cluster::http_service::ServiceKind;

impl Planner<'_> {
    /// Signs the certificates that are due. An existing one is renewed whatever the spec says, since its service goes on while
    /// the field is refused or the Cluster is paused.
    pub(super) fn issue_services(&mut self, signer: &Identity, is_trusted: bool) {
        let (valid, secrets) = (self.valid, self.secrets);
        for kind in ServiceKind::ALL {
            let secret = kind.certificate(&valid.name);
            let live = secrets.get(&secret);
            let is_needed = live.is_some() || valid.services_with_tls().contains(&kind);
            // The condition of the service reports a Secret of another owner.
            if !is_needed || self.writer.check_owned(live).is_err() {
                continue;
            }
            let name = kind.name(&valid.name);
            // For `kubectl port-forward`.
            let hosts = service_hosts(&name, &valid.namespace).into_iter().chain(["localhost".to_owned()]).collect();
            let (validity, renewal) = (valid.cluster_ca.validity, valid.cluster_ca.renewal);
            let request = CertificateRequest { name, hosts, validity, renewal };
            match self.renew(live.and_then(|live| read_identity(live, "tls")), &request, signer, is_trusted) {
                Ok(Identity { certificate, key }) => {
                    let files = [("tls.crt", certificate), (KEY_FILE, key)].into();
                    self.writer.write_owned(&secret, live, "kubernetes.io/tls", files, &[]);
                }
                Err(failure) => self.state.fail_service(kind, failure),
            }
        }
    }
}
