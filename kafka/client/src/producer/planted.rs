// SPDX-License-Identifier: Apache-2.0
//! A bug that tests switch on to show that their checks find it. Product builds do not contain it.

/// Whether a partition keeps its producer id and sequence after a batch with an unknown outcome.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Planted {
    #[cfg(any(test, feature = "planted-bugs"))]
    pub(super) keeps_producer_id: bool,
}

impl Planted {
    #[cfg(any(test, feature = "planted-bugs"))]
    pub(super) fn keeps_producer_id(self) -> bool {
        self.keeps_producer_id
    }

    #[cfg(not(any(test, feature = "planted-bugs")))]
    #[allow(clippy::unused_self, reason = "the same call as with bugs")]
    pub(super) const fn keeps_producer_id(self) -> bool {
        false
    }
}
