//! Program-specific log formats.

use super::assert_table;

#[test]
fn parses_program_specific_lines() {
    assert_table(&[
        ("27.01.2026 16:47:30 ERROR Datei fehlt", "python 2026-01-27T16:47:30 ERROR [] Datei fehlt"),
        (
            "27.01.2026 16:47:30,123 [main] WARN a.b.C - x",
            "python 2026-01-27T16:47:30.123 WARN [a.b.C] x | thread.name: main",
        ),
        ("27-01-2026 16:47:30 ERROR x", "python 2026-01-27T16:47:30 ERROR [] x"),
        ("[27.01.2026 16:47:30] ERROR: x", "python 2026-01-27T16:47:30 ERROR [] x"),
        (
            "26/01/27 16:47:30 INFO SparkContext: Running",
            "timestamp 2026-01-27T16:47:30 INFO [] SparkContext: Running",
        ),
        ("20260127164730 ERROR x", "timestamp 2026-01-27T16:47:30 ERROR [] x"),
        (
            "[27-Jan-2026 16:47:30 UTC] PHP Fatal error:  Allowed memory size exhausted in /a.php on line 1",
            "php 2026-01-27T16:47:30Z FATAL [] Allowed memory size exhausted in /a.php on line 1",
        ),
        ("[27-Jan-2026 16:47:30 Europe/Berlin] PHP Warning:  x", "php 2026-01-27T15:47:30Z WARN [] x"),
        (
            "Jan 27 16:47:30 node dockerd[1]: time=\"2026-01-27T16:47:30.5Z\" level=error msg=\"boom\" a=b",
            "syslog 2026-01-27T16:47:30.5Z ERROR [dockerd] boom | a=b | process.pid: int 1 | syslog.host: node",
        ),
        (
            "Jan 27 16:47:30 node kubelet[1]: E0127 16:47:30.123456       1 pod_workers.go:190] \"Error syncing pod\"",
            "syslog 1-27T16:47:30.123456 ERROR [kubelet] Error syncing pod | process.pid: int 1 | syslog.host: node | code.file: pod_workers.go | code.line: int 190",
        ),
        (
            "Jan 27 16:47:30 node app[1]: 2026-01-27 16:47:30,123 ERROR my.module: x",
            "syslog 2026-01-27T16:47:30.123 ERROR [my.module] x | process.pid: int 1 | syslog.host: node | syslog.appname: app",
        ),
        (
            "Jan 27 16:47:30 node app[1]: Jan 27 16:47:30 node app[1]: ERROR: x",
            "syslog 1-27T16:47:30 ERROR [app] x | process.pid: int 1 | syslog.host: node | syslog.appname: app",
        ),
        (
            "2026-01-27T16:47:30.123Z\t8f507cfc-1b2c-4d5e-8f50-7cfc1b2c4d5e\tERROR\tbad",
            "lambda 2026-01-27T16:47:30.123Z ERROR [] bad | faas.invocation_id: 8f507cfc-1b2c-4d5e-8f50-7cfc1b2c4d5e",
        ),
        (
            "[2026-01-27T16:47:30.123+0000] {taskinstance.py:1937} ERROR - Task failed",
            "python 2026-01-27T16:47:30.123Z ERROR [] Task failed | code.file: taskinstance.py | code.line: int 1937",
        ),
        (
            "2026-01-27 16:47:30 0 [Note] InnoDB: ready",
            "brackets 2026-01-27T16:47:30 INFO [] InnoDB: ready | process.pid: int 0",
        ),
        (
            "2026-01-27T16:47:30.123456Z 0 [System] [MY-010931] [Server] ready for connections",
            "brackets 2026-01-27T16:47:30.123456Z INFO [Server] [Server] ready for connections | process.pid: int 0 | event.code: int 10931",
        ),
        (
            "2026.01.27 16:47:30.123456 [ 12 ] {q} <Error> executeQuery: x",
            "brackets 2026-01-27T16:47:30.123456 ERROR [] executeQuery: x | process.pid: int 12",
        ),
        (
            "2026-01-27 16:47:30.123456: E external/x.cc:467] x",
            "klog 2026-01-27T16:47:30.123456 ERROR [] x | code.file: external/x.cc | code.line: int 467",
        ),
        ("[ALERT]    (1) : x", "brackets - FATAL [] (1) : x"),
        (
            "INFO  [main] 2026-01-27 16:47:30,123 YamlConfigurationLoader.java:89 - x",
            "logback 2026-01-27T16:47:30.123 INFO [] x | thread.name: main | code.file: YamlConfigurationLoader.java | code.line: int 89",
        ),
        (
            "INFO 01-27 16:47:30 [api_server.py:12] started",
            "python 1-27T16:47:30 INFO [] started | code.file: api_server.py | code.line: int 12",
        ),
        (
            "2026-01-27 16:47:30 [scrapy.core.engine] INFO: x",
            "python 2026-01-27T16:47:30 INFO [scrapy.core.engine] x",
        ),
        (
            "[2026-01-27 16:47:30.123] [mylogger] [warning] x",
            "brackets 2026-01-27T16:47:30.123 WARN [mylogger] x",
        ),
        ("10.0.0.1 16:47:30 x", "none"),
        ("1.2.3 released", "none"),
        ("12:34:56:78:9a:bc dev eth0", "none"),
        ("00:01:23,456 --> 00:01:25,000", "none"),
        ("2026-01-27 16:47:30,5,6", "timestamp 2026-01-27T16:47:30 - [] 5,6"),
        ("INFO http://localhost:8080", "leveled - INFO [] http://localhost:8080"),
    ]);
}

#[test]
fn headers_of_single_programs_give_their_time_and_level() {
    use crate::base::event::Level;

    for (line, level) in [
        ("E0127 16:47:30.000001 1952452992 a.cc:25] x", Some(Level::Error)),
        ("[1:M] 27 Jan 2026 16:47:30.123 # x", Some(Level::Warn)),
        ("2026-01-27T16:47:30.123+0000 E STORAGE  [conn1] x", Some(Level::Error)),
        ("2026-01-27T16:47:30.123+0000 E is a letter [a]", None),
        ("[stats:warn,2026-01-27T16:47:30.123Z,n@a:b]x", Some(Level::Warn)),
        ("[pid: 7|app: 0|req: 1/1] ::1 () {3 vars in 9 bytes} [Tue Jan 27 16:47:30 2026] GET / => x", None),
    ] {
        let mut parsed = super::ParsedLine::default();
        assert!(super::parse_line(line.as_bytes(), &mut parsed) && parsed.time.is_some(), "{line}");
        assert_eq!(parsed.level, level, "{line}");
    }
}
