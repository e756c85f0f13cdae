// SPDX-License-Identifier: Apache-2.0
//! Checks what Argo CD, Flux and Kustomize make of Odradek's resources, and the samples in `manifests/gitops`. The tests
//! that need Go modules are ignored; `make check-gitops` runs all.
//!
//! With `UPDATE_EXPECTED=1`, the life cycles rewrite the test data of the health script.

mod diff;
mod evaluation;
mod kubectl;
mod life_cycles;
mod operator;
mod recording;
mod samples;
mod scripts;
mod workers;
