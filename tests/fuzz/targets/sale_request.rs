#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    qiang_api::check_sale_request(input);
});
