//! Fuzzes the reading and writing of a body by a forward's script.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    hookgate::transform_any(bytes);
});
