use super::*;
use crate::pipeline::sources::shared::decode::PrefixNaming;

fn lines(naming: PrefixNaming, timed: bool) -> Framing {
    Framing::Lines(PrefixLayout { naming, timed })
}

#[test]
fn framing_is_detected_from_content() {
    for (head, format) in [
        ("", lines(PrefixNaming::None, false)),
        ("hello\nworld\n", lines(PrefixNaming::None, false)),
        ("{\"log\":\"x\\n\",\"stream\":\"stdout\",\"time\":\"2025-01-27T16:47:30.1Z\"}\n", Framing::Docker),
        ("{\"message\":\"x\",\"level\":\"INFO\",\"stream\":\"stdout\"}\n", lines(PrefixNaming::None, false)),
        ("2025-01-27T16:47:30.124550668Z stdout F hello\n", Framing::Cri),
        (
            "2025-01-27T16:47:30.124550668Z hello\n2025-01-27T16:47:30.1245506Z you\n",
            lines(PrefixNaming::None, true),
        ),
        ("2025-01-27T16:47:30.124Z INFO hello\n", lines(PrefixNaming::None, false)),
        ("2025-01-27T16:47:30.124550Z  INFO target: hello\n", lines(PrefixNaming::None, false)),
        ("web-1  | hello\nqueue-1 | hello\n", lines(PrefixNaming::None, false)),
        ("web-1    | hello\nqueue-1  | hello\n", lines(PrefixNaming::Compose, false)),
        (
            "\x1b[36mweb-1    |\x1b[0m hello\n\x1b[33mqueue-1  |\x1b[0m hello\n",
            lines(PrefixNaming::Compose, false),
        ),
        ("web-1  | 2025-01-27T16:47:30.124550668Z hello\n", lines(PrefixNaming::Compose, true)),
        ("INFO     | hello\nWARNING  | hello\n", lines(PrefixNaming::None, false)),
        ("2025-01-27 16:47:30.124 | INFO     | __main__:main:3 - hello\n", lines(PrefixNaming::None, false)),
        ("[pod/demo-0/app] hello\n[pod/demo-1/app] hello\n", lines(PrefixNaming::Kubectl, false)),
        ("[pod/demo-0/app] 2025-01-27T16:47:30.124550668Z hello\n", lines(PrefixNaming::Kubectl, true)),
        ("[pod/demo-0/app] 2025-01-28T00:47:30.124550668+08:00 hello\n", lines(PrefixNaming::Kubectl, true)),
        ("2025-01-28T00:47:30.12455066-08:00 {\"a\":1}\n", lines(PrefixNaming::None, true)),
        ("2025-01-28T00:47:30.124550+08:00 a program\n", lines(PrefixNaming::None, false)),
        (
            "demo-7d4b9c6f88-x7k2p app hello\ndemo-7d4b9c6f88-zz2zz app you\n",
            lines(PrefixNaming::Stern, false),
        ),
        ("step-1 is done\nstep-2 is Done\nall good\n", lines(PrefixNaming::None, false)),
        ("db   | hello\nweb  | hello\nweb  | you\n", lines(PrefixNaming::Compose, false)),
        ("Host       | 0.0.0.0\nPort       | 8080\nTransport  | http\n", lines(PrefixNaming::None, false)),
        ("demo-7d4b9c6f88-x7k2p app hello\n", lines(PrefixNaming::Stern, false)),
        (
            "2025-01-27T16:47:30.124550668Z Traceback\n2025-01-27T16:47:30.124550669Z   File\n",
            lines(PrefixNaming::None, true),
        ),
        ("GET / 200\n", lines(PrefixNaming::None, false)),
    ] {
        assert_eq!(sniff(head.as_bytes()), format, "{head}");
    }
}

#[test]
fn malformed_first_line_does_not_break_detection() {
    let line = "{\"log\":\"x\\n\",\"stream\":\"stdout\",\"time\":\"2025-01-27T16:47:30.1Z\"}\n";
    assert_eq!(sniff(format!("m\":\"stdout\"}}\n{line}{line}").as_bytes()), Framing::Docker);
}

#[test]
fn framing_is_serialized_by_name() {
    for format in [Framing::Docker, Framing::Cri, lines(PrefixNaming::Compose, true)] {
        let saved = serde_json::to_value(format).unwrap();
        assert_eq!(serde_json::from_value::<Framing>(saved).unwrap(), format);
    }
}
