// SPDX-License-Identifier: Apache-2.0
//! The table "Permissions" of `docs/reference/schema-registry.md`, with passwords and with tokens.
use std::path::{Path, PathBuf};

use odradek_harness::tokens::{SigningKey, TokenProvider};
use odradek_harness::{BrokerBuilder, Process, RegistryApi, RegistryProcess, ports, wait_until};
use serde_json::json;

use super::{is_set, run_script};
use crate::security::{Secured, run_with_config, succeed};

const PASSWORD: &str = "a-long-password";

/// No topic exists. The registry has only the ACLs that its page names.
const ACLS: [(&str, &str); 7] = [
    ("registry", "read,write,create,describe-configs --topic _schemas"),
    ("registry", "read --group schema-registry"),
    ("registry", "write --transactional-id schema-registry"),
    ("alice", "write --topic own --prefixed"),
    ("alice", "write --topic own-denied --deny"),
    ("alice", "read --topic shared"),
    ("alice", "describe,alter,delete --topic secret"),
];

const PREPARATION: &str = r#"
    POST /subjects/shared-value/versions {"schema":$INT} -> {"id":1}
    POST /subjects/secret-key/versions {"schema":$INT} -> {"id":1}
    POST /subjects/secret-value/versions {"schema":$RECORD} -> {"id":2}
    POST /subjects/:.hidden:secret/versions {"schema":$BYTES} -> {"id":1}
    PUT /config/own-alias {"alias":"secret-value"} -> ok
    PUT /mode/own-import {"mode":"IMPORT"} -> ok"#;

/// Leaves the subjects as they were.
const RESTRICTED: &str = r#"
    GET /subjects -> ["shared-value"]
    GET /contexts -> ["."]
    GET /schemas -> [{"subject":"shared-value","version":1,"id":1,"schema":$INT}]
    GET /schemas/ids/1 -> {"schema":$INT}
    GET /schemas/ids/1/subjects -> ["shared-value"]
    GET /schemas/ids/1/versions -> [{"subject":"shared-value","version":1}]
    GET /schemas/ids/2 -> !40301
    GET /schemas/ids/2/schema?subject=shared-value -> !40301
    GET /contexts/.hidden/schemas/ids/1 -> !40301
    GET /subjects/shared-value/versions/1 -> ok
    POST /subjects/shared-value {"schema":$INT} -> ok
    POST /compatibility/subjects/shared-value/versions {"schema":$LONG} -> ok
    GET /config/shared-value?defaultToGlobal=true -> ok
    POST /subjects/shared-value/versions {"schema":$LONG} -> !40301
    DELETE /subjects/shared-value -> !40301
    DELETE /subjects/shared-value/versions/1 -> !40301
    PUT /config/shared-value {"compatibility":"NONE"} -> !40301
    DELETE /config/shared-value -> !40301
    PUT /mode/shared-value {"mode":"READONLY"} -> !40301
    DELETE /mode/shared-value -> !40301
    GET /subjects/missing/versions -> !40301
    POST /subjects/own-value/versions {"schema":$INT} -> {"id":1}
    GET /subjects/own-value/versions -> [1]
    PUT /config/own-value {"compatibility":"NONE"} -> ok
    PUT /mode/own-value {"mode":"READONLY"} -> ok
    DELETE /mode/own-value -> ok
    DELETE /subjects/own-value -> [1]
    DELETE /subjects/own-value?permanent=true -> [1]
    POST /subjects/own-denied-value/versions {"schema":$INT} -> !40301
    POST /subjects/own/versions {"schema":"[\"R\"]","references":[{"name":"R","subject":"secret-value","version":1}]} -> !40301
    GET /subjects/own-alias/versions/1 -> !40301
    PUT /config/own {"alias":"shared-value"} -> !40301
    PUT /mode/own {"mode":"IMPORT"} -> !40301
    POST /subjects/own-import/versions {"schema":$BYTES,"id":9} -> !40301
    PUT /config/:.own: {"compatibility":"NONE"} -> !40301"#;

/// A broker, and the files of a super user and of the registry.
fn start_broker(provider: &TokenProvider) -> (Process, [PathBuf; 2]) {
    let [open, secured] = ports::free().unwrap().map(|port| format!("127.0.0.1:{port}"));
    let tokens = json!({"keys": format!("{}/keys", provider.issuer), "issuer": provider.issuer, "audience": ["kafka"]});
    let sasl = json!({"mechanisms": ["SCRAM-SHA-512", "OAUTHBEARER"], "oauthBearer": tokens});
    let broker = BrokerBuilder::new(provider.folder().join("broker"));
    let config = json!({
        "clusterId": "schemas",
        "brokerId": 0,
        "listeners": [{"name": "open", "bind": open}, {"name": "secured", "bind": secured, "sasl": sasl}],
        "config": {
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS;User:admin",
            "group.initial.rebalance.delay.ms": "0",
            "offsets.topic.num.partitions": "1",
            "transaction.state.log.num.partitions": "1",
        },
    });
    broker.configure(config).unwrap();
    let login = format!(
        "{secured}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config=\
         org.apache.kafka.common.security.scram.ScramLoginModule required username='registry' password='{PASSWORD}';"
    );
    let files = [("root", open), ("registry", login)].map(|(name, settings)| {
        let path = provider.folder().join(name);
        std::fs::write(&path, format!("bootstrap.servers={settings}\n")).unwrap();
        path
    });
    let process = broker.start().unwrap();
    wait_until("the broker", || run_with_config(&files[0], &["topic", "list"], "").status.success());
    (process, files)
}

fn create_acl(root: &Path, (user, acl): (&str, &str)) {
    let command = format!("acl create --principal User:{user} --operation {acl}");
    succeed(root, &command.split(' ').collect::<Vec<_>>(), "");
}

/// A script in which each documented operation on a foreign subject, its schema, or the whole registry is denied.
fn foreign_operations(admin: &RegistryApi) -> String {
    let secret = admin.with_header("Confluent-Accept-Unknown-Properties: true").get("/schemas/ids/2").unwrap();
    let values = [
        ("{subject}", "secret-value"),
        ("{version}", "1"),
        ("{context}", ".hidden"),
        ("{id}", "2"),
        ("{guid}", secret["guid"].as_str().unwrap()),
    ];
    let mut lines = Vec::new();
    for (path, methods) in admin.get("/openapi.json").unwrap()["paths"].as_object().unwrap() {
        if path.contains('{') || path == "/config" || path == "/mode" {
            let path = values.iter().fold(path.clone(), |path, (name, value)| path.replace(name, value));
            lines.extend(
                methods.as_object().unwrap().keys().map(|method| format!("{} {path} -> !40301", method.to_uppercase())),
            );
        }
    }
    assert!(lines.len() >= 28, "{lines:#?}");
    lines.join("\n")
}

/// Neither references nor contexts reach beyond the caller's topics.
fn check_indirect_access(admin: &RegistryApi, alice: &RegistryApi) {
    let references = json!([{"name": "R", "subject": "secret-value", "version": 1}]);
    admin
        .succeed("POST /subjects/shared-key/versions", &json!({"schema": r#"["R"]"#, "references": references}))
        .unwrap();
    let has_own_context = |number: &i32| alice.register(&format!(":.own{number}:own"), "AVRO", r#""int""#).is_ok();
    assert_eq!((0..100).take_while(has_own_context).count(), 49, "half of what the two other contexts leave");
    for context in 0..50 {
        admin.register(&format!(":.{context}:secret"), "AVRO", r#""int""#).unwrap();
    }
    let script = r#"
        GET /subjects/shared-key/versions/1 -> ok
        GET /subjects/shared-key/versions/1?format=resolved -> !40301
        GET /schemas/ids/3/schema?format=resolved -> !40301
        POST /subjects/own/versions {"schema":"[\"R\"]","references":[{"name":"U","subject":"shared-key","version":1}]} -> !40301
        POST /subjects/:.0:own/versions {"schema":$INT} -> ok
        POST /subjects/:.new:own/versions {"schema":$INT} -> !40301"#;
    run_script(alice, script);
    run_script(admin, "GET /schemas/ids/3/schema?format=resolved -> ok");
}

/// Only a caller who may delete a version learns of the referrers that it may not read.
fn check_hidden_referrers(admin: &RegistryApi, alice: &RegistryApi) {
    alice.register("own-base", "AVRO", r#""int""#).unwrap();
    let references = ["own-base", "shared-value"].map(|name| json!({"name": name, "subject": name, "version": 1}));
    let body = json!({"schema": r#""string""#, "references": references});
    admin.succeed("POST /subjects/secret-notes/versions", &body).unwrap();
    let script = "
        GET /subjects/own-base/versions/1/referencedby -> [4]
        GET /subjects/shared-value/versions/1/referencedby -> []";
    run_script(alice, script);
    let error = alice.succeed("DELETE /subjects/own-base", &json!(null)).unwrap_err().to_string();
    assert!(error.contains("version 1 of secret-notes"), "{error}");
}

/// A comparison does not show what a stored version refers to, unless the caller may read that.
fn check_hidden_reasons(admin: &RegistryApi, alice: &RegistryApi) {
    let with_symbol = |symbol: &str| json!({"type": "enum", "name": "E", "symbols": [symbol]}).to_string();
    admin.register("secret-symbols", "AVRO", &with_symbol("CONFIDENTIAL")).unwrap();
    let references = json!([{"name": "E", "subject": "secret-symbols", "version": 1}]);
    let body = json!({"schema": r#"["E"]"#, "references": references});
    admin.succeed("POST /subjects/own-user/versions", &body).unwrap();
    let probe = json!({"schema": with_symbol("OTHER")});
    for request in ["POST /compatibility/subjects/own-user/versions?verbose=true", "POST /subjects/own-user/versions"] {
        let responses = [admin, alice].map(|api| api.call(request, &probe).unwrap());
        assert_eq!(responses[0].0, responses[1].0);
        assert_eq!(responses.map(|(_, body)| body.to_string().contains("CONFIDENTIAL")), [true, false], "{request}");
    }
    run_script(alice, r#"POST /subjects/own-user/versions {"metadata":{}} -> !40301"#);
}

#[test]
fn a_restricted_user_has_the_permissions_of_its_topics_with_a_password_and_with_a_token() {
    let provider = TokenProvider::start(SigningKey::ed25519("only").unwrap()).unwrap();
    let (_broker, [root, own]) = start_broker(&provider);
    for user in ["admin", "alice", "registry"] {
        succeed(&root, &["user", "create", user], PASSWORD);
    }
    for acl in ACLS {
        create_acl(&root, acl);
    }
    let (root_file, own) = (root.to_str().unwrap(), own.to_str().unwrap());
    let leader = RegistryProcess::start(&["--command-config", own, "--login"]).unwrap();
    let admin = leader.api.with_password("admin", PASSWORD);
    run_script(&admin, PREPARATION);
    let follower = RegistryProcess::start(&["--command-config", root_file, "--login-config", own]).unwrap();
    let api = &follower.api;
    let with_token =
        |audience| api.with_header(&format!("Authorization: Bearer {}", provider.token(audience).unwrap()));
    let logins = [api.with_password("alice", PASSWORD), with_token("kafka")];
    for alice in &logins {
        run_script(alice, RESTRICTED);
        run_script(alice, &foreign_operations(&admin));
    }
    assert!(is_set(&follower, "forwarded_requests_total"));

    check_indirect_access(&admin, &logins[0]);
    check_hidden_referrers(&admin, &logins[0]);
    check_hidden_reasons(&admin, &logins[0]);

    create_acl(&root, ("alice", "describe --cluster"));
    for alice in &logins {
        wait_until("Describe on the cluster", || alice.get("/config").is_ok());
        run_script(alice, "GET /mode -> ok\nDELETE /config -> !40301");
    }
    create_acl(&root, ("alice", "alter --cluster"));
    for alice in &logins {
        wait_until("Alter on the cluster", || alice.succeed("PUT /config", &json!({"compatibility": "FULL"})).is_ok());
        run_script(alice, r#"POST /subjects/own-import/versions {"schema":$BYTES,"id":9} -> {"id":9}"#);
    }
    let forged = leader.api.with_header("X-Forward: true");
    for stranger in [api.clone(), forged, api.with_password("alice", "wrong"), with_token("other")] {
        run_script(&stranger, "DELETE /subjects/shared-value -> !401");
    }
    run_script(api, "GET /v1/metadata/id -> ok\nGET /schemas/ids/1 -> !401");
}

#[test]
#[ignore = "long: make check-registry"]
fn an_old_password_stops_working_even_if_its_requests_reach_no_broker() {
    let provider = TokenProvider::start(SigningKey::ed25519("only").unwrap()).unwrap();
    let (_broker, [root, own]) = start_broker(&provider);
    succeed(&root, &["user", "create", "alice"], PASSWORD);
    let arguments = ["--command-config", root.to_str().unwrap(), "--login-config", own.to_str().unwrap()];
    let registry = RegistryProcess::start(&arguments).unwrap();
    let alice = registry.api.with_password("alice", PASSWORD);
    run_script(&alice, "GET /schemas/types -> ok");
    succeed(&root, &["user", "password", "alice"], "another-long-password");
    wait_until("the end of the session", || alice.get("/schemas/types").is_err());
    run_script(&alice, "GET /schemas/types -> !401");
}

#[test]
fn the_users_of_files_log_in_at_the_registry_of_dev() {
    let cluster = Secured::start();
    let api = RegistryApi::of_dev(&cluster.dev.ready);
    run_script(&api, "GET /subjects -> !401");
    let alice = api.with_password("alice", &cluster.read("alice", "password"));
    run_script(&alice, r#"POST /subjects/a-value/versions {"schema":$INT} -> {"id":1}"#);
}
