// SPDX-License-Identifier: Apache-2.0
//! Validates `spec.console`: its listener, how visitors log in, and what its pod may read.

use k8s_openapi::api::rbac::v1::PolicyRule;
use kube_core::ResourceExt;
use odradek_crds::cluster::Listener;
use odradek_crds::console::{Console, Oidc};
use odradek_crds::security::AuthenticationType;
use odradek_crds::user::{AclOperation, AclResourceType, AclRule, SecretKeyRef};
use odradek_crds::{Cluster, GROUP};

use super::fields::{self, allow, refusal};
use super::present::PresentService;
use super::{Access, HttpService, SecretFile, ServiceKind};
use crate::cluster::operator_settings::OperatorSettings;
use crate::failure::ValidationError;

const KIND: ServiceKind = ServiceKind::Console;

/// A console has one pod, since its sessions are in the memory of one process.
pub(super) fn validate(
    spec: &Console,
    present: &PresentService,
    cluster: &Cluster,
    operator: &OperatorSettings,
) -> Result<HttpService, ValidationError> {
    let (listeners, has_oidc) = (&cluster.spec.listeners, spec.oidc.is_some());
    // `oidc` needs an OAuth listener, so adding it overrides a recorded listener of another type.
    let lacks_tokens = |name: &str| {
        listeners.iter().any(|of| of.name == name && fields::authentication(of) != Some(AuthenticationType::OAuth))
    };
    let kept = present.listener.as_deref().filter(|name| !(has_oidc && lacks_tokens(name)));
    let listener = fields::listener(KIND, spec.listener.as_deref(), kept, has_oidc, listeners)?;
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let mut service = HttpService {
        account: fields::account(listener, acls()),
        has_tls: spec.tls == Some(true),
        arguments: vec![format!("--cluster={name}"), format!("--namespace={namespace}")],
        rules: rules(&name),
        ..fields::validate(KIND, &spec.workload, spec.public_url.as_ref(), listener, cluster, operator)?
    };
    add_provider(&mut service, spec.oidc.clone(), listener)?;
    if service.access == Access::Anonymous && spec.allow_anonymous != Some(true) {
        if spec.public_url.is_some() {
            let problem = format!(
                "publicUrl: listener {} has no authentication, so the console is reachable only through kubectl \
                 port-forward; use a listener with authentication, or set spec.console.allowAnonymous to admit \
                 everyone",
                listener.name
            );
            return Err(refusal(KIND, "AnonymousNotAllowed", &problem));
        }
        service.access = Access::Loopback;
    }
    service.arguments.extend((spec.allow_changes == Some(true)).then(|| "--allow-changes".to_owned()));
    service.arguments.extend((spec.show_records == Some(false)).then(|| "--no-records".to_owned()));
    service.arguments.extend(spec.masks.iter().map(|mask| format!("--mask={mask}")));
    service.arguments.extend(spec.base_path.iter().map(|path| format!("--base-path={path}")));
    service.usage = usage(&service, &KIND.name(&name), &namespace, spec.base_path.as_deref());
    Ok(service)
}

/// Adds the login through a provider, which a listener with tokens needs and no other one allows.
fn add_provider(service: &mut HttpService, oidc: Option<Oidc>, listener: &Listener) -> Result<(), ValidationError> {
    let name = &listener.name;
    match (oidc, listener.oauth()) {
        (_, None) if fields::authentication(listener) == Some(AuthenticationType::ServiceAccount) => {
            let problem =
                format!("listener: listener {name} is only for pods; use a listener with passwords or with oauth");
            Err(refusal(KIND, "NoLogin", &problem))
        }
        (None, None) => Ok(()),
        (Some(Oidc { issuer, client_id, client_secret_ref, scope }), Some(provider)) => {
            let issuer = issuer.unwrap_or_else(|| provider.issuer.clone());
            service.arguments.extend([format!("--oidc-issuer={issuer}"), format!("--oidc-client-id={client_id}")]);
            service.arguments.extend(scope.map(|scope| format!("--oidc-scope={scope}")));
            service.secret_files.extend(client_secret_ref.map(|source| SecretFile {
                field: "oidc.clientSecretRef",
                volume: "oidc",
                option: "--oidc-client-secret-file",
                source,
            }));
            service.secret_files.extend(provider.ca_secret.clone().map(|name| SecretFile {
                field: "listener (its oauth.caSecret)",
                volume: "oidc-ca",
                option: "--oidc-ca-file",
                source: SecretKeyRef { name, key: "ca.crt".to_owned() },
            }));
            Ok(())
        }
        (Some(_), None) => {
            let problem = format!(
                "oidc: listener {name} accepts no tokens; use a listener with authentication by oauth, or remove the field"
            );
            Err(refusal(KIND, "NoOAuthListener", &problem))
        }
        (None, Some(_)) => {
            let problem = format!(
                "oidc: required, since listener {name} accepts only tokens; set it, or use a listener with passwords"
            );
            Err(refusal(KIND, "OidcRequired", &problem))
        }
    }
}

/// The console's own account reads the lag of groups.
fn acls() -> Vec<AclRule> {
    [(AclResourceType::Cluster, None), (AclResourceType::Topic, Some("*")), (AclResourceType::Group, Some("*"))]
        .map(|(type_, name)| allow(type_, name, &[AclOperation::Describe]))
        .into()
}

/// The pod reads its Cluster, and the Topics, Users, Groups, Connects and Connectors of its namespace.
fn rules(cluster: &str) -> Vec<PolicyRule> {
    let rule = |verb: &str, resources: &[&str], resource_names| PolicyRule {
        api_groups: Some(vec![GROUP.into()]),
        resources: Some(resources.iter().map(|resource| (*resource).to_owned()).collect()),
        resource_names,
        verbs: vec![verb.into()],
        ..PolicyRule::default()
    };
    vec![
        rule("get", &["clusters"], Some(vec![cluster.to_owned()])),
        rule("list", &["topics", "users", "groups", "connects", "connectors"], None),
    ]
}

fn usage(service: &HttpService, name: &str, namespace: &str, base_path: Option<&str>) -> String {
    let listener = &service.listener;
    let visitors = match service.access {
        Access::Login => format!("visitors log in with their accounts for listener {listener}"),
        Access::Loopback => {
            format!("listener {listener} has no authentication, so the console is not reachable through its Service")
        }
        Access::Anonymous => format!("everyone who reaches Service {name} uses listener {listener} without a login"),
    };
    let path = base_path.map_or_default(|path| format!("{path}/"));
    let address = if let Some(url) = &service.public_url {
        format!("{}{path}", url.trim_end_matches('/'))
    } else {
        let (url, port) = (KIND.url("localhost", service.has_tls), KIND.port());
        format!("{url}{path} after kubectl port-forward -n {namespace} service/{name} {port}")
    };
    format!("{visitors}; open {address}")
}
