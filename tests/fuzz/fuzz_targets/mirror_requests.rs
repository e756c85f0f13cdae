// SPDX-License-Identifier: Apache-2.0
//! The libFuzzer program of [`odradek_fuzz::mirror_requests`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| odradek_fuzz::run(odradek_fuzz::mirror_requests::check, input));
