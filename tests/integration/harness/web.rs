//! A client of the dashboard's API, and the runner of the browser tests.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use serde_json::Value;

use super::{Mcpp, Process, wait_for};

/// Runs one set of the tests in `web/test/`.
pub fn run_in_browser(set: &str) {
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/web/check"));
    let output = command.arg(set).env("MCPP", super::BINARY).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&text));
}

/// The cursor of a line.
pub fn cursor(line: &Value) -> String {
    format!("{}_{}", line["time"].as_str().unwrap(), line["id"].as_str().unwrap())
}

/// A process that serves the dashboard.
pub struct Dashboard {
    pub process: Process,
    url: String,
    token: String,
}

impl Dashboard {
    /// Starts a command, and waits for its link.
    pub fn start(command: Mcpp) -> Dashboard {
        let mut process = command.start();
        let (url, token) = wait_for("the link", || {
            assert!(process.is_running(), "{}", process.stderr_so_far());
            let text = process.stderr_so_far();
            let (url, path) = text
                .split_once("the dashboard is at ")?
                .1
                .split_once('\n')?
                .0
                .split_once(" and its token is in ")?;
            Some((url.to_owned(), std::fs::read_to_string(path).unwrap().trim().to_owned()))
        });
        Dashboard { process, url, token }
    }

    /// `target` is a route, and parameters that are not encoded yet.
    fn curl(&self, target: &str) -> Command {
        let (route, params) = target.split_once('?').unwrap_or((target, ""));
        let mut curl = Command::new("curl");
        curl.args([
            "--silent",
            "--no-buffer",
            "--noproxy",
            "*",
            "--max-time",
            "600",
            "--oauth2-bearer",
            &self.token,
        ]);
        curl.args(["--cacert", concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/tls/ca.pem")]);
        curl.args(params.split_terminator('&').flat_map(|pair| ["--get", "--data-urlencode", pair]));
        curl.arg(format!("{}api/{route}", self.url));
        curl
    }

    /// The body of a response, or null if there is none.
    pub fn get(&self, target: &str) -> Value {
        serde_json::from_str(&self.get_text(target)).unwrap_or_default()
    }

    /// The body of a response.
    pub fn get_text(&self, target: &str) -> String {
        String::from_utf8(self.curl(target).output().unwrap().stdout).unwrap()
    }

    /// Requests a change.
    pub fn post(&self, route: &str) -> Value {
        let output =
            self.curl(route).args(["--header", "Content-Type: application/json", "--data", "{}"]).output();
        serde_json::from_slice(&output.unwrap().stdout).unwrap()
    }

    /// The texts of `GET lines`.
    pub fn texts(&self, params: &str) -> Vec<String> {
        let page = self.get(&format!("lines?{params}"));
        let lines = page["lines"].as_array().unwrap_or_else(|| panic!("{page}"));
        lines.iter().map(|line| line["text"].as_str().unwrap().to_owned()).collect()
    }

    /// The data of a stream's first event.
    pub fn first_event(&self, params: &str) -> String {
        let mut curl = self.curl(&format!("stream?{params}")).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(curl.stdout.take().unwrap()).lines().map_while(Result::ok);
        let first = lines.find(|line| line.starts_with("data: ")).unwrap();
        curl.kill().and_then(|()| curl.wait()).unwrap();
        first
    }

    /// Opens a stream, and returns the data of the events after the first.
    pub fn stream(&self, params: &str) -> impl Iterator<Item = Value> + use<> {
        let mut curl = self.curl(&format!("stream?{params}")).stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(curl.stdout.take().unwrap()).lines().map_while(Result::ok);
        std::thread::spawn(move || curl.wait());
        let mut events = lines.filter_map(|line| serde_json::from_str(line.strip_prefix("data: ")?).ok());
        events.next().unwrap();
        events
    }
}
