// SPDX-License-Identifier: Apache-2.0
//! The kinds of change, and the steps that apply one: checking whether a resource manages the object, calling the
//! operation in `admin`, and logging the result.
use axum::http::StatusCode;
use maud::{Html, html};
use odradek_admin::acl::{self, Acl};
use odradek_admin::backup::{self, DeletedTopicId, RestoreRequest};
use odradek_admin::group::{self, GroupChange};
use odradek_admin::queue::{self, NewQueue};
use odradek_admin::quota::{self, QuotaChange};
use odradek_admin::reassignment::{self, Move};
use odradek_admin::reset::{self, ResetPlan, ResetRequest, Target};
use odradek_admin::topic::{self, NewTopic, TopicChange};
use odradek_admin::user::{self, NewPassword};
use odradek_admin::{Command, Error, retention, trim};
use odradek_client::{Client, Subject};
use odradek_registry_client::{Registry, Setting, explain_refusal};
use odradek_service::Permit;
use odradek_wire::ErrorCode;
use odradek_wire::via;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tracing::Instrument as _;

use super::object::Object;
use super::registry::{LevelChange, NewSchema};
use crate::format::count;
use crate::html::command_line;
use crate::options::Options;
use crate::problem::Problem;
use crate::session::Caller;
use crate::state::Console;
use crate::{change_log, quota_scope, schemas, urls};

/// The checkbox with which a visitor accepts the losses of a change.
pub(super) const CONFIRMED: &str = "confirmed";
/// The hidden field with the warning that [`CONFIRMED`] accepts.
pub(super) const SHOWN_WARNING: &str = "warning";

/// A change of the cluster.
#[derive(Debug)]
pub(super) enum Change {
    CreateTopic(NewTopic),
    AlterTopic(TopicChange),
    EmptyTopic(Deletion),
    DeleteTopic(Deletion),
    RestoreTopic(RestoreRequest),
    PurgeTopic(DeletedTopicId),
    MoveReplicas(Move),
    CancelMove(MoveToCancel),
    CreateQueue(NewQueue),
    AlterGroup(GroupChange),
    ResetOffsets(ResetRequest),
    DeleteGroup(Deletion),
    CreateUser(NewPassword),
    SetPassword(NewPassword),
    DeleteUser(Deletion),
    CreateAcl(Acl),
    DeleteAcl(Acl),
    AlterQuota(QuotaChange),
    RegisterSchema(NewSchema),
    SetCompatibility(LevelChange),
}

/// The topic, group or user to delete, or the topic to empty.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Deletion {
    /// Its name.
    pub(super) name: String,
}

/// A partition whose replicas are being moved.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MoveToCancel {
    /// Name of the topic.
    pub(super) topic: String,
    /// Index of the partition.
    pub(super) partition: i32,
}

/// The offsets that a reset has committed.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct ExecutedReset {
    #[serde(flatten)]
    plan: ResetPlan,
    /// The command that commits the old offsets again; null if the group had none.
    undo_command: Option<String>,
}

/// A change that has succeeded.
#[derive(Debug)]
pub(super) struct Done {
    /// What was changed, for the confirmation.
    pub(super) sentence: Html,
    /// The page that shows the new state.
    pub(super) url: String,
    /// The command that takes the change back.
    pub(super) undo: Option<String>,
    /// The response of the API.
    pub(super) result: Option<Value>,
}

impl Done {
    /// The sentence is `verb`, the name of the object, and `rest`.
    fn new(verb: &str, object: &Object, rest: &str) -> Self {
        let sentence = html! { (verb) " " strong { bdi { (object.name()) } } (rest) };
        Self { sentence, url: object.url(), undo: None, result: None }
    }

    fn deleted(verb: &str, object: &Object, rest: &str) -> Self {
        Self { url: object.list_url().to_owned(), ..Self::new(verb, object, rest) }
    }

    fn with(self, result: impl Serialize) -> Self {
        Self { result: Some(json!(result)), ..self }
    }
}

/// Why a change has failed.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) problem: Problem,
    /// The fields of forms that can be the cause. A form shows the error at the first one that it has.
    pub(super) fields: Vec<&'static str>,
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self { problem, fields: Vec::new() }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let fields = match (&error, error.code()) {
            (Error::Invalid { field: "set" | "unset", .. }, _) | (_, Some(ErrorCode::InvalidConfig)) => {
                vec!["settings"]
            }
            (Error::Invalid { field, .. }, _) => vec![*field],
            (Error::Conflict(_), _) | (_, Some(ErrorCode::TopicAlreadyExists | ErrorCode::InvalidTopicException)) => {
                vec!["name"]
            }
            (_, Some(ErrorCode::InvalidPartitions)) => vec!["partitions"],
            (_, Some(ErrorCode::InvalidReplicationFactor | ErrorCode::InvalidReplicaAssignment)) => vec!["replicas"],
            (Error::Client(odradek_client::Error::Refused { subject, .. }), _) if !error.is_denied() => match subject {
                Subject::Partition(_) => vec!["partition", "topic"],
                Subject::Topic(_) => vec!["topic"],
                _ => Vec::new(),
            },
            _ => Vec::new(),
        };
        Self { problem: error.into(), fields }
    }
}

/// Ids of brokers: `1, 2, 3`.
pub(super) fn broker_list(ids: &[i32]) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

impl Change {
    pub(super) fn object(&self) -> Object {
        match self {
            Self::CreateTopic(NewTopic { name, .. })
            | Self::AlterTopic(TopicChange { name, .. })
            | Self::DeleteTopic(Deletion { name })
            | Self::MoveReplicas(Move { topic: name, .. })
            | Self::CancelMove(MoveToCancel { topic: name, .. }) => Object::Topic(name.clone()),
            Self::RestoreTopic(RestoreRequest { topic, .. }) | Self::PurgeTopic(topic) => {
                Object::DeletedTopic(topic.name.clone())
            }
            Self::EmptyTopic(Deletion { name }) => Object::Records(name.clone()),
            Self::CreateQueue(new) => Object::Queue(new.name.clone()),
            Self::AlterGroup(GroupChange { name, .. }) | Self::DeleteGroup(Deletion { name }) => {
                Object::Group(name.clone())
            }
            Self::ResetOffsets(request) => Object::Offsets(request.group.clone()),
            Self::AlterQuota(change) => Object::quota(&change.entity),
            Self::RegisterSchema(NewSchema { subject, .. }) | Self::SetCompatibility(LevelChange { subject, .. }) => {
                Object::Subject(subject.clone())
            }
            Self::CreateUser(NewPassword { name, .. })
            | Self::SetPassword(NewPassword { name, .. })
            | Self::DeleteUser(Deletion { name }) => Object::user(name),
            Self::CreateAcl(acl) | Self::DeleteAcl(acl) => Object::Principal(acl.principal.clone()),
        }
    }

    /// The command that does the same. It never has a password.
    pub(super) fn command(&self, options: &Options) -> Command {
        let registry = || options.registry.as_ref().map(|registry| registry.borrow().urls());
        match self {
            Self::CreateTopic(new) => new.command(),
            Self::AlterTopic(change) => change.command(),
            Self::DeleteTopic(Deletion { name }) => topic::delete_command(name),
            Self::RestoreTopic(request) => request.command(),
            Self::PurgeTopic(topic) => topic.purge_command(),
            Self::MoveReplicas(request) => request.command(),
            Self::CancelMove(MoveToCancel { topic, partition }) => reassignment::cancel_command(topic, *partition),
            Self::ResetOffsets(request) => request.command(),
            Self::DeleteGroup(Deletion { name }) => group::delete_command(name),
            Self::CreateUser(new) => user::create_command(&new.name),
            Self::SetPassword(new) => user::password_command(&new.name),
            Self::DeleteUser(Deletion { name }) => user::delete_command(name),
            Self::CreateAcl(acl) => acl.create_command(),
            Self::DeleteAcl(acl) => acl.delete_command(),
            Self::EmptyTopic(Deletion { name }) => trim::empty_command(name),
            Self::CreateQueue(new) => new.command(),
            Self::AlterGroup(change) => change.command(),
            Self::AlterQuota(change) => change.command(),
            Self::RegisterSchema(new) => new.command().options("--registry", registry()),
            Self::SetCompatibility(change) => change.command().options("--registry", registry()),
        }
    }

    /// Fails with the field [`CONFIRMED`] if the change loses records, copies or failed jobs although it is no deletion.
    pub(super) async fn check_losses(&self, caller: &Caller) -> Result<(), Failure> {
        let mut client = caller.client().await.map_err(Problem::from)?;
        let warnings = match self {
            Self::AlterTopic(change) => retention::warnings(&mut client, change).await?,
            Self::MoveReplicas(request) => Vec::from_iter(reassignment::plan(&mut client, request).await?.warning()),
            Self::AlterGroup(change) => Vec::from_iter(change.warning()),
            _ => Vec::new(),
        };
        if warnings.is_empty() {
            return Ok(());
        }
        let detail = format!("{} Nothing was changed yet.", warnings.join(" "));
        Err(Failure { problem: Problem::new(StatusCode::CONFLICT, detail), fields: vec![CONFIRMED] })
    }

    /// Operation and object for the log.
    fn log_entry(&self) -> (&'static str, String) {
        let name = self.object().name().to_owned();
        let describe = |acl: &Acl| {
            let Acl { principal, resource_type, resource_name, pattern_type, operation, permission, host } = acl;
            format!(
                "{permission} {principal} {operation} on {resource_type}:{pattern_type}:{resource_name} from {host}"
            )
        };
        match self {
            Self::CreateTopic(_) => ("create topic", name),
            Self::AlterTopic(_) => ("alter topic", name),
            Self::DeleteTopic(_) => ("delete topic", name),
            Self::RestoreTopic(request) => {
                ("restore topic", format!("{name} with id {} as {}", request.topic.id, request.target()))
            }
            Self::PurgeTopic(topic) => ("purge topic", format!("{name} with id {}", topic.id)),
            Self::MoveReplicas(request) => ("move replicas", format!("{name}-{}", request.partition)),
            Self::CancelMove(request) => ("cancel move", format!("{name}-{}", request.partition)),
            Self::ResetOffsets(_) => ("reset offsets", name),
            Self::DeleteGroup(_) => ("delete group", name),
            Self::CreateUser(_) => ("create user", name),
            Self::SetPassword(_) => ("set password", name),
            Self::DeleteUser(_) => ("delete user", name),
            Self::CreateAcl(acl) => ("create ACL", describe(acl)),
            Self::DeleteAcl(acl) => ("delete ACL", describe(acl)),
            Self::EmptyTopic(_) => ("empty topic", name),
            Self::CreateQueue(_) => ("create queue", name),
            Self::AlterGroup(_) => ("alter group", name),
            Self::AlterQuota(change) => ("alter quota", quota_scope::describe(&change.entity)),
            Self::RegisterSchema(_) => ("register schema", name),
            Self::SetCompatibility(_) => ("set compatibility", name),
        }
    }

    /// Makes the change with the visitor's account, unless its object belongs to a resource, and logs the result.
    pub(super) async fn apply(self, console: Console, caller: Caller) -> Result<Done, Failure> {
        // A task of its own: a browser that disconnects must neither interrupt a change nor keep it out of the log. The
        // timeouts of the session's clients end it.
        let change = async move {
            let result = self.check_and_execute(&console, &caller).await;
            let (operation, object) = self.log_entry();
            change_log::record(caller.account(), operation, &object, &result.as_ref().map_err(|it| &it.problem));
            result
        };
        let task = tokio::spawn(via::scope(via::current(), change.in_current_span()));
        task.await.unwrap_or_else(|error| {
            let detail = format!("the change was interrupted ({error}); check whether it has taken effect");
            Err(Problem::new(StatusCode::INTERNAL_SERVER_ERROR, detail).into())
        })
    }

    async fn check_and_execute(&self, console: &Console, caller: &Caller) -> Result<Done, Failure> {
        let mut client = caller.client().await.map_err(Problem::from)?;
        let object = self.object();
        if let Some(resource) = object.resource(console, &mut client).await? {
            return Err(Problem::owned(&object.to_string(), &resource.owner).into());
        }
        Box::pin(self.execute(console, caller, &mut client, &object)).await
    }

    async fn execute(
        &self,
        console: &Console,
        caller: &Caller,
        client: &mut Client,
        object: &Object,
    ) -> Result<Done, Failure> {
        let options = console.options();
        Ok(match self {
            Self::CreateTopic(new) => {
                Done::new("Created topic", object, ".").with(topic::create(client, new, false).await?)
            }
            Self::AlterTopic(change) => {
                let altered = topic::alter(client, change, false).await?;
                let done = match change.partitions {
                    Some(total) => Done::new("Topic", object, &format!(" now has {}.", count(total, "partition"))),
                    None => Done {
                        url: urls::topic_page(&change.name, "settings"),
                        ..Done::new("Changed the settings of topic", object, ".")
                    },
                };
                done.with(altered)
            }
            Self::DeleteTopic(Deletion { name }) => {
                topic::delete(client, name).await?;
                Done::deleted("Deleted topic", object, ".")
            }
            Self::RestoreTopic(request) => {
                let started = backup::restore(client, request).await?;
                let rest = format!(" as {}.", started.name);
                Done::new("Started to restore the deleted topic", object, &rest).with(started)
            }
            Self::PurgeTopic(topic) => {
                backup::purge(client, topic).await?;
                let rest = ". Its objects stay in the bucket until no kept snapshot contains the topic.";
                Done::deleted("Purged the deleted topic", object, rest)
            }
            Self::MoveReplicas(request) => {
                let plan = reassignment::start(client, request).await?;
                let verb = format!("Started to move partition {} of topic", plan.partition);
                let rest = format!(" from brokers {} to {}.", broker_list(&plan.before), broker_list(&plan.after));
                Done::new(&verb, object, &rest).with(plan)
            }
            Self::CancelMove(MoveToCancel { topic, partition }) => {
                reassignment::cancel(client, topic, *partition).await?;
                Done::new(&format!("Cancelled the move of partition {partition} of topic"), object, ".")
            }
            Self::ResetOffsets(request) => {
                let plan = reset_exactly(client, request).await?;
                let undo = plan.undo_command().map(|command| command_line(options, command));
                let done = Done::new("Reset the offsets of group", object, &reset_summary(&plan));
                Done { undo: undo.clone(), ..done }.with(ExecutedReset { plan, undo_command: undo })
            }
            Self::DeleteGroup(Deletion { name }) => {
                group::delete(client, name).await?;
                Done::deleted("Deleted group", object, ".")
            }
            Self::CreateUser(new) => Done::new("Created user", object, ".").with(user::create(client, new).await?),
            Self::SetPassword(new) => {
                Done::new("Changed the password of user", object, ".").with(user::set_password(client, new).await?)
            }
            Self::DeleteUser(Deletion { name }) => {
                user::delete(client, name).await?;
                Done::deleted("Deleted user", object, ". Its ACLs and quotas stay.")
            }
            Self::CreateAcl(new) => {
                acl::create(client, std::slice::from_ref(new)).await?;
                Done::new("Created the ACL for", object, ".")
            }
            Self::DeleteAcl(old) => {
                if acl::delete(client, std::slice::from_ref(old)).await?.is_empty() {
                    return Err(Problem::conflict("this ACL does not exist; `odradek acl list` lists the ACLs").into());
                }
                let undo = Some(command_line(options, old.create_command()));
                Done { undo, ..Done::new("Deleted the ACL of", object, ".") }
            }
            Self::EmptyTopic(_) => empty_topic(client, object).await?,
            Self::CreateQueue(new) => create_queue(client, new, object).await?,
            Self::AlterGroup(change) => {
                group::alter(client, change, false).await?;
                Done::new("Changed the settings of group", object, ".")
            }
            Self::AlterQuota(change) => alter_quota(client, change, object, options).await?,
            Self::RegisterSchema(new) => register_schema(console, caller, new, object).await?,
            Self::SetCompatibility(change) => set_compatibility(console, caller, change, object).await?,
        })
    }
}

async fn empty_topic(client: &mut Client, object: &Object) -> Result<Done, Error> {
    let plan = trim::plan_emptying(client, object.name()).await?;
    if plan.partitions.is_empty() {
        return Ok(Done::new("Topic", object, " was already empty.").with(plan));
    }
    trim::execute(client, &plan).await?;
    Ok(Done::new("Emptied topic", object, &format!(", which had up to {}.", count(plan.offsets(), "record")))
        .with(plan))
}

async fn create_queue(client: &mut Client, new: &NewQueue, object: &Object) -> Result<Done, Error> {
    let created = Box::pin(queue::create(client, new)).await?;
    let verb = if created.created { "Created queue" } else { "Applied the settings to the existing queue" };
    let letters = match &created.dead_letter_topic {
        Some(topic) => format!("its dead letters in {topic}"),
        None => "it skips failed jobs".to_owned(),
    };
    let rest = format!(". Its jobs are in topic {}, and {letters}. {}", created.topic, created.warnings.join(" "));
    Ok(Done::new(verb, object, rest.trim_end()).with(created))
}

async fn alter_quota(
    client: &mut Client,
    change: &QuotaChange,
    object: &Object,
    options: &Options,
) -> Result<Done, Error> {
    let before = quota::limits_of(client, &change.entity).await?;
    let altered = quota::alter(client, change, false).await?;
    let mut undo = QuotaChange { entity: change.entity.clone(), ..QuotaChange::default() };
    for name in altered.limits.keys() {
        match before.get(name) {
            Some(limit) => undo.set.extend([(name.clone(), limit.to_string())]),
            None => undo.unset.push(name.clone()),
        }
    }
    let is_removed = change.set.is_empty() && before.keys().all(|name| change.unset.contains(name));
    let verb = if is_removed { "Removed the quota of" } else { "Set the quota of" };
    Ok(Done { undo: Some(command_line(options, undo.command())), ..Done::new(verb, object, ".") }.with(altered))
}

/// The registry for a change. Its audit log names the visitor's address, as the brokers' log does.
fn open_registry(console: &Console, caller: &Caller, object: &Object) -> Result<(Registry, Permit), Problem> {
    // Without a name, the path of the request would address the whole registry.
    if object.name().is_empty() {
        return Err(Problem::bad_request("the name of the subject must not be empty"));
    }
    let (registry, memory) = schemas::open(console, caller)?;
    // Otherwise each logged-in visitor would have that account's permissions.
    if caller.account().is_some() && registry.has_separate_account() {
        return Err(Problem::forbidden(
            "this console reaches the schema registry with an account of its own, so it cannot make this change with \
             yours; run the command with your account",
        ));
    }
    Ok((registry.via(via::current().map(|via| via.to_string())), memory))
}

async fn register_schema(
    console: &Console,
    caller: &Caller,
    new: &NewSchema,
    object: &Object,
) -> Result<Done, Failure> {
    let (registry, _memory) = open_registry(console, caller, object)?;
    let registered = registry.register(&new.subject, &new.definition(), false).await.map_err(|error| {
        let problem =
            explain_refusal(&error, "the schema", &new.subject).map_or_else(|| error.into(), Problem::conflict);
        let is_about_schema = [StatusCode::BAD_REQUEST, StatusCode::CONFLICT].contains(&problem.status);
        Failure { problem, fields: Vec::from_iter(is_about_schema.then_some("schema")) }
    })?;
    let verb = format!("The schema is version {} of subject", registered.version);
    let done = Done::new(&verb, object, &format!(", with id {}.", registered.id));
    Ok(Done { url: urls::schema(&registered.subject, registered.version), ..done }.with(registered))
}

async fn set_compatibility(
    console: &Console,
    caller: &Caller,
    change: &LevelChange,
    object: &Object,
) -> Result<Done, Problem> {
    let (registry, _memory) = open_registry(console, caller, object)?;
    registry.change_setting(Setting::Compatibility, Some(&change.subject), &change.level).await?;
    Ok(Done::new("The compatibility level of subject", object, &format!(" is now {}.", change.level)))
}

/// Resets offsets. Explicit ones come from a preview, so the nearest offset that still exists does not replace them.
async fn reset_exactly(client: &mut Client, request: &ResetRequest) -> Result<ResetPlan, Error> {
    let plan = reset::plan(client, request).await?;
    if let Target::Offsets(offsets) = &request.target {
        // The plan has the same partitions, in order.
        let mut offsets: Vec<_> = offsets.iter().collect();
        offsets.sort_by_key(|wanted| (&wanted.topic, wanted.partition));
        if let Some((wanted, _)) = offsets.iter().zip(&plan.partitions).find(|(it, planned)| it.offset != planned.after)
        {
            return Err(Error::Conflict(format!(
                "partition {} of topic {} does not have the offset {}, so nothing was changed; look at a new preview",
                wanted.partition, wanted.topic, wanted.offset
            )));
        }
    }
    reset::execute(client, &plan).await?;
    Ok(plan)
}

fn reset_summary(plan: &ResetPlan) -> String {
    let without_offset = plan.partitions.iter().filter(|change| change.before.is_none()).count();
    let summary = format!(" in {}.", count(plan.partitions.len(), "partition"));
    if without_offset == 0 || without_offset == plan.partitions.len() {
        return summary;
    }
    format!("{summary} The command leaves out {} without an earlier offset.", count(without_offset, "partition"))
}
