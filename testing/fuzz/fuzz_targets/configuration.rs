#![cfg_attr(fuzzing, no_main)]

#[cfg(fuzzing)]
#[path = "../bodies/configuration.rs"]
mod configuration;

#[cfg(fuzzing)]
libfuzzer_sys::fuzz_target!(|data: &[u8]| configuration::configuration(data));

#[cfg(not(fuzzing))]
fn main() -> Result<(), &'static str> {
    Err("start this target with cargo fuzz: see testing/fuzz/README.md")
}
