use super::rules::FORMATS;
use super::*;
use mcpp::containers::deployment::{CommandLine, ContainerState, Deployment, Details};
use mcpp::pipeline::stages::extract::observation::CallFormat;

fn diagnose(deployment: &Deployment, evidence: &Evidence) -> Diagnosis {
    super::diagnose(deployment, evidence, &Installation::default())
}

#[test]
fn every_log_format_has_a_coverage_entry() {
    for notation in CallFormat::ALL {
        assert!(FORMATS.iter().any(|shows| shows.format == notation), "{notation:?}");
    }
}

fn deployment(details: Details) -> Deployment {
    Deployment { state: ContainerState::Running, details: Some(Box::new(details)), ..Deployment::default() }
}

fn with_variables(variables: &[(&str, &str)]) -> Details {
    let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    Details { variables, ..Details::default() }
}

#[test]
fn container_details_complement_the_log() {
    let printed = Evidence { records: 9, ..Evidence::default() };
    let python = ("PYTHON_VERSION", "3.12");
    let with_driver = |driver: &str| Details { log_driver: Some(driver.to_owned()), ..Details::default() };
    let cases: [(Details, Evidence, &str, &[&str]); 9] = [
        (Details::default(), printed, "none of its lines", &["line"]),
        (Details::default(), Evidence::default(), "logged nothing", &["line"]),
        (with_variables(&[python]), printed, "Python's", &["python_line", "python_unbuffered"]),
        (with_variables(&[python, ("PYTHONUNBUFFERED", "1")]), printed, "Python's", &["python_line"]),
        (Details { tty: true, ..with_variables(&[python]) }, printed, "Python's", &["python_line"]),
        (with_variables(&[("RUST_LOG", "info,rmcp=trace")]), printed, "rmcp", &["line"]),
        (
            Details { transport: Some("stdio".to_owned()), ..Details::default() },
            printed,
            "stdio transport",
            &["line"],
        ),
        (with_driver("syslog"), Evidence::default(), "`syslog`", &["log_driver"]),
        // Docker caches a local copy for most remote log drivers.
        (with_driver("syslog"), printed, "none of its lines", &["line"]),
    ];
    for (details, seen, expected, fixes) in cases {
        let found = diagnose(&deployment(details), &seen);
        let SignalCoverage::Missing(why) = &found.signals[0] else { panic!("{found:?}") };
        assert!(why.contains(expected), "{expected}: {why}");
        let ids: Vec<&str> = found.fixes.iter().map(|fix| fix.id.as_str()).collect();
        assert_eq!(ids[0] == "relay_run", fixes != ["log_driver"], "{ids:?}");
        assert_eq!(
            Vec::from_iter(ids.into_iter().filter(|id| !id.starts_with("relay_"))),
            fixes,
            "{expected}"
        );
    }
}

#[test]
fn known_program_gets_its_setting_and_no_code_change() {
    let details = with_variables(&[("NODE_VERSION", "22")]);
    let image = Some("mcr.microsoft.com/playwright/mcp:1".to_owned());
    let printed = Evidence { records: 9, ..Evidence::default() };
    let found = diagnose(&Deployment { image, ..deployment(details) }, &printed);
    assert_eq!([found.program, found.library].map(|entry| &*entry.unwrap().name), ["Playwright MCP", "Node"]);
    assert_eq!((&*found.fixes[0].id, &*found.fixes.last().unwrap().id), ("relay_run", "playwright_debug"));
}

#[test]
fn watched_server_gets_no_advice() {
    let printed = Evidence { records: 9, ..Evidence::default() };
    let entry_point = CommandLine(["/mcpp", "wrap", "--", "node"].map(str::to_owned).to_vec());
    for (details, seen) in [
        (Details { entry_point, ..Details::default() }, printed),
        (Details::default(), Evidence { relay: true, ..printed }),
    ] {
        let found = diagnose(&deployment(details), &seen);
        assert!(found.fixes.is_empty(), "{found:?}");
        assert!(matches!(&found.signals[0], SignalCoverage::Missing(why) if why.contains("mcpp watches")));
    }
}

#[test]
fn proxy_container_refers_to_its_server() {
    let proxy = Deployment { proxy_for: Some("shop".to_owned()), ..deployment(Details::default()) };
    let found = diagnose(&proxy, &Evidence::default());
    assert!(matches!(&found.signals[0], SignalCoverage::Missing(why) if why.ends_with("count for shop")));
    assert!(found.fixes.is_empty(), "{found:?}");
}
