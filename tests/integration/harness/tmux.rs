//! A shell in a private tmux server, for full-screen commands.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::wait_for;

/// A tmux server with one pane; killed when dropped.
pub struct Tmux {
    socket: PathBuf,
}

impl Tmux {
    /// Runs a shell script at 80x24 in `dir`, with `$MCPP` set to the binary. The pane outlives the script.
    pub fn start(dir: &Path, script: &str) -> Tmux {
        let (tmux, script) = (Tmux { socket: dir.join("tmux") }, format!("{script}; exec sleep 600"));
        tmux.run(&["new-session", "-d", "-x80", "-y24", "-c", dir.to_str().unwrap(), "sh", "-c", &script]);
        tmux
    }

    fn command(&self) -> Command {
        let mut command = Command::new("tmux");
        command.args(["-u", "-f/dev/null", "-S"]).arg(&self.socket).env_clear();
        command.env("PATH", std::env::var_os("PATH").unwrap());
        command.envs([("MCPP", super::BINARY), ("LANG", "C.UTF-8"), ("TZ", "UTC")]);
        command
    }

    /// Runs a tmux command and returns its output.
    pub fn run(&self, args: &[&str]) -> String {
        let output = self.command().args(args).output().expect("tmux is missing: run tests/services/up");
        assert!(output.status.success(), "tmux {args:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// The text on the screen.
    pub fn screen(&self) -> String {
        self.run(&["capture-pane", "-p"])
    }

    /// Waits until the screen matches a regular expression, in which `^` and `$` match at each line.
    pub fn expect(&self, pattern: &str) -> String {
        let regex = regex::Regex::new(&format!("(?m){pattern}")).unwrap();
        wait_for(pattern, || {
            std::thread::sleep(Duration::from_millis(40));
            Some(self.screen()).filter(|screen| regex.is_match(screen))
        })
    }

    /// Sends space-separated key names or texts, then waits for `pattern`.
    pub fn press(&self, keys: &str, pattern: &str) -> String {
        self.run(&["send-keys"].into_iter().chain(keys.split(' ')).collect::<Vec<_>>());
        self.expect(pattern)
    }

    /// Clicks on the first occurrence of `text`, then waits for `pattern`.
    pub fn click(&self, text: &str, pattern: &str) {
        let screen = self.expect(&regex::escape(text));
        let before = screen.split(text).next().unwrap();
        let (x, y) = (before.rsplit('\n').next().unwrap().chars().count() + 1, before.split('\n').count());
        self.press(&format!("\x1b[<0;{x};{y}M\x1b[<0;{x};{y}m"), pattern);
    }

    /// Resizes the terminal.
    pub fn resize(&self, columns: u16, lines: u16) {
        self.run(&["resize-window", &format!("-x{columns}"), &format!("-y{lines}")]);
    }
}

impl Drop for Tmux {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Ok(output) = self.command().args(["capture-pane", "-p"]).output()
        {
            println!("{}", String::from_utf8_lossy(&output.stdout));
        }
        drop(self.command().arg("kill-server").output());
    }
}
