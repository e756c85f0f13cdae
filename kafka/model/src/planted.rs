// SPDX-License-Identifier: Apache-2.0
//! The switch for planted bugs: deliberate bugs that tests switch on, to prove that their checks find them.
//!
//! Each crate names its bugs in an enum `PlantedBug`, in its own `planted.rs`. `docs/design/testing.md` explains how to
//! add one.

/// The planted bug that is switched on, if any. `B` is the `PlantedBug` enum of a crate.
///
/// Only tests enable the feature `planted-bugs`. Without it, this type takes no memory, no bug can be switched on, and the
/// compiler removes the code of each bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Planted<B> {
    /// The bug that a test has switched on.
    #[cfg(feature = "planted-bugs")]
    pub bug: Option<B>,
    #[cfg(not(feature = "planted-bugs"))]
    bug: std::marker::PhantomData<B>,
}

#[cfg(feature = "planted-bugs")]
impl<B: Copy + PartialEq> Planted<B> {
    /// Whether `bug` is switched on.
    pub fn has(self, bug: B) -> bool {
        self.bug == Some(bug)
    }
}

#[cfg(not(feature = "planted-bugs"))]
impl<B: Copy + PartialEq> Planted<B> {
    /// Always false, because this build contains no planted bugs.
    pub const fn has(self, _bug: B) -> bool {
        false
    }
}

#[cfg(not(feature = "planted-bugs"))]
const _: () = assert!(size_of::<Planted<u8>>() == 0);

/// No bug is switched on.
impl<B> Default for Planted<B> {
    fn default() -> Self {
        #[cfg(feature = "planted-bugs")]
        let bug = None;
        #[cfg(not(feature = "planted-bugs"))]
        let bug = std::marker::PhantomData;
        Self { bug }
    }
}
