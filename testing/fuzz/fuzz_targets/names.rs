#![cfg_attr(fuzzing, no_main)]

#[cfg(fuzzing)]
libfuzzer_sys::fuzz_target!(|data: &[u8]| everlock_testkit::fuzz::names(data));

#[cfg(not(fuzzing))]
fn main() -> Result<(), &'static str> {
    Err("start this target with cargo fuzz: see testing/fuzz/README.md")
}
