// SPDX-License-Identifier: Apache-2.0
//! Each field and parameter of Confluent's version 8 is obeyed or rejected.
use odradek_harness::RegistryApi;
use serde_json::Value;

use super::{run_script, start_dev};

const SETTINGS: &str = r#"
    PUT /config/a {"alias":"b","compatibility":"FULL","compatibilityGroup":"major"} -> ok
    PUT /config/a {"alias":null} -> {"compatibility":"FULL","compatibilityGroup":"major"}
    PUT /config/a {"compatibility":null,"compatibilityGroup":null} -> {}
    GET /config/a -> {"compatibilityLevel":"BACKWARD"}
    PUT /mode {"mode":"READONLY"} -> ok
    PUT /mode {"mode":null} -> {"mode":null}
    GET /mode -> {"mode":"READWRITE"}
    PUT /mode/a {"mode":"READONLY"} -> ok
    PUT /mode/:.east:a {"mode":"READONLY"} -> ok
    DELETE /mode?recursive=true -> {"mode":"READWRITE"}
    GET /mode/a -> !40409
    DELETE /mode/:.east: -> !40401
    GET /mode/:.east:a -> {"mode":"READONLY"}
    DELETE /mode/:.east:?recursive=true -> {"mode":null}
    GET /mode/:.east:a -> !40409
    PUT /mode {"mode":"FORWARD"} -> !42204
    PUT /mode/:.__GLOBAL {"mode":"FORWARD"} -> {"mode":"FORWARD"}
    POST /subjects/:.east:a/versions {"schema":$INT} -> !42205
    POST /subjects/:.east:a/versions {"schema":$INT,"id":5} -> {"id":5}
    DELETE /mode/:.__GLOBAL: -> {"mode":"FORWARD"}
    GET /contexts?contextPrefix=.e -> [".east"]
    GET /contexts/.east -> {}
    DELETE /contexts/.east -> !42211
    DELETE /contexts/.east/subjects/a -> [1]
    DELETE /contexts/.east/subjects/a?permanent=true -> [1]"#;

#[test]
fn a_request_is_obeyed_or_rejected() {
    let dev = start_dev();
    let api = RegistryApi::of_dev(&dev.ready);
    run_script(&api, SETTINGS);
    assert_eq!(api.call("DELETE /contexts/.east", &Value::Null).unwrap().0, 204);
}
