use std::path::{Path, PathBuf};

use serde_json::{Value as Json, json};

use super::*;
use crate::watch::doctor::rules::{FORMATS, FormatCoverage, line_fix};
use crate::watch::doctor::{Diagnosis, EvidenceByContainer, Installation, SIGNALS, SignalCoverage};
use mcpp::containers::deployment::{CommandLine, Details};
use mcpp::pipeline::stages::extract::observation::CallFormat;
use mcpp::pipeline::stages::extract::program_catalog::{self, Signal};
use mcpp::read::{LogRequest, ReadOptions};

fn diagnose(deployment: &Deployment, evidence: &Evidence) -> Diagnosis {
    crate::watch::doctor::diagnose(deployment, evidence, &Installation::default())
}

fn samples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/samples")
}

fn read_files(paths: &[PathBuf]) -> EvidenceByContainer {
    let found = EvidenceSink::default();
    let request = LogRequest::new("doctor", json!({ "file": { "paths": paths } })).reduce(found.clone());
    let outcome =
        request.check().unwrap().run(ReadOptions::default(), &tokio::sync::watch::Sender::new(false));
    assert_eq!(outcome.unwrap().run.failed, [""; 0]);
    found.take()
}

/// Returns the evidence found in one file.
fn evidence_for(found: &EvidenceByContainer, path: &Path) -> Evidence {
    let path = path.to_string_lossy();
    found.iter().find(|(name, _)| path.ends_with(&***name)).map(|(_, seen)| *seen).unwrap_or_default()
}

/// Returns a case's expected count of a signal, with and without tool names. Unknown counts as zero.
fn expected_count(case: &Json, signal: &str) -> u64 {
    let sum = |value: &Json| match value {
        Json::Object(tools) => tools.values().filter_map(Json::as_u64).sum(),
        other => other.as_u64().unwrap_or(0),
    };
    sum(&case[signal]) + sum(&case["unnamed"][signal])
}

#[test]
fn example_lines_produce_their_signal() {
    // Skip examples that are not log lines, and responses, whose duration is derived from timestamps.
    let is_line = |shows: &FormatCoverage, signal: usize| {
        !matches!((shows.format, signal), (CallFormat::Rule | CallFormat::Library, _) | (CallFormat::Rpc, 2))
            && !shows.examples[signal].is_empty()
    };
    let dir = tempfile::tempdir().unwrap();
    let path = |shows: &FormatCoverage, signal: usize| dir.path().join(format!("{}-{signal}.log", shows.key));
    let quoted: Vec<(&FormatCoverage, usize)> = FORMATS
        .iter()
        .flat_map(|shows| [0, 1, 2].map(|signal| (shows, signal)))
        .filter(|(shows, signal)| is_line(shows, *signal))
        .collect();
    for (shows, signal) in &quoted {
        // A response needs its request.
        let text = format!("{}\n{}\n", shows.examples[0], shows.examples[*signal]);
        let text = text
            .replace("{\"method\"", "{\"id\":1,\"method\"")
            .replace("{\"id\"", "{\"jsonrpc\":\"2.0\",\"id\"");
        std::fs::write(path(shows, *signal), text).unwrap();
    }
    let found = read_files(&quoted.iter().map(|(shows, signal)| path(shows, *signal)).collect::<Vec<_>>());
    for (shows, signal) in quoted {
        let diagnosis = diagnose(&Deployment::default(), &evidence_for(&found, &path(shows, signal)));
        let SignalCoverage::Shown { count, format: notation, example, .. } = &diagnosis.signals[signal]
        else {
            panic!("{}, {}: {:?}", shows.key, SIGNALS[signal], diagnosis.signals)
        };
        assert_eq!((*notation, *example), (Some(shows.key), Some(shows.examples[signal])));
        assert!(*count > 0, "{}, {}", shows.key, SIGNALS[signal]);
    }
}

#[test]
fn missing_signals_in_samples_have_a_reason_and_a_fix() {
    let cases: Vec<Json> =
        serde_json::from_slice(&std::fs::read(samples().join("cases.json")).unwrap()).unwrap();
    let path = |case: &Json| samples().join(case["file"].as_str().unwrap());
    let found = read_files(&cases.iter().map(path).collect::<Vec<_>>());
    let (mut wrong, mut counts) = (Vec::new(), [0; 2]);
    for case in &cases {
        let diagnosis = diagnose(&Deployment::default(), &evidence_for(&found, &path(case)));
        for (at, (name, signal)) in SIGNALS.iter().zip(&diagnosis.signals).enumerate() {
            let stated = expected_count(case, name);
            let fixed = diagnosis.fixes.iter().any(|fix| fix.enables.contains(&Signal::ALL[at]));
            let good = match signal {
                SignalCoverage::Shown { .. } => {
                    stated > 0 || stated_elsewhere(case) || case["acceptable"][name].is_array()
                }
                // A custom log format needs a rule, which the fix mentions.
                SignalCoverage::Missing(why) => {
                    !why.is_empty() && fixed && (stated == 0 || case["custom"] == true)
                }
            };
            counts[usize::from(matches!(signal, SignalCoverage::Shown { .. }))] += 1;
            if !good {
                wrong.push(format!("{}: {stated} {name}, {signal:?}, {:?}", case["file"], diagnosis.fixes));
            }
        }
    }
    assert!(wrong.is_empty(), "{} wrong:\n{}", wrong.len(), wrong.join("\n"));
    assert!(counts.iter().all(|count| *count > 80), "{counts:?}");
}

/// Whether the log supports a signal that happened not to occur.
fn stated_elsewhere(case: &Json) -> bool {
    expected_count(case, "calls") > 0
}

#[test]
fn snippets_enable_the_promised_signals() {
    let recorded = |file: &str| std::fs::read_to_string(samples().join(file)).unwrap();
    let proofs: &[(&str, String)] = &[
        ("fastmcp_detailed_timing", recorded("fastmcp2/http-detailed-timing.stderr.log")),
        ("fastmcp_detailed_timing", recorded("fastmcp3/http-detailed-timing.stderr.log")),
        ("fastmcp_detailed_timing", recorded("fastmcp4/http-detailed-timing.stderr.log")),
        ("fastmcp_debug", recorded("fastmcp4/http-debug.stderr.log")),
        ("atlassian_debug", recorded("atlassian/debug.log")),
        ("playwright_debug", recorded("playwright/debug.log")),
        ("rmcp_debug", recorded("rmcp/full-debug.stdout.log")),
        ("rmcp_debug", recorded("rmcp316/http-trace.stdout.log")),
        ("java_debug", recorded("spring-ai1/debug.stdout.log")),
        // The output of each snippet when run.
        (
            "python_line",
            r#"{"tool": "read_file", "duration_ms": 0.0510280005983077, "isError": false}
{"tool": "broken", "duration_ms": 0.013196000509196892, "isError": true}"#
                .to_owned(),
        ),
        (
            "node_line",
            r#"{"tool":"read_file","duration_ms":0.0911949999999706,"isError":false}
{"tool":"broken","duration_ms":0.4061060000000225,"isError":true}"#
                .to_owned(),
        ),
        (
            "go_middleware",
            "2026/12/17 10:36:33 INFO tool call tool=read_file duration_s=5.3643e-05 isError=false
2026/12/17 10:36:33 INFO tool call tool=broken duration_s=9.1598e-05 isError=true"
                .to_owned(),
        ),
        ("line", line_fix().snippet),
    ];
    let dir = tempfile::tempdir().unwrap();
    let path = |at: usize| dir.path().join(format!("{at}.log"));
    for (at, (_, text)) in proofs.iter().enumerate() {
        std::fs::write(path(at), format!("{text}\n")).unwrap();
    }
    let found = read_files(&(0..proofs.len()).map(path).collect::<Vec<_>>());
    let line = line_fix();
    for fix in program_catalog::built_in().iter().flat_map(|program| &program.fixes).chain([&line]) {
        let mut proven = 0;
        for (at, _) in proofs.iter().enumerate().filter(|(_, (id, _))| *id == fix.id) {
            let diagnosis = diagnose(&Deployment::default(), &evidence_for(&found, &path(at)));
            for (signal, promised) in
                diagnosis.signals.iter().zip(Signal::ALL.map(|one| fix.enables.contains(&one)))
            {
                let shown = matches!(signal, SignalCoverage::Shown { caveat: None, count: 1.., .. });
                // The single-line output contains no failure.
                let shown = shown || fix.id == "line" && matches!(signal, SignalCoverage::Shown { .. });
                assert!(shown || !promised, "{}: {:?}", fix.id, diagnosis.signals);
            }
            proven += 1;
        }
        assert!(proven > 0, "nothing shows what {} does", fix.id);
    }
}

#[test]
fn log_reveals_the_port() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("server.log");
    for (line, port) in [
        ("INFO:     Uvicorn running on http://0.0.0.0:8000 (Press CTRL+C to quit)", Some(8000)),
        ("MCP Streamable HTTP Server listening on port 3001", Some(3001)),
        ("Listening on http://127.0.0.1:23020", Some(23020)),
        ("HTTP server listening on :8080/mcp", Some(8080)),
        ("Server running on HTTP at http://localhost:3000/mcp", Some(3000)),
        ("Secure MCP Filesystem Server running on stdio since 10:30", None),
        ("listening on port 99999", None),
    ] {
        std::fs::write(&path, format!("{line}\n")).unwrap();
        let found = evidence_for(&read_files(std::slice::from_ref(&path)), &path);
        assert_eq!((found.port, found.loopback), (port, line.contains("127.0.0.1")), "{line}");
    }
}

#[test]
fn report_renders_as_text_and_json() {
    // FastMCP at its default level logs only some errors.
    let seen = Evidence {
        records: 40,
        counts: [0, 3, 0],
        format_ranks: [255, CallFormat::Error.rank(), 255],
        library: Some(0),
        ..Evidence::default()
    };
    let arguments = CommandLine(vec!["serve".to_owned()]);
    let variables = vec![("PYTHONUNBUFFERED".to_owned(), "1".to_owned())];
    let details = Some(Box::new(Details { arguments, open_stdin: true, variables, ..Details::default() }));
    let deployment = Deployment { name: "mcp\u{1b}[31m-a\n".to_owned(), details, ..Deployment::default() };
    let installation = Installation { mounted: "/bin/mcpp".to_owned(), ..Installation::default() };
    let report = DoctorReport::new(deployment, Some(0), &seen, &installation);
    assert_eq!(
        report.to_text(DefaultZone::Fixed(0), false),
        "\
mcp [31m-a : FastMCP, 40 records since 1970-01-01 00:00 UTC
  ❌ calls      FastMCP logs successful calls only at DEBUG
  ⚠️ errors     3, as in `Error calling tool 'NAME'`; wrong arguments and unknown tools may be missing
  ❌ durations  FastMCP measures calls only with a middleware
  To do, with `docker run`: recreate the container with this in place of the image and all that follows it
      -v /bin/mcpp:/mcpp:ro --entrypoint /mcpp IMAGE wrap -- serve
  Or, in its Dockerfile: append these lines, with a copy of /bin/mcpp as `mcpp` beside it
      COPY mcpp /mcpp
      ENTRYPOINT [\"/mcpp\", \"wrap\", \"--\"]
      CMD [\"serve\"]
  Or, in its environment: log calls with their arguments, but without durations
      FASTMCP_LOG_LEVEL=DEBUG
  Or, in its code: add this middleware (FastMCP 2, 3 and 4) before the server starts
      from fastmcp.server.middleware.timing import DetailedTimingMiddleware
      mcp.add_middleware(DetailedTimingMiddleware())
"
    );
    let json: Json = serde_json::from_str(&to_output(&[report], &Layouts::default())).unwrap();
    let one = &json["deployments"][0];
    assert_eq!(one["server"], "fastmcp");
    assert_eq!(one["errors"]["notation"], "error");
    assert_eq!((&one["errors"]["shown"], &one["errors"]["count"]), (&true.into(), &3.into()));
    assert_eq!(one["calls"].as_object().unwrap().keys().collect::<Vec<_>>(), ["shown", "why"]);
    assert_eq!(one["fixes"][3]["id"], "fastmcp_detailed_timing");
    assert!(one.get("template").is_none(), "{one}");
}
