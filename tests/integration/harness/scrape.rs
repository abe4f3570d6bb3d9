//! Continuously scrapes a running mcpp and records event accounting errors.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// Scrapes `/metrics` in the background, across restarts of the process.
pub struct Scraper {
    port: u16,
    done: Arc<AtomicBool>,
    thread: Option<JoinHandle<(usize, Vec<String>)>>,
}

/// A free port below the ephemeral range (32768), so that no outgoing connection takes it while the process restarts.
///
/// Tests may run in separate processes. A UDP socket with the same number reserves the port until this one exits. It is
/// on another loopback address, so that the test can use UDP too.
pub fn port() -> u16 {
    let mut ports = (0..12_000).map(|next| 20_000 + ((std::process::id() * 16 + next) % 12_000) as u16);
    let reserve = |port: &u16| {
        let address = SocketAddr::from(([127, 0, 0, 1], *port));
        // The probe does not listen: a child that another test is starting holds it until its `exec`.
        let probe = tokio::net::TcpSocket::new_v4().unwrap();
        probe.set_reuseaddr(true).unwrap();
        UdpSocket::bind(("127.0.0.9", *port)).map(std::mem::forget).is_ok() && probe.bind(address).is_ok()
    };
    ports.find(reserve).expect("a free port")
}

/// The response body of a `GET`; `None` if the request fails or the response is incomplete.
pub fn get(port: u16, path: &str) -> Option<String> {
    get_with_status(port, path, 200)
}

/// Like [`get`], for a response with this status.
pub fn get_with_status(port: u16, path: &str, status: u16) -> Option<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(crate::harness::WAIT_TIMEOUT)).ok()?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    let length = head.to_ascii_lowercase();
    let length: usize = length.split_once("content-length: ")?.1.lines().next()?.parse().ok()?;
    (head.starts_with(&format!("HTTP/1.1 {status}")) && body.len() == length).then(|| body.to_owned())
}

/// The sinks that violate the accounting invariant: in = out + in flight, with nothing unaccounted.
pub fn imbalances(metrics: &str) -> Vec<String> {
    let mut sinks: BTreeMap<&str, [f64; 3]> = BTreeMap::new();
    for line in metrics.lines().filter(|line| !line.starts_with('#')) {
        let Some((name, rest)) = line.split_once('{') else { continue };
        let (at, last) = match name {
            "mcpp_sink_events_in_total" => (0, ",origin="),
            "mcpp_sink_events_out_total" => (1, ",outcome="),
            "mcpp_sink_events" => (1, ",state="),
            "mcpp_pipeline_unaccounted_events" => (2, "}"),
            _ => continue,
        };
        let (sink, _) = rest.rsplit_once(last).unwrap();
        let value: f64 = rest.rsplit_once(' ').unwrap().1.parse().unwrap();
        sinks.entry(sink).or_default()[at] += value;
    }
    let wrong = sinks.iter().filter(|(_, [inward, outward, lost])| inward != outward || *lost != 0.0);
    wrong.map(|(sink, sums)| format!("{sink}: in, out and unaccounted {sums:?}")).collect()
}

impl Scraper {
    /// Starts scraping. The process may start later.
    pub fn start() -> Scraper {
        let (port, done) = (port(), Arc::new(AtomicBool::new(false)));
        let stop = done.clone();
        let thread = std::thread::spawn(move || {
            let (mut scrapes, mut wrong) = (0, Vec::new());
            while !stop.load(Ordering::Relaxed) {
                if let Some(text) = get(port, "/metrics") {
                    scrapes += usize::from(text.contains("\nmcpp_pipeline_unaccounted_events{"));
                    wrong.extend(imbalances(&text));
                }
                std::thread::sleep(Duration::from_millis(5));
            }
            (scrapes, wrong)
        });
        Scraper { port, done, thread: Some(thread) }
    }

    /// `127.0.0.1:PORT`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The pipeline setting that enables the endpoint.
    pub fn setting(&self) -> String {
        format!("api: {{ listen: '{}' }}\n", self.address())
    }

    /// Stops, and asserts that there was at least one scrape and that all of them balanced.
    #[track_caller]
    pub fn assert_balanced(mut self) {
        self.done.store(true, Ordering::Relaxed);
        let (scrapes, wrong) = self.thread.take().unwrap().join().unwrap();
        println!("{scrapes} scrapes");
        assert!(scrapes > 0, "no scrape succeeded");
        assert!(
            wrong.is_empty(),
            "{} scrapes do not add up: {:#?}",
            wrong.len(),
            &wrong[..wrong.len().min(5)]
        );
    }
}

impl Drop for Scraper {
    fn drop(&mut self) {
        self.done.store(true, Ordering::Relaxed);
    }
}
