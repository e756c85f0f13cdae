// SPDX-License-Identifier: Apache-2.0
//! Each field and parameter of Confluent's version 8 is obeyed or rejected.
use odradek_harness::RegistryApi;
use serde_json::{Value, json};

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
    GET /contexts/.east=2/subjects -> []
    DELETE /contexts/.east -> !42211
    DELETE /contexts/.east/subjects/a -> [1]
    DELETE /contexts/.east/subjects/a?permanent=true -> [1]"#;

const PARAMETERS: &str = r#"
    POST / -> {}
    GET /v1/metadata/deployment -> {"attributes":[]}
    POST /subjects/a/versions {"schema":$INT} -> {"id":1}
    POST /subjects/a/versions?force=true {"schema":$BYTES} -> {"id":2}
    DELETE /subjects/a/versions/2?permanent=yes -> !400
    DELETE /subjects/a/versions/2 -> 2
    GET /subjects/a/versions?deletedAsNegative=true -> [1,-2]
    GET /subjects/a/metadata?key=k -> !400
    GET /subjects?limit=few -> !400
    GET /schemas?lifecycle=STRONG -> !422
    GET /schemas/ids/1?format=logical -> !422
    GET /schemas/guids/00000000-0000-0000-0000-000000000000/ids -> []
    PUT /config/b {"alias":"a"} -> ok
    GET /schemas?subjectPrefix=b -> []
    GET /schemas?subjectPrefix=b&aliases=true -> [{"subject":"a","version":1,"id":1,"schema":$INT,"aliases":["b"]}]
    POST /compatibility/subjects/a/versions {"schema":""} -> !42201
    POST /compatibility/subjects/a/versions?verbose=true {"schema":""} -> {"is_compatible":false,"messages":["Empty schema"]}
    POST /subjects/:.c:r/versions {"schema":$RECORD} -> {"id":1}
    POST /subjects/:.c:s/versions {"schema":"[\"R\"]","references":[{"name":"R","subject":"r","version":1}]} -> {"id":2}
    GET /schemas/ids/2?subject=s&referenceFormat=qualified -> {"schema":"[\"R\"]","references":[{"name":"R","subject":":.c:r","version":1}]}
    GET /subjects -> [":.c:r",":.c:s","a"]
    GET /schemas?offset=1 -> []
    PUT /mode/:.i: {"mode":"IMPORT"} -> ok
    POST /subjects/:.i:i/versions?normalize=true {"schema":"{\"type\":\"int\"}","id":1} -> {"id":1}
    GET /subjects/:.i:i/versions/1/schema -> {"type":"int"}
    POST /subjects/rules/versions {"schema":$INT,"ruleSet":{"domainRules":[{"name":"r","type":"CEL"}]}} -> {"id":3}
    GET /schemas?ruleType=ENCRYPT -> []"#;

const VALIDATION: &str = r#"
    PUT /config {"aliasForDeks":"keys"} -> !422
    PUT /config {"validateRules":true} -> !422
    PUT /config {"compatibilityPolicy":"LOGICAL"} -> !422
    POST /subjects/v/versions?force=true {"schema":$BAD_DEFAULT} -> !42201
    POST /compatibility/subjects/v/versions {"schema":$BAD_DEFAULT} -> !42201
    POST /subjects/:.i:v/versions {"schema":$BAD_DEFAULT,"id":2} -> ok
    PUT /config/v {"validateNewSchemas":false} -> ok
    POST /subjects/v/versions {"schema":$BAD_DEFAULT} -> {"id":4}
    PUT /config/v {"validateNewSchemas":null,"validateFields":true,"compatibility":"NONE"} -> ok
    POST /subjects/v/versions {"schema":$BAD_DEFAULT} -> {"id":4}
    POST /subjects/v/versions {"schema":$RECORD,"metadata":{"properties":{"confluent:reserved":"old, card"}}} -> ok
    POST /subjects/v/versions {"schema":$CARD} -> !409
    POST /subjects/v/versions {"schema":$RECORD,"metadata":{"properties":{"confluent:reserved":"old"}}} -> !409
    POST /subjects/v/versions {"schema":$RESERVED,"schemaType":"PROTOBUF"} -> !42201
    POST /subjects/lax/versions {"schema":$RESERVED,"schemaType":"PROTOBUF"} -> ok"#;

const TAGS: &str = r#"
    POST /subjects/t/versions/1/tags {"tagsToAdd":$PII} -> !40401
    POST /subjects/t/versions {"schema":$CARD} -> {"id":1}
    POST /subjects/t/versions {"schema":$RECORD,"schemaTagsToAdd":$PII} -> !42201
    POST /subjects/t/versions {"schema":$CARD,"schemaTagsToAdd":["PII"]} -> !400
    POST /subjects/t/versions {"schema":$CARD,"schemaTagsToAdd":$PII} -> {"id":2}
    POST /subjects/t/versions {"schema":$CARD,"schemaTagsToAdd":$PII} -> {"id":2}
    POST /subjects/t/versions {"schema":$CARD,"propagateSchemaTags":true} -> {"id":2}
    GET /schemas/ids/2?findTags=* -> {"schema":$TAGGED,"schemaTags":$PII,"metadata":{"properties":{"confluent:version":"2"}}}
    POST /subjects/t/versions/2/tags {"tagsToRemove":$PII,"newVersion":2} -> !42201
    POST /subjects/t/versions/2/tags {"tagsToRemove":$PII} -> {"id":3}
    GET /schemas/ids/3?findTags=PII -> {"schema":$CARD,"schemaTags":[],"metadata":{"properties":{"confluent:version":"3"}}}
    POST /subjects/t/versions/latest/tags {"rulesToMerge":{"domainRules":[{"name":"r","type":"CEL"}]}} -> {"id":4}
    POST /subjects/t/versions/latest/tags {"rulesToRemove":["r"],"ruleSet":{}} -> !42210
    POST /subjects/t/versions/latest/tags {"rulesToRemove":["r"]} -> {"id":5}
    GET /schemas/ids/5 -> {"schema":$CARD,"ruleSet":{},"metadata":{"properties":{"confluent:version":"5"}}}"#;

/// Replaces the names of the schemas that only these scripts use.
fn with_schemas(script: &str) -> String {
    let record =
        |more: &str| format!(r#"{{"type":"record","name":"R","fields":[{{"name":"card","type":"string"{more}}}]}}"#);
    let schemas = [
        ("$CARD", record("")),
        ("$TAGGED", record(r#","confluent:tags":["PII"]"#)),
        ("$BAD_DEFAULT", record(r#","default":null"#)),
        ("$RESERVED", "syntax = 'proto3'; message M { reserved 1; string a = 1; }".to_owned()),
    ];
    schemas.iter().fold(script.to_owned(), |script, (name, text)| script.replace(name, &json!(text).to_string()))
}

#[test]
fn a_request_is_obeyed_or_rejected() {
    let dev = start_dev();
    let api = RegistryApi::of_dev(&dev.ready);
    run_script(&api, SETTINGS);
    assert_eq!(api.call("DELETE /contexts/.east", &Value::Null).unwrap().0, 204);
    run_script(&api, PARAMETERS);
    assert_eq!(api.get("/schemas?ruleType=CEL").unwrap()[0]["subject"], "rules");
    run_script(&api, &with_schemas(VALIDATION));
}

#[test]
fn tags_and_single_rules_are_added_and_removed() {
    let dev = start_dev();
    let tags = r#"[{"schemaEntity":{"entityPath":"R.card","entityType":"sr_field"},"tags":["PII"]}]"#;
    run_script(&RegistryApi::of_dev(&dev.ready), &with_schemas(TAGS).replace("$PII", tags));
}
