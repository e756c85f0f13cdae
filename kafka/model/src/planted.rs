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

#[cfg(feature = "planted-bugs")]
thread_local! {
    static DEFAULT_BUG: std::cell::RefCell<Option<Box<dyn std::any::Any>>> = const { std::cell::RefCell::new(None) };
}

#[cfg(feature = "planted-bugs")]
impl<B: 'static> Planted<B> {
    /// Switches `bug` on in everything that `work` creates on the calling thread. This reaches the parts of a simulated
    /// broker that the broker creates itself.
    pub fn everywhere<T>(bug: B, work: impl FnOnce() -> T) -> T {
        struct SwitchOff;
        impl Drop for SwitchOff {
            fn drop(&mut self) {
                DEFAULT_BUG.set(None);
            }
        }
        DEFAULT_BUG.set(Some(Box::new(bug)));
        let _switch_off = SwitchOff;
        work()
    }
}

/// No bug is switched on, except within `Planted::everywhere`.
impl<B: Copy + 'static> Default for Planted<B> {
    fn default() -> Self {
        #[cfg(feature = "planted-bugs")]
        let bug = DEFAULT_BUG.with_borrow(|bug| bug.as_ref()?.downcast_ref().copied());
        #[cfg(not(feature = "planted-bugs"))]
        let bug = std::marker::PhantomData;
        Self { bug }
    }
}
