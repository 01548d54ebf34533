//! A program in a pseudo-terminal. Tests type keys and read the output.
//!
//! As with a login shell, the program leads its own session and the terminal is its controlling terminal. So
//! keys such as Ctrl-C send signals, job control works, and a hang-up sends SIGHUP.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::process::{Child, ExitStatus, Stdio};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

use crate::process::{command, exit};
use crate::wait::eventually;

/// A terminal. Dropping it hangs up and kills the program.
#[derive(Debug)]
pub struct Terminal {
    master: Option<File>,
    program: Child,
    shown: Mutex<Vec<u8>>,
}

impl Terminal {
    /// Starts a program in a new terminal. It inherits the environment without the variables `EVERLOCK_…`,
    /// plus `envs`.
    pub fn start(program: impl AsRef<OsStr>, args: &[&str], envs: &[(&str, &str)]) -> Self {
        let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("there are terminals");
        // On macOS, `openpt` has no flag for this.
        fcntl_setfd(&master, FdFlags::CLOEXEC).expect("the terminal is ours");
        grantpt(&master).expect("the terminal is ours");
        unlockpt(&master).expect("the terminal is ours");
        let name = ptsname(&master, Vec::new()).expect("the terminal has a name");
        let path = OsStr::new(name.to_str().expect("a terminal's name is plain"));
        let slave = File::options().read(true).write(true).open(path);
        let slave: OwnedFd = slave.expect("the terminal opens").into();
        let end = || Stdio::from(slave.try_clone().expect("there are descriptors"));
        // `setsid --ctty` makes this terminal the controlling terminal of the new session.
        let program = command("setsid")
            // The program must not inherit ignored signals from this process.
            .args(["--ctty", "env", "--default-signal"])
            .arg(program)
            .args(args)
            .envs(envs.iter().copied())
            .stdin(end())
            .stdout(end())
            .stderr(end())
            .spawn()
            .expect("setsid starts");
        // So that `shown` can read the new output without waiting for more.
        fcntl_setfl(&master, OFlags::NONBLOCK).expect("a terminal need not block");
        Self { master: Some(File::from(master)), program, shown: Mutex::default() }
    }

    /// Types these keys: `\r` is Return, `\x03` Ctrl-C, `\x1a` Ctrl-Z, `\x1c` `Ctrl-\`.
    pub fn type_keys(&mut self, keys: &str) {
        let master = self.master.as_mut().expect("the terminal is connected");
        master.write_all(keys.as_bytes()).expect("keys are taken");
    }

    /// Sets the size of the terminal.
    pub fn resize(&self, rows: u16, columns: u16) {
        let size = Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
        let master = self.master.as_ref().expect("the terminal is connected");
        tcsetwinsize(master, size).expect("the terminal has a size");
    }

    /// The output so far, including the echo of the keys.
    pub fn shown(&self) -> String {
        let mut shown = self.shown.lock();
        if let Some(mut master) = self.master.as_ref() {
            // This appends the new output. It always ends with an error, since the terminal does not block.
            let _ = master.read_to_end(&mut shown);
        }
        String::from_utf8_lossy(&shown).into_owned()
    }

    /// Waits until the output contains this text. Panics with the output if the timeout passes.
    pub async fn until_shown(&self, text: &str, timeout: Duration) {
        let came = eventually(timeout, || {
            let came = self.shown().contains(text);
            async move { came }
        });
        assert!(came.await, "{text:?} is missing; the output:\n{}", self.shown());
    }

    /// Closes the terminal. The program receives SIGHUP.
    pub fn hang_up(&mut self) {
        self.master = None;
    }

    /// Waits for the end of the program. It must not print more than a few lines in this time.
    pub async fn wait_exit(&mut self, timeout: Duration) -> ExitStatus {
        let status = exit(&mut self.program, timeout).await;
        status.unwrap_or_else(|| panic!("still running; the output:\n{}", self.shown()))
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.hang_up();
        let _ = self.program.kill();
        let _ = self.program.wait();
    }
}
