// SPDX-License-Identifier: Apache-2.0
//! Creates and deletes access control lists (`AclControlManager` in Kafka).

use std::collections::{BTreeMap, BTreeSet};

use odradek_security::acl::{Acl, AclFilter, InvalidAcl};
use thiserror::Error;

use super::capacity::{CapacityError, Headroom};
use super::{ControllerSettings, Decision};
use crate::Image;
use crate::image::acl_record;

/// Maximum number of ACLs that a request creates or deletes, and of filters (`MAX_RECORDS_PER_USER_OP`).
const MAX_ACLS: usize = 10_000;
/// Maximum length of the names, principals and hosts of these ACLs together. With 50 bytes of numbers and lengths for
/// each ACL, a batch is under 9 MiB, within [`MAX_BATCH_BYTES`](crate::MAX_BATCH_BYTES).
const MAX_TEXT_BYTES: usize = 8 << 20;
/// Maximum number of ACLs that the filters of a request are compared with, together: some 50 ms. A filter without a name
/// reads all ACLs, and the largest metadata has a quarter of this number.
const MAX_COMPARISONS: usize = 2_000_000;

/// Creates ACLs. Those that exist already stay.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateAcls {
    pub acls: Vec<Acl>,
}

/// Deletes ACLs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeleteAcls {
    /// Select the ACLs.
    pub filters: Vec<AclFilter>,
}

/// Why an ACL was not created, or the ACLs of a filter were not deleted.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum AclError {
    /// `INVALID_REQUEST`, 42.
    #[error(transparent)]
    Invalid(#[from] InvalidAcl),
    /// `POLICY_VIOLATION`, 44. No ACL of the request was created.
    #[error("a request can create at most {MAX_ACLS} ACLs with {MAX_TEXT_BYTES} bytes of text")]
    TooManyCreated,
    /// `INVALID_REQUEST`, 42. No ACL was deleted.
    #[error("a request can delete at most {MAX_ACLS} ACLs with {MAX_TEXT_BYTES} bytes of text")]
    TooManyDeleted,
    /// `INVALID_REQUEST`, 42. No ACL was deleted.
    #[error("the filters of a request can be compared with at most {MAX_COMPARISONS} ACLs; send fewer filters")]
    TooManyComparisons,
    /// `POLICY_VIOLATION`, 44.
    #[error(transparent)]
    Capacity(#[from] CapacityError),
}

/// What a request may still create or delete.
struct Budget {
    acls: usize,
    text_bytes: usize,
}

impl Budget {
    const WHOLE: Self = Self { acls: MAX_ACLS, text_bytes: MAX_TEXT_BYTES };

    /// Returns whether there was enough left for the ACL.
    fn spend(&mut self, acl: &Acl) -> bool {
        let text_bytes = acl.name.len() + acl.principal.len() + acl.host.len();
        let (Some(acls), Some(rest)) = (self.acls.checked_sub(1), self.text_bytes.checked_sub(text_bytes)) else {
            return false;
        };
        *self = Self { acls, text_bytes: rest };
        true
    }
}

/// The reply has one result for each ACL.
pub(super) fn create(
    image: &Image,
    settings: &ControllerSettings,
    command: &CreateAcls,
) -> Decision<Vec<Result<(), AclError>>> {
    let mut budget = Budget::WHOLE;
    if !command.acls.iter().all(|acl| budget.spend(acl)) {
        return Decision { records: Vec::new(), reply: vec![Err(AclError::TooManyCreated); command.acls.len()] };
    }
    let mut headroom = Headroom::new(image, settings);
    let mut new = BTreeMap::new();
    let reply = command.acls.iter().map(|acl| {
        acl.check()?;
        if !image.acls().contains(acl) && !new.contains_key(acl) {
            let record = acl_record(acl, false);
            headroom.take_with_reserve(std::slice::from_ref(&record))?;
            new.insert(acl, record);
        }
        Ok(())
    });
    let reply = reply.collect();
    Decision { records: new.into_values().collect(), reply }
}

/// The reply has the deleted ACLs of each filter. An ACL that several filters select is in the result of each.
pub(super) fn delete(image: &Image, command: &DeleteAcls) -> Decision<Vec<Result<Vec<Acl>, AclError>>> {
    let refuse = |error: AclError| Decision { records: Vec::new(), reply: vec![Err(error); command.filters.len()] };
    if command.filters.len() > MAX_ACLS {
        return refuse(AclError::TooManyDeleted);
    }
    let mut budget = Budget::WHOLE;
    let mut comparisons = 0;
    let mut selected = Vec::with_capacity(command.filters.len());
    for filter in &command.filters {
        let mut of_filter = Vec::new();
        for acl in image.acls().candidates(filter) {
            comparisons += 1;
            // A single filter can always delete, however many ACLs there are.
            if comparisons > MAX_COMPARISONS && command.filters.len() > 1 {
                return refuse(AclError::TooManyComparisons);
            }
            if !filter.selects(acl) {
                continue;
            }
            if !budget.spend(acl) {
                return refuse(AclError::TooManyDeleted);
            }
            of_filter.push(acl.clone());
        }
        selected.push(of_filter);
    }
    let deleted: BTreeSet<&Acl> = selected.iter().flatten().collect();
    let records = deleted.into_iter().map(|acl| acl_record(acl, true)).collect();
    Decision { records, reply: selected.into_iter().map(Ok).collect() }
}
