#![no_main]
use mcpp_fuzz::source_protocols::{check, seeds};
libfuzzer_sys::fuzz_target!(init: mcpp_fuzz::write_seeds(seeds), |input: &[u8]| check(input));
