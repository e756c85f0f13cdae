// SPDX-License-Identifier: Apache-2.0
//! Checks that acknowledged changes to ACLs, credentials and quotas are never lost.

use std::collections::BTreeSet;

use odradek_metadata::Image;

use super::{Violation, ViolationKind};
use crate::cluster::workload::security::{SecurityChange, credential_number, has_acl, quota_number};

#[derive(Debug, Default)]
pub(in crate::cluster) struct SecurityChanges {
    /// Changes with an unknown outcome. They may take effect at any time.
    unknown: BTreeSet<u32>,
    acknowledged: BTreeSet<u32>,
}

impl SecurityChanges {
    pub(in crate::cluster) fn sent(&mut self, number: u32) {
        self.unknown.insert(number);
    }

    pub(in crate::cluster) fn acknowledged(&mut self, number: u32) {
        self.unknown.remove(&number);
        self.acknowledged.insert(number);
    }

    /// Checks the metadata at the end.
    pub(in crate::cluster) fn check(&self, image: &Image) -> Result<(), Violation> {
        let acknowledged =
            |change| self.acknowledged.iter().filter(move |number| SecurityChange::of_number(**number) == change);
        if let Some(number) = acknowledged(SecurityChange::NewAcl).find(|number| !has_acl(image, **number)) {
            return Err(Violation::new(
                ViolationKind::SecurityChangeLost,
                format!("the ACL of change {number} is missing"),
            ));
        }
        for (change, found) in
            [(SecurityChange::Credential, credential_number(image)), (SecurityChange::Quota, quota_number(image))]
        {
            let last = acknowledged(change).next_back().copied();
            if found != last && !found.is_some_and(|found| self.unknown.contains(&found)) {
                return Err(Violation::new(
                    ViolationKind::SecurityChangeLost,
                    format!("{change:?} is that of change {found:?}, not {last:?}"),
                ));
            }
        }
        Ok(())
    }
}
