// SPDX-License-Identifier: Apache-2.0
//! The properties of every history: no two brokers hold different committed records at one offset, and an epoch has
//! one active controller. Must not depend on how members decide.

use std::collections::BTreeMap;

use odradek_model::{BrokerIncarnation, ControllerEpoch, Offset};

use crate::{Violation, ViolationKind};

/// The committed records and the controllers, as members report them.
#[derive(Debug, Default)]
pub(super) struct Oracle {
    committed: Vec<u64>,
    controllers: BTreeMap<ControllerEpoch, BrokerIncarnation>,
}

impl Oracle {
    /// A broker reports that it holds these records from the offset on, and that they are committed.
    pub(super) fn commit(
        &mut self,
        broker: &BrokerIncarnation,
        from: Offset,
        records: &[u64],
    ) -> Result<(), Violation> {
        for (offset, record) in (from as usize..).zip(records) {
            match self.committed.get(offset) {
                Some(other) if other != record => {
                    let reason = format!("{broker} committed {record:x} at {offset}, where {other:x} was committed");
                    return Err(Violation::new(ViolationKind::CommittedMetadataDiffers, reason));
                }
                Some(_) => {}
                None if offset == self.committed.len() => self.committed.push(*record),
                None => {
                    return Err(Violation::new(
                        ViolationKind::CommittedMetadataDiffers,
                        format!("{broker} left a gap before {offset}"),
                    ));
                }
            }
        }
        Ok(())
    }

    /// A broker became active controller. It may learn so late that it lacks records that were committed since.
    pub(super) fn lead(&mut self, broker: &BrokerIncarnation, epoch: ControllerEpoch) -> Result<(), Violation> {
        match self.controllers.insert(epoch, broker.clone()) {
            Some(other) => Err(Violation::new(
                ViolationKind::TwoControllersInEpoch,
                format!("{other} and {broker} both lead epoch {epoch}"),
            )),
            None => Ok(()),
        }
    }
}
