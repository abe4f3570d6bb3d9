//! The HTML report in headless Chromium. The tests are in `web/test/browser.ts`.

use std::process::Command;

#[test]
fn the_report_works_in_a_browser() {
    let output = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/web/check"))
        .arg("--browser")
        .env("MCPP", env!("CARGO_BIN_EXE_mcpp"))
        .output()
        .unwrap();
    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&text));
}
