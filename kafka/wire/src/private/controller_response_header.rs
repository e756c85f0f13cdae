// SPDX-License-Identifier: Apache-2.0
//! Common fields of all responses of the controller to other brokers.

use odradek_wire_derive::Wire;

/// State of the controller, and the end of the metadata that its response depends on (coordination.md, "Committed
/// reads").
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ControllerResponseHeader {
    /// Error code: 0; 41 not the controller; 89 overloaded, not executed; 7 outcome unknown.
    pub error_code: i16,
    /// Epoch of the responding controller. With error 41, of the current controller, if known.
    pub controller_epoch: i64,
    /// With error 41 the broker id of the current controller, or -1.
    #[wire(default = -1)]
    pub controller_id: i32,
    /// End offset of the metadata that the response depends on.
    pub end_offset: i64,
}
