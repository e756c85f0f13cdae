// SPDX-License-Identifier: Apache-2.0
//! The field conversions and errors that the ACL requests share. In Kafka's enums, two numbers stand for no specific
//! value: 0 means unknown and 1 means any.
use odradek_metadata::AclError;
use odradek_model::Principal;
use odradek_net::ConnectionContext;
use odradek_security::acl::{PatternFilter, PatternType};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{ACL_FILTER_ANY, ACL_FILTER_MATCH};

use super::ApiError;
use crate::broker::Broker;
use crate::error_table::acl_code;

/// Refuses requests about ACLs without an authorizer, as Kafka does. Only the operator may store them before: otherwise the first
/// broker with an authorizer would deny everything.
pub(crate) fn check_enabled(broker: &Broker, connection: &ConnectionContext) -> Result<(), ApiError> {
    if broker.settings.authorizer().is_none() && connection.principal().kind != Principal::OPERATOR {
        return Err((ErrorCode::SecurityDisabled, "no authorizer is configured (authorizer.class.name)".to_owned()));
    }
    Ok(())
}

/// The error of an ACL or filter that the controller refused.
#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub(crate) fn acl_error(error: AclError) -> ApiError {
    (acl_code(&error), error.to_string())
}

/// The value with this id. `name` is that of the field, for the error message.
pub(crate) fn value<T>(name: &str, id: i8, from_id: impl Fn(i8) -> Option<T>) -> Result<T, ApiError> {
    from_id(id).ok_or_else(|| (ErrorCode::InvalidRequest, format!("invalid {name} {id}")))
}

/// The value with this id in a filter; `None` for any.
pub(crate) fn filter_value<T>(name: &str, id: i8, from_id: impl Fn(i8) -> Option<T>) -> Result<Option<T>, ApiError> {
    if id == ACL_FILTER_ANY { Ok(None) } else { value(name, id, from_id).map(Some) }
}

/// The pattern type in a filter.
pub(crate) fn filter_pattern(id: i8) -> Result<PatternFilter, ApiError> {
    match id {
        ACL_FILTER_ANY => Ok(PatternFilter::Any),
        ACL_FILTER_MATCH => Ok(PatternFilter::Match),
        id => value("pattern type", id, PatternType::from_id).map(PatternFilter::Only),
    }
}
