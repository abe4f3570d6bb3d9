//! Filebeat's Docker autodiscover on real containers.

use serde_json::{Value, json};

use crate::harness::search::elasticsearch;
use crate::harness::services::{Container, docker, unique};
use crate::harness::{Mcpp, TestDir, mcpp, test_dir, wait_until, write_file};

const LINES: &str = r#"printf 'failed\n  at b\n{"pin":1,"n":2}\nhealthz\n'"#;

/// The containers of one test, whose names start alike.
struct Stack {
    prefix: String,
    containers: Vec<Container>,
    dir: TestDir,
}

impl Stack {
    fn new() -> Stack {
        Stack { prefix: unique("discover"), containers: Vec::new(), dir: test_dir() }
    }

    /// Starts a container whose labels are hints, unless they start with `com.`.
    fn start(&mut self, name: &str, script: &str, labels: &[(&str, &str)]) -> &Container {
        let mut builder = docker().shell(format!("{}-{name}", self.prefix), script);
        for (key, value) in labels {
            let prefix =
                if key.starts_with("com.") { String::new() } else { format!("{}.logs/", self.prefix) };
            builder = builder.label(&format!("{prefix}{key}"), value);
        }
        self.containers.push(builder.start());
        self.containers.last().unwrap()
    }

    /// Writes a file with this provider. It drops the events of other tests' containers.
    fn configure(&self, provider: &str, output: &str) {
        let Stack { prefix, .. } = self;
        let config = format!(
            "filebeat.autodiscover.providers: [{{ type: docker, host: '{}', prefix: {prefix}, {provider} }}]\n\
             processors: [drop_event.when.not.contains.container.name: {prefix}]\n{output}",
            docker().host()
        );
        write_file(self.dir.path(), "filebeat.yml", config.replace("PREFIX", prefix));
    }

    fn run(&self, file: &str) -> Mcpp {
        mcpp(["run", file, "--data-dir", &format!("{file}.data")])
            .current_dir(self.dir.path())
            .env("SECRET", "hunter2")
    }

    /// For each container, these members of its events.
    fn summary(&self, events: &[Value], pointers: &[&str]) -> Value {
        let own = |container: &Container| -> Value {
            let events = events.iter().filter(|event| event["container"]["name"] == container.name());
            events
                .map(|event| pointers.iter().filter_map(|at| event.pointer(at)).cloned().collect::<Value>())
                .collect()
        };
        self.containers.iter().map(own).collect()
    }
}

#[test]
#[ignore = "needs docker"]
fn hints_configure_each_container() {
    let mut stack = Stack::new();
    let on = ("enabled", "true");
    let all: [&[(&str, &str)]; 7] = [
        &[],
        &[on],
        &[on, ("multiline.pattern", r"^\s"), ("exclude_lines", "healthz, pin")],
        &[
            on,
            ("json.keys_under_root", "true"),
            ("include_lines", "pin"),
            ("processors.1.drop_fields.fields.0", "pin"),
        ],
        &[
            on,
            ("include_lines", "^f"),
            ("processors.add_fields", r#"{"target":"","fields":{"n":"${SECRET}"}}"#),
        ],
        &[on, ("processors.script.source", "mask()")],
        &[on, ("multiline.pattern", "("), ("module", "nginx")],
    ];
    for (at, labels) in all.into_iter().enumerate() {
        stack.start(&at.to_string(), LINES, labels).wait();
    }
    stack.configure("hints.default_config: { enabled: false, exclude_lines: [healthz] }", "output.console:");
    let plain = json!([["failed"], ["  at b"], ["{\"pin\":1,\"n\":2}"]]);
    let expected = json!([[], plain, [["failed\n  at b"]], [[2]], [["failed", "${SECRET}"]], [], plain]);
    mcpp(["import", "filebeat.yml", "-o", "mcpp.yaml"]).current_dir(stack.dir.path()).output().assert_code(0);
    for file in ["filebeat.yml", "mcpp.yaml"] {
        let output = stack.run(file).args(["--once"]).output();
        assert_eq!(stack.summary(&output.json(), &["/message", "/n", "/pin"]), expected, "{}", output.stderr);
        output
            .assert_stderr_contains("-5 are not sent, because of its hints: `script` cannot")
            .assert_stderr_contains("-6 are not applied")
            .assert_stderr_contains("the hint `module` is not supported");
    }
}

#[test]
#[ignore = "needs docker"]
fn templates_select_containers_and_take_their_values() {
    let mut stack = Stack::new();
    stack.start("java", LINES, &[("com.example.team", "ops"), ("enabled", "false")]).wait();
    stack.start("web", "echo access; echo failure >&2", &[]).wait();
    stack.start("hinted", "echo one", &[("enabled", "true")]).wait();
    stack.start("other", "echo two", &[]).wait();
    let paths = "paths: ['/elsewhere/${data.docker.container.id}/*.log']";
    let provider = format!(
        "hints.default_config.enabled: false, templates: [
          {{ condition.and: [contains.docker.container.name: PREFIX, equals.docker.container.labels.com.example.team: ops],
             config: [{{ type: container, {paths}, multiline.pattern: '^ ', include_lines: [failed],
                 fields.by: '${{data.docker.container.labels.com.example.team}}/${{data.container.labels.no:none}}' }}] }},
          {{ condition.equals.container.name: PREFIX-web,
             config: [{{ stream: stdout, fields.by: out }}, {{ stream: stderr, fields.by: err }}] }} ]"
    );
    stack.configure(&provider, "output.console:");
    let mut events = stack.run("filebeat.yml").args(["--once"]).output().json();
    events.sort_by_key(|event| event["message"].to_string());
    assert_eq!(
        stack.summary(&events, &["/message", "/fields/by", "/docker/container/labels/com_example_team"]),
        json!([
            [["failed\n  at b", "ops/none", "ops"]],
            [["access", "out"], ["failure", "err"]],
            [["one"]],
            []
        ])
    );
    let path = stack.containers[2].log_path();
    assert_eq!(stack.summary(&events, &["/log/file/path", "/log/offset"])[2], json!([[path, 0]]));
}

#[test]
#[ignore = "needs docker, search"]
fn a_new_container_reaches_elasticsearch_once_across_a_kill() {
    let (mut stack, search) = (Stack::new(), elasticsearch());
    let indices = search.indices("discover");
    let output = format!(
        "output.elasticsearch: {{ hosts: ['{}'], index: {} }}\nsetup.template.pattern: {1}",
        search.url(),
        indices.name
    );
    stack.configure("hints.default_config.enabled: false", &output);
    let process = stack.run("filebeat.yml").start();
    // The container's end would kill a `touch` that has not exited.
    let script =
        r"printf 'first\n more\n'; while [ ! -e /go ]; do sleep 0.1; done; sleep 1; printf 'second\n more\n'";
    let container = stack.start("Late", script, &[("enabled", "true"), ("multiline.pattern", "^ ")]);
    wait_until("the first record", || search.count(&indices.name) == 1);
    process.kill();
    container.exec(["touch", "/go"]);
    container.wait();
    stack.run("filebeat.yml").args(["--once"]).output();
    let query = json!({ "aggs": { "names": { "terms": { "field": "container.name" } } } });
    let mut messages = search.messages(&indices.name);
    messages.sort();
    assert_eq!(messages, ["first\n more", "second\n more"]);
    let (_, found) = search.request("POST", &format!("{}/_search", indices.name), Some(&query));
    assert_eq!(found["aggregations"]["names"]["buckets"][0]["key"], stack.containers[0].name());
    search.request("DELETE", &format!("_template/mcpp-{}", indices.name), None);
}
