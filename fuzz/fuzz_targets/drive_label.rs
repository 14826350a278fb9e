#![no_main]
libfuzzer_sys::fuzz_target!(|data: &[u8]| minikv_fuzz::drive_label(data));
