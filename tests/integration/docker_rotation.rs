//! Logs that Docker rotates without any option. A follower that lags drains its file, and continues with the newest.

use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;

use crate::harness::mock_engine::{MockEngine, Reply, log_response};
use crate::harness::source_run::SourceRun;
use crate::harness::{export, wait_until};

#[test]
fn the_file_that_a_follower_would_skip_is_read() {
    const LINES: u32 = 3000;
    const PADDING: usize = 8000;

    for driver in ["local", "syslog"] {
        let has_followed = AtomicBool::new(false);
        let engine = MockEngine::with_one_log(driver, move |path| {
            if !path.contains("follow=1") {
                Reply::Bytes(log_response(0..LINES, PADDING, true))
            } else if has_followed.swap(true, Ordering::Relaxed) {
                Reply::Hang(log_response(0..LINES, PADDING, false))
            } else {
                Reply::Hang(log_response((0..2560).chain(LINES - 10..LINES), PADDING, false))
            }
        });
        let mut run = SourceRun::new(json!({ "docker": { "targets": ["shop"] } }));
        run.pipeline["stages"] = json!([]);
        let process = run.command().env("DOCKER_HOST", &engine.host()).start();

        let last = format!("order {} ", LINES - 1);
        wait_until("the last line", || {
            let stored = export::bytes(&run.dir.path().join("out"));
            memchr::memmem::rfind(&stored, last.as_bytes()).is_some()
        });
        process.stop().assert_code(0);
        assert_eq!(run.stored().len(), LINES as usize, "{driver}");
    }
}
