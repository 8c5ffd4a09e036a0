//! Fuzzes every provider with arbitrary requests. Turning a request into a handler's input must never panic or be slow.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    hookgate::receive_any(bytes);
});
