// SPDX-License-Identifier: Apache-2.0
//! The operations of Confluent's API. The router and the OpenAPI document are both made from this table.

mod about;
mod contexts;
mod schemas;
mod settings;
mod shapes;
mod subjects;
mod write;

use std::future::ready;
use std::sync::Arc;

use axum::Router;
use futures::future::BoxFuture;
use odradek_service::{Api, Operation, RouteTable};
use schemars::SchemaGenerator;

use crate::call::{Call, Outcome};
use crate::error::MEDIA_TYPE;
use crate::instance::Instance;
pub(crate) use schemas::MAX_LIST_BYTES;
use shapes::{
    Config, ContextId, ContextPrefix, Deleted, Details, Edit, Error, Force, Incompatible, Inherit, MaxId, Mode,
    Negative, NewConfig, NewSchema, Normalize, Object, Page, Permanent, Prefix, Properties, Recursive, Registered,
    Schema, Selection, SubjectHint, SubjectVersion, Text, TextFormat, Verbose, Verdict, Version,
};

type Table = RouteTable<Arc<Instance>>;

pub(crate) fn router() -> Router<Arc<Instance>> {
    let mut table = Table::new(Api {
        title: "Odradek schema registry",
        prefix: "",
        media_type: MEDIA_TYPE,
        error_media_type: MEDIA_TYPE,
        error: SchemaGenerator::subschema_for::<Error>,
    });
    add_subject_operations(&mut table);
    add_version_operations(&mut table);
    add_schema_operations(&mut table);
    add_setting_operations(&mut table);
    add_about_operations(&mut table);
    table.finish()
}

/// All handlers have one type, so that axum's generic code is compiled once.
fn add(table: &mut Table, operation: Operation, handler: fn(&Call) -> BoxFuture<'_, Outcome>) {
    table.operation(operation, move |call: Call| async move { call.complete(handler(&call)).await });
}

fn add_subject_operations(table: &mut Table) {
    let operation = Operation::get("/subjects", "listSubjects", "Lists the subjects.")
        .query::<Prefix>()
        .query::<Deleted>()
        .query::<Page>()
        .returns::<Vec<String>>();
    add(table, operation, |call| Box::pin(subjects::list(call)));
    let operation = Operation::post("/subjects/{subject}", "lookUpSchema", "Finds the version with this schema.")
        .query::<Normalize>()
        .query::<Deleted>()
        .query::<TextFormat>()
        .body::<NewSchema>()
        .returns::<Version>();
    add(table, operation, |call| Box::pin(subjects::look_up(call)));
    let operation = Operation::delete("/subjects/{subject}", "deleteSubject", "Deletes all versions.")
        .query::<Permanent>()
        .returns::<Vec<i32>>();
    add(table, operation, |call| Box::pin(subjects::delete(call)));
    let operation = Operation::get(
        "/subjects/{subject}/metadata",
        "findByMetadata",
        "Returns the latest version with these properties.",
    )
    .query::<Properties>()
    .query::<Deleted>()
    .query::<TextFormat>()
    .returns::<Version>();
    add(table, operation, |call| Box::pin(subjects::find_by_metadata(call)));
    let operation = Operation::get("/subjects/{subject}/versions", "listVersions", "Lists the versions.")
        .query::<Negative>()
        .query::<Deleted>()
        .query::<Page>()
        .returns::<Vec<i32>>();
    add(table, operation, |call| Box::pin(subjects::versions(call)));
    let operation = Operation::post(
        "/subjects/{subject}/versions",
        "register",
        "Registers a schema, unless the subject already contains it.",
    )
    .query::<Incompatible>()
    .query::<TextFormat>()
    .query::<Normalize>()
    .body::<NewSchema>()
    .returns::<Registered>();
    add(table, operation, |call| Box::pin(subjects::register(call)));
}

fn add_version_operations(table: &mut Table) {
    let operation = Operation::get(
        "/subjects/{subject}/versions/{version}",
        "getVersion",
        "Returns a version, given as a number or `latest`.",
    )
    .query::<Details>()
    .query::<Deleted>()
    .query::<TextFormat>()
    .returns::<Version>();
    add(table, operation, |call| Box::pin(subjects::version(call)));
    let operation = Operation::delete("/subjects/{subject}/versions/{version}", "deleteVersion", "Deletes a version.")
        .query::<Permanent>()
        .returns::<i32>();
    add(table, operation, |call| Box::pin(subjects::delete(call)));
    let operation = Operation::get(
        "/subjects/{subject}/versions/{version}/schema",
        "getVersionText",
        "Returns only the schema text.",
    )
    .query::<Deleted>()
    .query::<TextFormat>()
    .returns::<Text>();
    add(table, operation, |call| Box::pin(subjects::text(call)));
    let operation = Operation::get(
        "/subjects/{subject}/versions/{version}/referencedby",
        "listReferrers",
        "Lists the ids of the schemas that refer to this version.",
    )
    .query::<Deleted>()
    .query::<Page>()
    .returns::<Vec<i32>>();
    add(table, operation, |call| Box::pin(subjects::referenced_by(call)));
    let operation = Operation::post(
        "/subjects/{subject}/versions/{version}/tags",
        "editTags",
        "Registers a copy of a version with other tags, metadata or rules.",
    )
    .body::<Edit>()
    .returns::<Registered>();
    add(table, operation, |call| Box::pin(subjects::edit(call)));
    let operation = Operation::post(
        "/compatibility/subjects/{subject}/versions",
        "check",
        "Checks whether a schema is compatible as a new version.",
    )
    .query::<Normalize>()
    .query::<Verbose>()
    .body::<NewSchema>()
    .returns::<Verdict>();
    add(table, operation, |call| Box::pin(subjects::check(call)));
    let operation = Operation::post(
        "/compatibility/subjects/{subject}/versions/{version}",
        "compare",
        "Checks whether a schema is compatible with one version.",
    )
    .query::<Normalize>()
    .query::<Verbose>()
    .body::<NewSchema>()
    .returns::<Verdict>();
    add(table, operation, |call| Box::pin(subjects::check(call)));
}

fn add_schema_operations(table: &mut Table) {
    let operation = Operation::get("/schemas", "listSchemas", "Lists versions with their schemas.")
        .query::<Prefix>()
        .query::<Deleted>()
        .query::<Selection>()
        .query::<Page>()
        .returns::<Vec<Version>>();
    add(table, operation, |call| Box::pin(schemas::list(call)));
    let operation = Operation::get("/schemas/types", "listTypes", "Lists the schema formats.").returns::<Vec<String>>();
    add(table, operation, |_| Box::pin(ready(about::types())));
    let operation = Operation::get("/schemas/ids/{id}", "getSchema", "Returns the schema with this id.")
        .query::<Details>()
        .query::<SubjectHint>()
        .query::<TextFormat>()
        .query::<MaxId>()
        .returns::<Schema>();
    add(table, operation, |call| Box::pin(schemas::get(call)));
    let operation = Operation::get("/schemas/ids/{id}/schema", "getSchemaText", "Returns only the schema text.")
        .query::<SubjectHint>()
        .query::<TextFormat>()
        .returns::<Text>();
    add(table, operation, |call| Box::pin(schemas::text(call)));
    let operation = Operation::get(
        "/schemas/ids/{id}/subjects",
        "listSubjectsOfSchema",
        "Lists the subjects that use this schema id.",
    )
    .query::<SubjectHint>()
    .query::<Deleted>()
    .query::<Page>()
    .returns::<Vec<String>>();
    add(table, operation, |call| Box::pin(schemas::subjects(call)));
    let operation = Operation::get(
        "/schemas/ids/{id}/versions",
        "listVersionsOfSchema",
        "Lists the versions that use this schema id.",
    )
    .query::<SubjectHint>()
    .query::<Deleted>()
    .query::<Page>()
    .returns::<Vec<SubjectVersion>>();
    add(table, operation, |call| Box::pin(schemas::versions(call)));
    let operation = Operation::get("/schemas/guids/{guid}", "getSchemaByGuid", "Returns the schema with this GUID.")
        .query::<SubjectHint>()
        .query::<Details>()
        .query::<TextFormat>()
        .returns::<Schema>();
    add(table, operation, |call| Box::pin(schemas::get(call)));
    let operation =
        Operation::get("/schemas/guids/{guid}/ids", "listIdsOfGuid", "Lists the ids of a GUID in all contexts.")
            .returns::<Vec<ContextId>>();
    add(table, operation, |call| Box::pin(schemas::ids(call)));
}

fn add_setting_operations(table: &mut Table) {
    let operation = Operation::get("/config", "getGlobalConfig", "Returns the global settings.").returns::<Config>();
    add(table, operation, |call| Box::pin(settings::config(call)));
    let operation = Operation::put("/config", "setGlobalConfig", "Changes the global settings.")
        .body::<NewConfig>()
        .returns::<NewConfig>();
    add(table, operation, |call| Box::pin(settings::set_config(call)));
    let operation =
        Operation::delete("/config", "deleteGlobalConfig", "Resets the global settings.").returns::<Config>();
    add(table, operation, |call| Box::pin(settings::delete_config(call)));
    let operation = Operation::get("/config/{subject}", "getSubjectConfig", "Returns the settings of a subject.")
        .query::<Inherit>()
        .returns::<Config>();
    add(table, operation, |call| Box::pin(settings::config(call)));
    let operation = Operation::put("/config/{subject}", "setSubjectConfig", "Changes the settings of a subject.")
        .body::<NewConfig>()
        .returns::<NewConfig>();
    add(table, operation, |call| Box::pin(settings::set_config(call)));
    let operation = Operation::delete("/config/{subject}", "deleteSubjectConfig", "Resets the settings of a subject.")
        .returns::<Config>();
    add(table, operation, |call| Box::pin(settings::delete_config(call)));
    let operation = Operation::get("/mode", "getGlobalMode", "Returns the global mode.").returns::<Mode>();
    add(table, operation, |call| Box::pin(settings::mode(call)));
    let operation = Operation::put("/mode", "setGlobalMode", "Changes the global mode.")
        .query::<Force>()
        .body::<Mode>()
        .returns::<Mode>();
    add(table, operation, |call| Box::pin(settings::set_mode(call)));
    let operation = Operation::delete("/mode", "deleteGlobalMode", "Resets the global mode.")
        .query::<Recursive>()
        .returns::<Mode>();
    add(table, operation, |call| Box::pin(settings::delete_mode(call)));
    let operation = Operation::get("/mode/{subject}", "getSubjectMode", "Returns the mode of a subject.")
        .query::<Inherit>()
        .returns::<Mode>();
    add(table, operation, |call| Box::pin(settings::mode(call)));
    let operation = Operation::put("/mode/{subject}", "setSubjectMode", "Changes the mode of a subject.")
        .query::<Force>()
        .body::<Mode>()
        .returns::<Mode>();
    add(table, operation, |call| Box::pin(settings::set_mode(call)));
    let operation = Operation::delete("/mode/{subject}", "deleteSubjectMode", "Resets the mode of a subject.")
        .query::<Recursive>()
        .returns::<Mode>();
    add(table, operation, |call| Box::pin(settings::delete_mode(call)));
}

fn add_about_operations(table: &mut Table) {
    let operation =
        Operation::get("/", "getRoot", "Returns an empty object, for connection checks.").returns::<Object>();
    add(table, operation, |_| Box::pin(ready(about::root())));
    let operation =
        Operation::post("/", "postRoot", "Returns an empty object, for connection checks.").returns::<Object>();
    add(table, operation, |_| Box::pin(ready(about::root())));
    let operation = Operation::get("/contexts", "listContexts", "Lists the contexts.")
        .query::<ContextPrefix>()
        .query::<Page>()
        .returns::<Vec<String>>();
    add(table, operation, |call| Box::pin(contexts::list(call)));
    let operation = Operation::delete("/contexts/{context}", "deleteContext", "Deletes a context without versions.");
    add(table, operation, |call| Box::pin(contexts::delete(call)));
    let operation =
        Operation::get("/v1/metadata/id", "getClusterId", "Returns the id of the Kafka cluster.").returns::<Object>();
    add(table, operation, |call| Box::pin(about::cluster(call)));
    let operation = Operation::get("/v1/metadata/version", "getServerVersion", "Returns the version of Odradek.")
        .returns::<Object>();
    add(table, operation, |_| Box::pin(ready(about::version())));
    let operation = Operation::get("/v1/metadata/deployment", "getDeployment", "Returns an empty list of attributes.")
        .returns::<Object>();
    add(table, operation, |_| Box::pin(ready(about::deployment())));
}
