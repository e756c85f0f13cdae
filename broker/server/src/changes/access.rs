// SPDX-License-Identifier: Apache-2.0
//! The changes of ACLs, users and quotas.
use std::collections::BTreeSet;
use std::fmt::Debug;

use odradek_audit::Fields;
use odradek_metadata::Image;
use odradek_security::acl::{Operation, PatternType, Permission, ResourceType};
use odradek_security::sasl::ScramMechanism;
use odradek_wire::ApiKey;
use odradek_wire::messages::{
    ACL_FILTER_ANY, AclCreationResult, AlterClientQuotasRequest, AlterClientQuotasResponse,
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
    AlterationResult, AlteredEntity, CreateAclsRequest, CreateAclsResponse, DeleteAclsFilterResult, DeleteAclsRequest,
    DeleteAclsResponse,
};

use super::{Changes, Rejection, listed};
use crate::audit::{ChangeSet, Resource, Results, resource_name};

/// An ACL or a filter, with the ids of a message.
struct AclFields<'a> {
    resource: i8,
    name: Option<&'a str>,
    pattern: i8,
    principal: Option<&'a str>,
    host: Option<&'a str>,
    operation: i8,
    permission: i8,
}

impl AclFields<'_> {
    /// The resource is the one that the ACL protects, so that a search for a topic also finds the changes of its permissions.
    fn describe(&self) -> (Resource, Fields) {
        fn name(id: i8, value: Option<impl Debug>) -> String {
            let other = || if id == ACL_FILTER_ANY { "Any".to_owned() } else { id.to_string() };
            value.map_or_else(other, |value| format!("{value:?}"))
        }
        let resource = ResourceType::from_id(self.resource).map_or("any", resource_name);
        let rule = format!(
            "{} {} from {}",
            name(self.permission, Permission::from_id(self.permission)),
            name(self.operation, Operation::from_id(self.operation)),
            self.host.unwrap_or("any host"),
        );
        let details = Fields::default()
            .text("pattern", &name(self.pattern, PatternType::from_id(self.pattern)))
            .optional_text("aclPrincipal", self.principal)
            .text("acl", &rule);
        (Resource::new(resource, self.name.unwrap_or_default()), details)
    }
}

impl Changes for CreateAclsRequest {
    fn describe(&self, _image: &Image, changes: &mut ChangeSet) {
        for (place, acl) in self.creations.iter().enumerate() {
            let fields = AclFields {
                resource: acl.resource_type,
                name: Some(&acl.resource_name),
                pattern: acl.resource_pattern_type,
                principal: Some(&acl.principal),
                host: Some(&acl.host),
                operation: acl.operation,
                permission: acl.permission_type,
            };
            let (resource, details) = fields.describe();
            changes.add(&resource.with_key(&place), &details);
        }
    }

    fn results(response: &CreateAclsResponse, results: &mut Results) {
        response.results.iter().enumerate().for_each(|(place, acl)| results.add(&place, acl.error_code));
    }

    fn rejected(self, _version: i16, rejection: &Rejection) -> CreateAclsResponse {
        let result = |place| AclCreationResult { error_code: rejection.code, error_message: rejection.message(place) };
        CreateAclsResponse { results: (0..self.creations.len()).map(result).collect(), throttle_time_ms: 0 }
    }
}

impl Changes for DeleteAclsRequest {
    fn describe(&self, _image: &Image, changes: &mut ChangeSet) {
        for (place, filter) in self.filters.iter().enumerate() {
            let fields = AclFields {
                resource: filter.resource_type_filter,
                name: filter.resource_name_filter.as_deref(),
                pattern: filter.pattern_type_filter,
                principal: filter.principal_filter.as_deref(),
                host: filter.host_filter.as_deref(),
                operation: filter.operation,
                permission: filter.permission_type,
            };
            let (resource, details) = fields.describe();
            changes.add(&resource.with_key(&place), &details.flag("filter"));
        }
    }

    /// The controller limits the ACLs that one request deletes, and with them these lines.
    fn results(response: &DeleteAclsResponse, results: &mut Results) {
        for (place, filter) in response.filter_results.iter().enumerate() {
            results.add(&place, filter.error_code);
            for acl in &filter.matching_acls {
                let fields = AclFields {
                    resource: acl.resource_type,
                    name: Some(&acl.resource_name),
                    pattern: acl.pattern_type,
                    principal: Some(&acl.principal),
                    host: Some(&acl.host),
                    operation: acl.operation,
                    permission: acl.permission_type,
                };
                let (resource, details) = fields.describe();
                results.add_effect(resource.change(ApiKey::DeleteAcls, &details));
            }
        }
    }

    fn rejected(self, _version: i16, rejection: &Rejection) -> DeleteAclsResponse {
        let result = |place| DeleteAclsFilterResult {
            error_code: rejection.code,
            error_message: rejection.message(place),
            matching_acls: Vec::new(),
        };
        DeleteAclsResponse { filter_results: (0..self.filters.len()).map(result).collect(), throttle_time_ms: 0 }
    }
}

impl Changes for AlterUserScramCredentialsRequest {
    fn describe(&self, _image: &Image, changes: &mut ChangeSet) {
        let deleted = self.deletions.iter().map(|one| (&one.name, one.mechanism, "deleted"));
        for (user, mechanism, what) in
            deleted.chain(self.upsertions.iter().map(|one| (&one.name, one.mechanism, "set")))
        {
            let mechanism = ScramMechanism::from_id(mechanism).map(ScramMechanism::name);
            let details = Fields::default().text("credential", what).optional_text("mechanism", mechanism);
            changes.add(&Resource::new("user", user), &details);
        }
    }

    fn results(response: &AlterUserScramCredentialsResponse, results: &mut Results) {
        response.results.iter().for_each(|one| results.add(&one.user, one.error_code));
    }

    fn rejected(self, _version: i16, rejection: &Rejection) -> AlterUserScramCredentialsResponse {
        let deleted = self.deletions.iter().map(|one| &*one.name);
        let users: BTreeSet<&str> = deleted.chain(self.upsertions.iter().map(|one| &*one.name)).collect();
        let results = users.into_iter().enumerate().map(|(place, user)| AlterUserScramCredentialsResult {
            user: user.into(),
            error_code: rejection.code,
            error_message: rejection.message(place),
        });
        AlterUserScramCredentialsResponse { results: results.collect(), throttle_time_ms: 0 }
    }
}

impl Changes for AlterClientQuotasRequest {
    fn describe(&self, _image: &Image, changes: &mut ChangeSet) {
        for (place, entry) in self.entries.iter().enumerate().filter(|_| !self.validate_only) {
            let parts =
                entry.entity.iter().map(|part| (&part.entity_type, part.entity_name.as_deref().unwrap_or("(default)")));
            let resource =
                Resource::new("quota", &listed(parts.map(|(kind, name)| format!("{kind}={name}")))).with_key(&place);
            for operation in &entry.ops {
                let value = (!operation.remove).then(|| operation.value.to_string());
                changes.add(
                    &resource,
                    &Fields::default().text("setting", &operation.key).optional_text("new", value.as_deref()),
                );
            }
        }
    }

    fn results(response: &AlterClientQuotasResponse, results: &mut Results) {
        response.entries.iter().enumerate().for_each(|(place, entry)| results.add(&place, entry.error_code));
    }

    fn rejected(self, _version: i16, rejection: &Rejection) -> AlterClientQuotasResponse {
        let result = |(place, entry): (usize, AlteredEntity)| AlterationResult {
            error_code: rejection.code,
            error_message: rejection.message(place),
            entity: entry.entity,
        };
        AlterClientQuotasResponse {
            entries: self.entries.into_iter().enumerate().map(result).collect(),
            throttle_time_ms: 0,
        }
    }
}
