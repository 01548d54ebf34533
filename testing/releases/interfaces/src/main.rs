//! Lists the interfaces of everlock as lines, and compares them with the listings of its releases.
//! `testing/releases/interfaces/check` runs this program.

mod listing;
mod program;
mod rust;

use std::path::Path;
use std::process::ExitCode;

use listing::{Lines, Release};
use program::Program;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const USAGE: &str = "usage: everlock-compat list rust RUSTDOC_JSON
       everlock-compat check rust RUSTDOC_JSON LISTING…
       everlock-compat list program EVERLOCK [HINT…]
       everlock-compat check program EVERLOCK LISTING…";

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    match run(&arguments) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

/// Returns whether nothing is missing.
fn run(arguments: &[&str]) -> Result<bool> {
    match *arguments {
        ["list", "rust", json] => {
            listing::print(&rust::Api::read(Path::new(json))?.promised()?);
            Ok(true)
        }
        ["check", "rust", json, ref listings @ ..] if !listings.is_empty() => {
            let api = rust::Api::read(Path::new(json))?;
            // A type may have another name in each release.
            listings.iter().try_fold(true, |is_kept, listing| {
                Ok(check(&[listing], |promised| api.offered(promised))? && is_kept)
            })
        }
        ["list", "program", program, ref hints @ ..] => {
            let hints = hints.iter().map(|hint| (*hint).to_owned()).collect();
            listing::print(&Program::new(Path::new(program))?.interface(&hints)?);
            Ok(true)
        }
        ["check", "program", program, ref listings @ ..] if !listings.is_empty() => {
            check(listings, |promised| Program::new(Path::new(program))?.interface(promised))
        }
        _ => Err(USAGE.into()),
    }
}

/// `offer` gets the lines of all listings as hints.
fn check(listings: &[&str], offer: impl FnOnce(&Lines) -> Result<Lines>) -> Result<bool> {
    let releases = listings.iter().map(|path| Release::read(Path::new(path)));
    let releases = releases.collect::<Result<Vec<_>>>()?;
    let hints: Lines = releases.iter().flat_map(|release| release.lines.clone()).collect();
    let offered = offer(&hints)?;
    let broken = releases.iter().filter(|release| !release.report(&offered));
    Ok(broken.count() == 0)
}
