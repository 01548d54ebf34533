#![cfg_attr(fuzzing, no_main)]

#[cfg(fuzzing)]
#[path = "../bodies/requests.rs"]
mod requests;

#[cfg(fuzzing)]
libfuzzer_sys::fuzz_target!(|data: &[u8]| requests::requests(data));

#[cfg(not(fuzzing))]
fn main() -> Result<(), &'static str> {
    Err("start this target with cargo fuzz: see testing/fuzz/README.md")
}
