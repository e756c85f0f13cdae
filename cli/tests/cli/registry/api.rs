// SPDX-License-Identifier: Apache-2.0
//! The operations of the API, with the registry of `odradek dev`.
use std::net::TcpListener;

use odradek_harness::RegistryApi;
use serde_json::{Value, json};

use super::{run_script, start_dev};
use crate::assert_has;
use crate::process::{Dev, error_line, run};

const VERSIONS: &str = r#"
    POST /subjects/a/versions?normalize=False {"schema":"{\"type\": \"int\"}","unknown":1} -> {"id":1}
    POST /subjects/a/versions {"schema":$INT} -> {"id":1}
    POST /subjects/a/versions {"schema":$LONG} -> {"id":2}
    POST /subjects/a/versions {"schema":$BYTES} -> !409
    POST /subjects/a/versions {"schema":"{"} -> !42201
    POST /subjects/a/versions {"schema":$INT,"schemaType":"THRIFT"} -> !42201
    POST /subjects/b%2Fc/versions {"schema":$INT} -> {"id":1}
    POST /subjects/a {"schema":$LONG} -> {"subject":"a","version":2,"id":2,"schema":$LONG}
    POST /subjects/a {"schema":$BYTES} -> !40403
    POST /subjects/x {"schema":$INT} -> !40401
    GET //subjects/ -> ["a","b/c"]
    GET /subjects?subjectPrefix=b -> ["b/c"]
    GET /subjects?offset=1&limit=-1 -> ["b/c"]
    GET /subjects/a/versions -> [1,2]
    GET /subjects/a/versions/-1 -> {"subject":"a","version":2,"id":2,"schema":$LONG}
    GET /subjects/a/versions/1/schema -> "int"
    GET /subjects/a/versions/3 -> !40402
    GET /subjects/a/versions/first -> !42202
    GET /schemas/ids/1 -> {"schema":$INT}
    GET /schemas/ids/1?fetchMaxId=True&subject= -> {"schema":$INT,"maxId":2}
    GET /schemas/ids/2/schema -> "long"
    GET /schemas/ids/1/subjects -> ["a","b/c"]
    GET /schemas/ids/2/versions -> [{"subject":"a","version":2}]
    GET /schemas/ids/3 -> !40403
    GET /schemas?latestOnly=true&limit=1 -> [{"subject":"a","version":2,"id":2,"schema":$LONG}]
    POST /compatibility/subjects/a/versions/latest {"schema":$BYTES} -> {"is_compatible":false}
    POST /compatibility/subjects/a/versions?verbose=true {"schema":$LONG} -> {"is_compatible":true,"messages":[]}
    POST /compatibility/subjects/x/versions/latest {"schema":$BYTES} -> {"is_compatible":true}
    DELETE /subjects/a/versions/2?permanent=true -> !40407
    DELETE /subjects/a/versions/latest -> 2
    GET /subjects/a/versions?deletedOnly=true -> [2]
    GET /schemas/ids/2 -> {"schema":$LONG}
    DELETE /subjects/a/versions/2?permanent=true -> 2
    GET /schemas/ids/2 -> !40403
    DELETE /subjects/a?permanent=true -> !40405
    DELETE /subjects/a -> [1]
    DELETE /subjects/a -> !40404
    GET /subjects?deleted=true -> ["a","b/c"]
    GET /schemas/ids/1/subjects -> ["b/c"]
    DELETE /subjects/a?permanent=true -> [1]
    POST /subjects/r/versions {"schema":$RECORD,"metadata":{"properties":{"k":"v"}}} -> {"id":3}
    GET /subjects/r/metadata?key=k&value=v -> ok
    POST /subjects/s/versions {"schema":"[\"R\"]","references":[{"name":"R","subject":"r","version":1}]} -> {"id":4}
    GET /subjects/r/versions/1/referencedby -> [4]
    GET /schemas/ids/4/schema?format=resolved -> [{"type":"record","name":"R","doc":"0","fields":[]}]
    DELETE /subjects/r -> !42206
    DELETE /subjects/s -> [1]
    GET /subjects/r/versions/1/referencedby -> []
    GET /subjects/r/versions/1/referencedby?deleted=true -> [4]"#;

const SETTINGS: &str = r#"
    GET /config/c -> !40408
    GET /config/c?defaultToGlobal=true -> {"compatibilityLevel":"BACKWARD"}
    PUT /config/c {"compatibility":"FULL"} -> {"compatibility":"FULL"}
    PUT /config {"compatibility":"SIDEWAYS"} -> !42203
    DELETE /config/c -> {"compatibilityLevel":"FULL"}
    PUT /config/c {"alias":"b/c"} -> {"alias":"b/c"}
    GET /subjects/c/versions/1/schema -> "int"
    GET /mode/m -> !40409
    PUT /mode/m {"mode":"READONLY"} -> {"mode":"READONLY"}
    POST /subjects/m/versions {"schema":$INT} -> !42205
    PUT /mode/m {"mode":"IMPORT"} -> {"mode":"IMPORT"}
    POST /subjects/m/versions {"schema":$BYTES,"id":70,"version":7} -> {"id":70}
    DELETE /mode/m -> {"mode":"IMPORT"}
    PUT /mode {"mode":"IMPORT"} -> !42205
    GET /mode -> {"mode":"READWRITE"}
    POST /contexts/.east/subjects/a/versions {"schema":$BYTES} -> {"id":1}
    GET /contexts -> [".",".east"]
    GET /contexts/.east/subjects -> [":.east:a"]
    GET /contexts/.east/schemas/ids/1 -> {"schema":$BYTES}
    GET /contexts/.east/config -> {"compatibilityLevel":"BACKWARD"}
    GET /schemas/ids/1?subject=:.east:a -> {"schema":$BYTES}
    GET /subjects/a/versions/latest -> {"subject":":.east:a","version":1,"id":1,"schema":$BYTES}
    POST /subjects/a {"schema":$BYTES} -> {"subject":":.east:a","version":1,"id":1,"schema":$BYTES}
    PUT /config/b%2Fc {"alias":":.east:a"} -> ok
    GET /schemas/ids/1?subject=b/c -> {"schema":$BYTES}
    GET /schemas/ids/1/subjects?subject=b/c -> [":.east:a"]
    GET /schemas/ids/1 -> {"schema":$INT}"#;

#[test]
fn the_operations_answer_as_those_of_confluent() {
    let dev = start_dev();
    let api = RegistryApi::of_dev(&dev.ready);
    run_script(
        &api,
        r#"GET / -> {}
        GET /subjects -> []
        GET /schemas/types -> ["AVRO","JSON","PROTOBUF","XSD"]
        GET /associations/resources/-/t?resourceType=topic -> !404
        PATCH /subjects -> !405
        GET /subjects/%FF/versions -> !400"#,
    );
    assert_eq!(dev.json(&["topic", "list"]), json!([]), "reads create no topic");
    run_script(&api, VERSIONS);
    run_script(&api, SETTINGS);
    assert_has(&dev.ok(&["topic", "list"]), "_schemas");
    run_script(&api.with_header("Origin: https://evil.test"), "DELETE /subjects/s -> !403");
    let new = api.with_header("Confluent-Accept-Unknown-Properties: true");
    let registered = new.succeed("POST /subjects/g/versions", &json!({"schema": "\"float\""})).unwrap();
    let found = api.get(&format!("/schemas/guids/{}", registered["guid"].as_str().unwrap())).unwrap();
    assert_eq!((&registered["version"], found), (&json!(1), json!({"schema": "\"float\""})));
    let ids = api.get(&format!("/schemas/guids/{}/ids", registered["guid"].as_str().unwrap())).unwrap();
    assert_eq!(ids, json!([{"context": ".", "id": registered["id"]}]));
    assert!(api.get("/v1/metadata/id").unwrap()["scope"]["clusters"]["kafka-cluster"].is_string());
    assert_eq!(api.get("/openapi.json").unwrap()["paths"]["/mode"]["put"]["parameters"][0]["name"], "force");
}

#[test]
fn other_spellings_and_large_schemas_are_found() {
    let dev = start_dev();
    let api = RegistryApi::of_dev(&dev.ready);
    let id = api.register("p", "PROTOBUF", "syntax = 'proto3'; message M { string a = 1; }").unwrap();
    let descriptor = api.get(&format!("/schemas/ids/{id}?format=serialized")).unwrap();
    assert!(!descriptor["schema"].as_str().unwrap().contains(' '), "{descriptor}");
    assert_eq!(api.succeed("POST /subjects/p", &descriptor).unwrap()["id"], id);
    api.register(
        ":.x:e",
        "PROTOBUF",
        "syntax = 'proto2'; message M { extensions 9; } extend M { optional int32 e = 9; }",
    )
    .unwrap();
    let plain = api.get("/subjects/:.x:e/versions/1?format=ignore_extensions").unwrap();
    assert!(!plain["schema"].as_str().unwrap().contains("extend"), "{plain}");

    let record = |count: usize| {
        let fields: Value = (0..count).map(|index| json!({"name": format!("f{index}"), "type": "int"})).collect();
        json!({"type": "record", "name": "Wide", "fields": fields}).to_string()
    };
    // The small version exhausts the first budgets, since it is compared with the large one.
    assert_eq!([20_000, 1, 20_000].map(|count| api.register("wide", "AVRO", &record(count)).unwrap()), [2, 3, 2]);
    assert_has(&api.register("wide", "AVRO", &record(40_000)).unwrap_err().to_string(), "42209");
}

#[test]
fn dev_keeps_schemas_with_its_data_and_names_its_registry() {
    let folder = tempfile::tempdir().unwrap();
    for script in [
        r#"POST /subjects/a/versions {"schema":$INT} -> {"id":1}"#,
        r#"GET /schemas/ids/1 -> {"schema":$INT}
        POST /subjects/a/versions {"schema":$LONG} -> {"id":2}"#,
    ] {
        let dev = Dev::start(&["--data-dir", folder.path().join("data").to_str().unwrap()]);
        run_script(&RegistryApi::of_dev(&dev.ready), script);
        assert_eq!(dev.stop(), Some(0));
    }
    assert_eq!(Dev::start(&["--no-registry"]).ready.get("schemaRegistry"), Some(&Value::Null));
    let output = run(&["dev", "--listen=127.0.0.1:0", "--exec", "--", "sh", "-c", "echo at $SCHEMA_REGISTRY_URL"]);
    assert_has(&String::from_utf8(output.stdout).unwrap(), "at http://127.0.0.1:");
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    assert_has(&error_line(&run(&["dev", "--listen=127.0.0.1:0", "--registry-port", &port])), "--registry-port");
    assert_has(&error_line(&run(&["registry", "--listen=0.0.0.0:0"])), "--allow-anonymous");
}
