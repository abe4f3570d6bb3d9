//! A real Prometheus for one test.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use super::scrape::{get, port};
use super::{wait_until, write_file};

/// A running server, with its data in `tsdb` under the test directory.
pub struct Prometheus {
    child: Child,
    /// The port of the HTTP API.
    pub port: u16,
}

impl Prometheus {
    /// Like [`Prometheus::with_features`], with exemplars, and with native histograms in place of buckets.
    pub fn start(dir: &Path, targets: &[u16]) -> Prometheus {
        Prometheus::with_features(dir, targets, "native-histograms,exemplar-storage")
    }

    /// Starts a Prometheus that scrapes these ports and evaluates the directory's `*.rules.yml` every 500 ms, and accepts remote writes.
    pub fn with_features(dir: &Path, targets: &[u16], features: &str) -> Prometheus {
        let port = port();
        let targets: Vec<String> = targets.iter().map(|target| format!("'127.0.0.1:{target}'")).collect();
        // In version 3, a setting has replaced the feature.
        let is_version_3 =
            std::env::var("MCPP_TEST_PROMETHEUS_VERSION").is_ok_and(|version| version.starts_with("3."));
        let native =
            if is_version_3 && features.contains("native") { ", scrape_native_histograms: true" } else { "" };
        let config = format!(
            "global: {{ scrape_interval: 500ms, scrape_timeout: 500ms, evaluation_interval: 500ms{native} }}\n\
             rule_files: ['*.rules.yml']\n\
             scrape_configs: [ {{ job_name: scraped, static_configs: [ {{ targets: [{}] }} ] }} ]\n",
            targets.join(", ")
        );
        let config = write_file(dir, "prometheus.yml", config);
        let log = std::fs::File::create(dir.join("prometheus.log")).unwrap();
        let child = Command::new("prometheus")
            .arg(format!("--config.file={config}"))
            .arg(format!("--storage.tsdb.path={}", dir.join("tsdb").display()))
            .arg(format!("--web.listen-address=127.0.0.1:{port}"))
            .arg("--web.enable-remote-write-receiver")
            .arg(format!("--enable-feature={features}"))
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("prometheus is there: tests/services/up installs it");
        let server = Prometheus { child, port };
        wait_until("Prometheus", || get(port, "/-/ready").is_some());
        server
    }

    /// Posts a query to an API path.
    pub fn api_query(&self, path: &str, query: &str) -> Value {
        let url = format!("http://127.0.0.1:{}{path}", self.port);
        let query = format!("query={query}");
        let answer = Command::new("curl").args(["-sS", "--data-urlencode", &query, &url]).output().unwrap();
        serde_json::from_slice(&answer.stdout).unwrap()
    }

    /// The single value of a query; `None` if the result is empty.
    pub fn value(&self, query: &str) -> Option<f64> {
        let answer = self.api_query("/api/v1/query", query);
        assert_eq!(answer["status"], "success", "{query}: {answer}");
        let found = answer["data"]["result"].as_array().unwrap();
        assert!(found.len() < 2, "{query}: {answer}");
        found.first()?["value"][1].as_str()?.parse().ok()
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
