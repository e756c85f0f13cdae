// SPDX-License-Identifier: Apache-2.0
//! Has no code. Its manifest enables the Cargo features that the libraries of `odradek` have in a build of the whole workspace.
//!
//! Cargo unifies features only among the selected packages, and compiles a package again if it or any dependency has other
//! features. `make run` selects this package beside `odradek`, so `make test` reuses its build. `tidy` reports a feature that
//! is missing here. No package depends on this one, so releases have none of the features for tests.
