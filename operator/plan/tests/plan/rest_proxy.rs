// SPDX-License-Identifier: Apache-2.0
//! `spec.restProxy`: what differs from the registry, whose tests cover the shared builder.

use odradek_plan::cluster::client_access;
use odradek_plan::cluster::http_service::ServiceKind::{Console, RestProxy, SchemaRegistry};
use odradek_plan::user::client_files::{self, Login, Proof};
use odradek_security::sasl::ScramMechanism::{Sha256, Sha512};
use serde_json::json;

use crate::build_expected::{assert_expected, documents};
use crate::http_services::{Built, CLEAR, MACHINES, OPEN, OUTSIDE, SCRAM, TOKENS, running, step, with_peers};
use crate::planned::created;

#[test]
fn the_objects_of_a_proxy_are_the_expected_ones() {
    let fields = "authorization: {type: simple}, console: {},
        restProxy: {dialect: strimzi, corsOrigins: ['https://shop.example'], trustedProxies: [10.1.0.0/24]}";
    let Built { objects, deployment } = Built::of(RestProxy, &running(&[OPEN, &with_peers(SCRAM)], fields));
    assert_eq!((objects.role, objects.config_map), (None, None));
    let all = json!([
        objects.service,
        objects.peers_service,
        objects.network_policy,
        objects.disruption_budget,
        objects.user,
        deployment
    ]);
    let all = documents(all.as_array().unwrap()).replace(concat!(":", env!("CARGO_PKG_VERSION")), ":VERSION");
    assert_expected("rest-proxy", &all);
}

#[test]
fn the_security_context_of_a_service_overrides_single_fields() {
    for (kind, field) in [(Console, "console"), (SchemaRegistry, "schemaRegistry"), (RestProxy, "restProxy")] {
        let fields = format!("{field}: {{pod: {{securityContext: {{runAsUser: 1000}}}}}}");
        let context = Built::of(kind, &running(&[SCRAM], &fields)).pod().security_context.clone().unwrap();
        assert_eq!((context.run_as_user, context.run_as_non_root), (Some(1000), Some(true)), "{field}");
    }
}

#[test]
fn a_proxy_for_tokens_reaches_a_new_registry_after_a_restart() {
    let listeners = [SCRAM, &with_peers(TOKENS)];
    let before = Built::of(RestProxy, &running(&listeners, "restProxy: {listener: tokens}"));
    let cluster = running(&listeners, "restProxy: {listener: tokens}, schemaRegistry: {listener: tokens}");
    let after = Built::of(RestProxy, &cluster);
    assert!(json!(after.objects.config_map).to_string().contains("SASL_OAUTHBEARER_INHERIT"));
    assert_ne!(before.deployment.spec, after.deployment.spec);
    let policy = json!(Built::of(SchemaRegistry, &cluster).objects.network_policy).to_string();
    assert!(policy.contains("odradek.dev/rest-proxy"), "{policy}");
}

#[test]
fn a_refused_proxy_names_its_field() {
    for (listener, reason) in [(MACHINES, "NoLogin"), (TOKENS, "NoAccount")] {
        let cluster = running(&[listener], "restProxy: {}");
        let found = step(RestProxy, &cluster, &created(&cluster));
        assert!(found.starts_with(&format!("False/{reason}: spec.restProxy.listener")), "{found}");
    }
}

#[test]
fn a_user_gets_the_options_of_curl_for_a_proxy_that_accepts_it() {
    let (own, public) = ("https://c-rest-proxy.shop.svc:8082", "{publicUrl: 'https://p.example/'}");
    for (field, listener, mechanism, expected) in [
        (public, 0, Sha512, Some((own, "user=\"shop:#secret\"\ncacert=rest-proxy-ca.crt\n"))),
        (public, 1, Sha512, Some(("https://p.example", "user=\"shop:#secret\"\n"))),
        ("{listener: open}", 0, Sha512, Some(("http://c-rest-proxy.shop.svc:8082", ""))),
        ("{}", 0, Sha256, None),
    ] {
        let cluster = running(&[CLEAR, OUTSIDE, OPEN], &format!("restProxy: {field}"));
        let login = Login { username: "shop", proof: Proof::Password("#secret", mechanism) };
        let files = client_files::files(&login, Some(&client_access::listeners(&cluster)[listener]));
        let url = files.get("rest-proxy-url").map(String::as_str);
        let options = files.get("curl.conf").map(|file| file.split_once('\n').unwrap().1);
        assert_eq!((url, options), expected.unzip());
        assert_eq!(files.contains_key("rest-proxy-ca.crt"), url == Some(own));
    }
}

#[test]
fn an_edit_of_the_listeners_moves_no_service() {
    let fields = "restProxy: {}, schemaRegistry: {}, console: {allowAnonymous: true}";
    let (before, stricter) = (running(&[OPEN, CLEAR], fields), MACHINES.replace("machines", "clear"));
    for kind in [RestProxy, SchemaRegistry, Console] {
        let mut observed = created(&before);
        observed.services.insert(kind.name("c"), Built::of(kind, &before).objects.service);
        for (listeners, expected) in [
            ([SCRAM, CLEAR], "Write clear"),
            ([OPEN, stricter.as_str()], "False/NoLogin"),
            ([OPEN, SCRAM], "False/UnknownListener"),
        ] {
            let found = step(kind, &running(&listeners, fields), &observed);
            assert!(found.starts_with(expected), "{kind:?}: {found}");
        }
    }
}

#[test]
fn a_proxy_is_opened_to_everyone_only_on_request() {
    let before = running(&[CLEAR], "restProxy: {}");
    let mut observed = created(&before);
    observed.services.insert(RestProxy.name("c"), Built::of(RestProxy, &before).objects.service);
    for (field, expected) in [
        ("{}", "False/AnonymousNotAllowed: spec.restProxy.listener"),
        ("{listener: open, publicUrl: 'https://p.example'}", "False/AnonymousNotAllowed: spec.restProxy.publicUrl"),
        ("{listener: open}", "Write open"),
        ("{allowAnonymous: true, publicUrl: 'https://p.example'}", "Write clear"),
    ] {
        let after = running(&[OPEN, "{name: clear, port: 9093, type: internal}"], &format!("restProxy: {field}"));
        let found = step(RestProxy, &after, &observed);
        assert!(found.starts_with(expected), "{field}: {found}");
    }
}
