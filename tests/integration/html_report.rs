//! The HTML report in headless Chromium. The tests are in `web/test/browser.ts`.

#[test]
#[ignore = "needs browser"]
fn the_report_works_in_a_browser() {
    crate::harness::web::run_in_browser("--browser");
}
