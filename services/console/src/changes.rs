// SPDX-License-Identifier: Apache-2.0
//! Changes to topics, deleted topics, groups, queues, users, ACLs, quotas, replicas and schemas.
//! Forms and API operations both build a [`Change`], which can reach the cluster only through [`Change::apply`].
mod amount;
mod change;
mod cleanup;
mod controls;
mod defaults;
mod deleted_topics;
mod form;
mod groups;
mod input;
mod object;
mod queues;
mod quotas;
mod registry;
mod replicas;
mod schemas;
mod tiering;
mod topics;
mod users;
mod yaml;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use odradek_admin::backup::StartedRestore;
use odradek_admin::queue::CreatedQueue;
use odradek_admin::quota::AlteredQuota;
use odradek_admin::reassignment::MovePlan;
use odradek_admin::reset::{self, ResetPlan, ResetRequest};
use odradek_admin::topic::{AlteredTopic, CreatedTopic};
use odradek_admin::trim::TrimPlan;
use odradek_admin::user::User;
use odradek_registry_client::SubjectVersion;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;

use crate::json::Json;
use crate::problem::Problem;
use crate::routes::{Operation, Routes};
use crate::session::Caller;
use crate::state::Console;
use change::{Change, ExecutedReset};

static FORMS: [&form::Form; 24] = [
    &topics::CREATE,
    &topics::ADD_PARTITIONS,
    &topics::CHANGE_SETTINGS,
    &tiering::ENABLE,
    &topics::EMPTY,
    &topics::DELETE,
    &deleted_topics::RESTORE,
    &deleted_topics::PURGE,
    &replicas::MOVE,
    &replicas::CANCEL,
    &queues::CREATE,
    &queues::CHANGE_SETTINGS,
    &groups::RESET,
    &groups::DELETE,
    &users::CREATE,
    &users::SET_PASSWORD,
    &users::DELETE,
    &users::CREATE_ACL,
    &users::DELETE_ACL,
    &quotas::SET,
    &quotas::CHANGE,
    &quotas::REMOVE,
    &schemas::REGISTER,
    &schemas::SET_COMPATIBILITY,
];

pub(crate) fn register(routes: &mut Routes) {
    for form in FORMS {
        form.register(routes);
    }
    let change = Operation::post;
    let create_topic = change("/changes/create-topic", "createTopic", "Creates a topic.");
    add(routes, create_topic.returns::<CreatedTopic>(), Change::CreateTopic);
    let alter_topic = change("/changes/alter-topic", "alterTopic", "Adds partitions to a topic, or changes settings.");
    add(routes, alter_topic.returns::<AlteredTopic>(), Change::AlterTopic);
    add(
        routes,
        change("/changes/delete-topic", "deleteTopic", "Deletes a topic and its records."),
        Change::DeleteTopic,
    );
    let restore = change("/changes/restore-topic", "restoreTopic", "Starts to restore a deleted topic.");
    add(routes, restore.returns::<StartedRestore>(), Change::RestoreTopic);
    let summary = "Gives up a deleted topic. Its objects leave the bucket once no kept snapshot contains it.";
    add(routes, change("/changes/purge-topic", "purgeTopic", summary), Change::PurgeTopic);
    let start_move = change("/changes/move-replicas", "moveReplicas", "Starts to move the replicas of a partition.");
    add(routes, start_move.returns::<MovePlan>(), Change::MoveReplicas);
    add(routes, change("/changes/cancel-move", "cancelMove", "Cancels the move of a partition."), Change::CancelMove);
    let preview = Operation::post("/reset-preview", "previewReset", "Previews an offset reset. Changes nothing.");
    routes.api(preview.body::<ResetRequest>().returns::<ResetPlan>(), preview_reset);
    let summary = "Resets the offsets of a group. Explicit offsets are committed exactly, or not at all.";
    let reset = change("/changes/reset-offsets", "resetOffsets", summary);
    add(routes, reset.returns::<ExecutedReset>(), Change::ResetOffsets);
    add(
        routes,
        change("/changes/delete-group", "deleteGroup", "Deletes a group and its offsets."),
        Change::DeleteGroup,
    );
    let create_user = change("/changes/create-user", "createUser", "Creates a user with a password.");
    add(routes, create_user.returns::<User>(), Change::CreateUser);
    let set_password = change("/changes/set-password", "setPassword", "Replaces the password of a user.");
    add(routes, set_password.returns::<User>(), Change::SetPassword);
    add(routes, change("/changes/delete-user", "deleteUser", "Deletes a user; its ACLs stay."), Change::DeleteUser);
    add(routes, change("/changes/create-acl", "createAcl", "Creates an ACL."), Change::CreateAcl);
    add(routes, change("/changes/delete-acl", "deleteAcl", "Deletes exactly this ACL."), Change::DeleteAcl);
    let empty_topic =
        change("/changes/empty-topic", "emptyTopic", "Deletes all records of a topic, and keeps the topic.");
    add(routes, empty_topic.returns::<TrimPlan>(), Change::EmptyTopic);
    let create_queue = change("/changes/create-queue", "createQueue", "Creates the missing parts of a queue.");
    add(routes, create_queue.returns::<CreatedQueue>(), Change::CreateQueue);
    let alter_group = change("/changes/alter-group", "alterGroup", "Changes the settings of a queue or another group.");
    add(routes, alter_group, Change::AlterGroup);
    let alter_quota = change("/changes/alter-quota", "alterQuota", "Sets and removes the limits of a quota.");
    add(routes, alter_quota.returns::<AlteredQuota>(), Change::AlterQuota);
    let summary = "Adds a version to a subject, unless the subject has this schema already.";
    let register_schema = change("/changes/register-schema", "registerSchema", summary);
    add(routes, register_schema.returns::<SubjectVersion>(), Change::RegisterSchema);
    let summary = "Sets the compatibility level of a subject.";
    add(routes, change("/changes/set-compatibility", "setCompatibility", summary), Change::SetCompatibility);
}

/// Adds an operation of the API whose body is the request of a change.
fn add<T>(routes: &mut Routes, operation: Operation, change: fn(T) -> Change)
where
    T: DeserializeOwned + JsonSchema + Send + 'static,
{
    let handler = move |State(console): State<Console>, caller: Caller, Json(request): Json<T>| async move {
        match change(request).apply(console, caller).await {
            Ok(done) => done.result.map_or(StatusCode::NO_CONTENT.into_response(), |json| Json(json).into_response()),
            Err(failure) => failure.problem.into_response(),
        }
    };
    routes.api_change(operation.body::<T>(), handler);
}

async fn preview_reset(caller: Caller, Json(request): Json<ResetRequest>) -> Result<Json<ResetPlan>, Problem> {
    Ok(Json(reset::plan(&mut *caller.client().await?, &request).await?))
}
