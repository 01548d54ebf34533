//! Chooses the programs and the SDK of a run, so that it can test another version, alone or beside this one.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use clap::Args;

#[derive(Args, Clone, Debug)]
pub(crate) struct Programs {
    /// The `everlock` program for all proxies and commands, in place of the one beside this program
    #[arg(long, value_parser = Program::parse)]
    program: Option<Program>,
    /// The `everlock` program of another version, for some of the proxies
    #[arg(long, value_name = "PROGRAM", value_parser = Program::parse)]
    mixed_with: Option<Program>,
    /// With --mixed-with: the number of proxies that run it. At least one does not
    #[arg(long, value_name = "N", default_value_t = 1, requires = "mixed_with")]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=2))]
    mixed_proxies: u8,
}

#[derive(Clone, Debug)]
struct Program {
    path: PathBuf,
}

impl Programs {
    /// The program of one of `count` proxies. The last ones run the other version.
    pub(crate) fn of_proxy(&self, number: usize, count: usize) -> PathBuf {
        let is_other = number > 0 && number + usize::from(self.mixed_proxies) >= count;
        let program = self.mixed_with.as_ref().filter(|_| is_other).or(self.program.as_ref());
        program.map_or_else(|| this_program().with_file_name("everlock"), |it| it.path.clone())
    }

    pub(crate) fn announce(&self) {
        if let Some(program) = &self.program {
            println!("chaos: the program is {}", program.path.display());
        }
        if let Some(other) = &self.mixed_with {
            println!("chaos: mixed with {}", other.path.display());
        }
    }
}

impl Program {
    /// Asks the program before the run begins.
    fn parse(path: &str) -> Result<Self, String> {
        let path = fs::canonicalize(path).map_err(|error| error.to_string())?;
        let help = Command::new(&path).args(["cluster", "init", "--help"]).output();
        let help = help.map_err(|error| error.to_string())?;
        if !help.status.success() {
            return Err("it has no command `cluster init`: give the path of `everlock`".to_owned());
        }
        Ok(Self { path })
    }
}

pub(crate) fn this_program() -> PathBuf {
    std::env::current_exe().unwrap()
}

/// Checks the directory of an SDK before the run begins.
pub(crate) fn built_sdk(directory: &str) -> Result<PathBuf, String> {
    let directory = fs::canonicalize(directory).map_err(|error| error.to_string())?;
    let is_built = directory.join("dist/esm/index.js").is_file();
    is_built.then_some(directory).ok_or_else(|| "it has no build: run `npm run build` there".into())
}
