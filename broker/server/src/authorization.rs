// SPDX-License-Identifier: Apache-2.0
//! Decides which parts of a request its client is allowed to use.
//!
//! Each file in `api/` declares the permissions that its request needs ([`Authorize`]). The parts that the client may
//! not use are removed before the handler runs, and added to the response as errors afterwards, as in Kafka
//! (`KafkaApis`, `ControllerApis`, `AuthHelper`). Without an authorizer everything is allowed.
//!
//! Brokers may do everything. This applies to connections that have proved knowledge of the cluster secret, and to
//! requests that another broker sends on its own behalf. The operator may do everything too; the private listener
//! recognises it by its public key.
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use odradek_audit::{Activity, EventType, Fields};
use odradek_groups::{Requester, TopicPermissions};
use odradek_metadata::Image;
use odradek_model::{Principal, TopicId};
use odradek_net::{ConnectionContext, CurrentToken, shortened_name};
use odradek_security::acl::{AclIndex, Action, AuthorizerSettings, CLUSTER_NAME, Decision, Operation, ResourceType};
use odradek_security::sasl::TokenIdentity;
use odradek_wire::{ErrorCode, Request, RequestHeader};
use uuid::Uuid;

use crate::audit::{self, resource_name};
use crate::broker::Broker;
use crate::cluster::BROKER_PRINCIPAL_KIND;

/// The permissions of one client. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Access(Option<Arc<Client>>);

#[derive(Debug)]
struct Client {
    broker: Arc<Broker>,
    /// All decisions about a request have the same ACLs.
    image: Arc<Image>,
    connection: ConnectionContext,
    /// All decisions about a request have the same groups.
    token: Option<Arc<TokenIdentity>>,
    /// The name of the request's API, for the audit log.
    api: &'static str,
    via: Option<String>,
}

impl Client {
    fn action<'a>(&'a self, operation: Operation, resource: ResourceType, name: &'a str) -> Action<'a> {
        let (principal, host) = (self.connection.principal(), self.connection.address.ip());
        Action { principal, groups: groups_of(self.token.as_deref()), host, operation, resource, name }
    }
}

fn groups_of(token: Option<&TokenIdentity>) -> &[String] {
    token.map_or(&[], |token| &token.groups)
}

impl Access {
    /// The permissions of the client at the other end of a connection. The audit log names `api` in a denial.
    pub(crate) fn of(broker: &Arc<Broker>, connection: &ConnectionContext, api: &'static str) -> Self {
        Self::new(broker, connection, api, None)
    }

    /// The permissions for the request with this header.
    pub(crate) fn of_request(broker: &Arc<Broker>, connection: &ConnectionContext, header: &RequestHeader) -> Self {
        Self::new(broker, connection, header.key.name(), header.via.as_deref())
    }

    fn new(broker: &Arc<Broker>, connection: &ConnectionContext, api: &'static str, via: Option<&str>) -> Self {
        let is_trusted = connection.authenticated_peer().is_some()
            || matches!(connection.principal().kind.as_str(), BROKER_PRINCIPAL_KIND | Principal::OPERATOR);
        if is_trusted || broker.settings.authorizer().is_none() {
            return Self(None);
        }
        let (broker, image, connection) = (Arc::clone(broker), broker.image(), connection.clone());
        Self(Some(Arc::new(Client {
            broker,
            image,
            token: connection.token.get(),
            connection,
            api,
            via: via.map(shortened_name),
        })))
    }

    /// Whether everything is allowed.
    pub(crate) fn is_unlimited(&self) -> bool {
        self.0.is_none()
    }

    /// Whether the cluster has an authorizer that lets the client change users and ACLs.
    pub(crate) fn is_administrator(&self) -> bool {
        !self.is_unlimited() && self.is_visible(Operation::Alter, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// The broker and the client's connection, unless everything is allowed.
    pub(crate) fn limited_connection(&self) -> Option<(&Broker, &ConnectionContext)> {
        self.0.as_ref().map(|client| (&*client.broker, &client.connection))
    }

    /// Whether ACLs decide about this client and this broker has none yet. Its controller may be active while it still
    /// recovers logs.
    pub(crate) fn awaits_acls(&self) -> bool {
        let Some(client) = &self.0 else { return false };
        let super_users = client.broker.settings.authorizer().map(|settings| &settings.super_users);
        let is_super_user = super_users.is_some_and(|users| users.contains(client.connection.principal()));
        !is_super_user && *client.broker.replicas.metadata.applied().borrow() == 0
    }

    /// Whether the operation is allowed, without a log line: for lists, which show only what the client may see.
    pub(crate) fn is_visible(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        self.decide(AuthorizerSettings::allows, operation, resource, name)
    }

    fn decide(
        &self,
        rule: impl FnOnce(&AuthorizerSettings, &AclIndex, &Action<'_>) -> bool,
        operation: Operation,
        resource: ResourceType,
        name: &str,
    ) -> bool {
        let Some(client) = &self.0 else { return true };
        let Some(settings) = client.broker.settings.authorizer() else { return true };
        rule(settings, client.image.acls(), &client.action(operation, resource, name))
    }

    /// Whether the operation is allowed. Denials are logged, and the connection remembers permissions. Lists use
    /// [`Self::is_visible`] instead, and so do not fill its cache.
    pub(crate) fn allows(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        let Some(Client { connection, token, .. }) = self.0.as_deref() else { return true };
        let groups = token.as_ref().map(|token| &token.groups);
        let is_allowed = self.decide(
            |settings, acls, action| connection.decisions.allows(settings, acls, groups, action),
            operation,
            resource,
            name,
        );
        if !is_allowed {
            self.log_denial(operation, resource, name);
        }
        is_allowed
    }

    fn log_denial(&self, operation: Operation, resource: ResourceType, name: &str) {
        let Some(client) = &self.0 else { return };
        client.broker.metrics.authorization_failures.inc();
        let (clients, connection) = (&client.broker.clients, &client.connection);
        let activity =
            Activity { kind: EventType::Denied, action: client.api, resource: resource_name(resource), name };
        client.broker.clients.audit.record_denial(
            audit::Requester { connection, via: client.via.as_deref() },
            &activity,
            || {
                let action = client.action(operation, resource, name);
                let acl = match client
                    .broker
                    .settings
                    .authorizer()
                    .map(|settings| settings.decide(client.image.acls(), &action))
                {
                    Some(Decision::Denied(acl)) => Some(acl.to_string()),
                    _ => None,
                };
                Fields::default().text("operation", &format!("{operation:?}")).optional_text("acl", acl.as_deref())
            },
        );
        let is_first = !connection.account().is_common() && clients.denied_accounts.admit((), &connection.flow());
        if let Some(suppressed) = clients.denials.admit().or(is_first.then_some(0)) {
            tracing::info!(
                principal = %client.connection.principal(), host = %client.connection.address.ip(),
                ?operation, ?resource, name, suppressed,
                "request denied by ACLs"
            );
        }
    }

    /// Whether the client may use a topic this way.
    pub(crate) fn topic(&self, operation: Operation, name: &str) -> bool {
        self.allows(operation, ResourceType::Topic, name)
    }

    /// Whether the client may use a topic that is given by its name, or by its id if the name is empty. An unknown id
    /// is refused ([`Self::topic_refusal`]): the handler, or the controller, may know the topic already. No topic has
    /// the id zero.
    pub(crate) fn topic_by_id(&self, operation: Operation, name: &str, id: Uuid) -> bool {
        if !name.is_empty() {
            return self.topic(operation, name);
        }
        self.is_unlimited() || id.is_nil() || self.topic_name(id).is_some_and(|name| self.topic(operation, name))
    }

    /// The error for a topic that [`Self::topic_by_id`] refuses.
    pub(crate) fn topic_refusal(&self, name: &str, id: Uuid) -> ErrorCode {
        let is_unknown = name.is_empty() && self.topic_name(id).is_none();
        if is_unknown { ErrorCode::UnknownTopicId } else { ErrorCode::TopicAuthorizationFailed }
    }

    /// Whether lists may show the topic, which is given by its name, or by its id if the name is empty.
    pub(crate) fn is_topic_visible(&self, name: &str, id: Uuid) -> bool {
        let name = if name.is_empty() { self.topic_name(id) } else { Some(name) };
        name.is_none_or(|name| self.is_visible(Operation::Describe, ResourceType::Topic, name))
    }

    /// Whether no topic has this name, and ACLs allow the client to know that. An empty name stands for a topic id.
    pub(crate) fn may_see_topic_missing(&self, name: &str) -> bool {
        let is_missing = !name.is_empty() && self.0.as_ref().is_some_and(|client| client.image.topic(name).is_none());
        is_missing && self.is_visible(Operation::Describe, ResourceType::Topic, name)
    }

    /// The name of a topic, if it exists.
    pub(crate) fn topic_name(&self, id: Uuid) -> Option<&str> {
        let topic = self.0.as_ref()?.image.topic_by_id(TopicId(id))?;
        Some(&topic.name)
    }

    /// The client's permissions for a group coordinator, which may keep them after the request.
    pub(crate) fn requester(&self) -> Requester {
        Requester(Arc::new(match self.0.as_deref() {
            None => MemberAccess::Unlimited,
            Some(Client { broker, connection, .. }) => MemberAccess::Limited {
                broker: Arc::downgrade(broker),
                principal: connection.principal().clone(),
                token: connection.token.clone(),
                host: connection.address.ip(),
            },
        }))
    }

    /// Whether the client may use a group this way.
    pub(crate) fn group(&self, operation: Operation, name: &str) -> bool {
        self.allows(operation, ResourceType::Group, name)
    }

    /// Whether the client may use the cluster this way.
    pub(crate) fn cluster(&self, operation: Operation) -> bool {
        self.allows(operation, ResourceType::Cluster, CLUSTER_NAME)
    }

    /// Whether the client may use any topic this way (`Authorizer.authorizeByResourceType`).
    pub(crate) fn any_topic(&self, operation: Operation) -> bool {
        self.decide(AuthorizerSettings::allows_for_some_resource, operation, ResourceType::Topic, "")
    }

    /// The allowed operations of a resource, one bit for each id (`authorizedOperations` in several responses).
    pub(crate) fn operations(&self, resource: ResourceType, name: &str) -> i32 {
        let allowed = resource.operations().iter().filter(|operation| self.is_visible(**operation, resource, name));
        allowed.fold(0, |bits, operation| bits | 1 << operation.id())
    }
}

/// Unlike [`Access`], it follows changes of ACLs and of groups, and keeps no broker, image or connection in memory.
#[derive(Debug)]
enum MemberAccess {
    Unlimited,
    Limited { broker: Weak<Broker>, principal: Principal, token: CurrentToken, host: IpAddr },
}

impl TopicPermissions for MemberAccess {
    fn may_describe(&self, name: &str) -> bool {
        let Self::Limited { broker, principal, token, host } = self else { return true };
        let Some(broker) = broker.upgrade() else { return false };
        let (token, operation, resource) = (token.get(), Operation::Describe, ResourceType::Topic);
        let action = Action { principal, groups: groups_of(token.as_deref()), host: *host, operation, resource, name };
        broker.settings.authorizer().is_none_or(|settings| settings.allows(broker.image().acls(), &action))
    }
}

/// What remains of a request after the check of its client's permissions.
pub(crate) enum Authorization<T> {
    /// Everything was allowed.
    Granted,
    /// The rest is handled; then the refused parts are added to the response.
    Partly(Refusals<T>),
    /// Nothing remains.
    Refused(T),
}

/// Changes a response before it is sent.
pub(crate) type Completion<T> = Box<dyn FnOnce(&mut T) + Send>;

/// Completes the response to the rest of a request.
pub(crate) struct Refusals<T> {
    /// Removes what the client may not see from the response, and adds the refused parts of the request.
    pub(crate) complete: Completion<T>,
    /// Whether the client may use a part of the request.
    pub(crate) has_rest: bool,
}

/// The items of a request that its client may not use.
pub(crate) struct RefusedItems<R> {
    /// As the response shows them.
    pub(crate) responses: Vec<R>,
    /// Whether the request has other items.
    pub(crate) has_rest: bool,
}

impl<R> RefusedItems<R> {
    /// The client may use all items.
    pub(crate) fn none() -> Self {
        Self { responses: Vec::new(), has_rest: true }
    }
}

impl<T: 'static> Authorization<T> {
    /// Everything, or nothing but this response.
    pub(crate) fn all_or(is_allowed: bool, refused: impl FnOnce() -> T) -> Self {
        if is_allowed { Self::Granted } else { Self::Refused(refused()) }
    }

    /// Adds `refused` to a list of the response.
    pub(crate) fn without<R: Send + 'static>(refused: RefusedItems<R>, list: fn(&mut T) -> &mut Vec<R>) -> Self {
        if refused.responses.is_empty() {
            return Self::Granted;
        }
        Self::visible(list, |_| true, refused)
    }

    /// Leaves only what the client may see in a list of the response: `show` reduces an item, or returns false if it is
    /// hidden. Then adds `refused`.
    ///
    /// `show` has to identify the item by its name. Its position says nothing, since handlers answer duplicates once and
    /// in another order.
    pub(crate) fn visible<R: Send + 'static>(
        list: fn(&mut T) -> &mut Vec<R>,
        show: impl Fn(&mut R) -> bool + Send + 'static,
        refused: RefusedItems<R>,
    ) -> Self {
        let RefusedItems { responses, has_rest } = refused;
        let complete = Box::new(move |response: &mut T| {
            let items = list(response);
            items.retain_mut(|item| show(item));
            items.extend(responses);
        });
        Self::Partly(Refusals { complete, has_rest })
    }
}

/// A request whose client needs permissions.
pub(crate) trait Authorize: Request {
    /// Removes the parts that the client may not use. Called only if there is an authorizer. By default everything is
    /// allowed, or the handler checks it.
    fn authorize(&mut self, _access: &Access, _version: i16) -> Authorization<Self::Response> {
        Authorization::Granted
    }

    /// Whether the allowed parts include one that only the receiving broker can execute. Then the request is not forwarded,
    /// even if the controller answers its API.
    fn needs_receiving_broker(&self) -> bool {
        false
    }
}

/// Moves the items for which `is_allowed` is false out of the list, as `refused` shows them in the response.
pub(crate) fn refuse<T, R>(
    items: &mut Vec<T>,
    mut is_allowed: impl FnMut(&T) -> bool,
    refused: impl FnMut(T) -> R,
) -> RefusedItems<R> {
    let responses = items.extract_if(.., |item| !is_allowed(item)).map(refused).collect();
    RefusedItems { responses, has_rest: !items.is_empty() }
}
