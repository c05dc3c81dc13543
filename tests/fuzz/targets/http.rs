#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    qiang_node::check_http(input);
});
