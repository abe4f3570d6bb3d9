//! Tests `packaging/`: builds the images' final stages without a registry, and runs the static binary as PID 1.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use serde_json::{Value, json};

use crate::harness::services::{BUSYBOX, ContainerBuilder, Engine, FASTMCP, docker, unique};
use crate::harness::{export, isolated, mcpp, test_dir, wait_until, write_file};
use crate::sidecar::sum;

fn shipped(name: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging").join(name)).unwrap()
}

/// The Dockerfile's final stage, with a different base image and the binary under test.
fn dockerfile() -> String {
    let text = shipped("Dockerfile");
    let (_, last) = text.rsplit_once("\nFROM ").unwrap();
    let lines = last.lines().skip(1);
    // The base image already has the libraries, and package repositories may be unreachable.
    let lines = lines.filter(|line| !line.contains("apt-get") && !line.contains("/var/lib/apt/lists"));
    let lines = lines.map(|line| match line.trim_start().strip_prefix("&& useradd") {
        Some(rest) => format!("RUN /usr/sbin/useradd{rest}"),
        None => line.replace("--from=build /src/target/release/mcpp", "mcpp"),
    });
    format!("FROM {FASTMCP}\n{}\n", lines.collect::<Vec<_>>().join("\n"))
}

fn build_image(engine: &Engine, dir: &Path) -> String {
    for name in ["LICENSE", "THIRD-PARTY-NOTICES"] {
        std::fs::copy(Path::new(env!("CARGO_MANIFEST_DIR")).join(name), dir.join(name)).unwrap();
    }
    let image = unique("mcpp-test-image");
    let built = engine.client(["build", "--network=none", "--tag", &image, "."]).current_dir(dir).output();
    let built = built.unwrap();
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    image
}

#[test]
#[ignore = "needs docker"]
fn image_reads_containers_unprivileged_and_is_healthy() {
    let (engine, dir) = (docker(), test_dir());
    let socket =
        engine.host().strip_prefix("unix://").expect("the engine of the tests has a socket").to_owned();
    write_file(dir.path(), "Dockerfile", dockerfile());
    let program = dir.path().join("mcpp");
    let stripped = Command::new("strip").arg("-o").arg(&program).arg(env!("CARGO_BIN_EXE_mcpp")).status();
    assert!(stripped.unwrap().success());
    let image = build_image(&engine, dir.path());

    let mark = unique("mark");
    let server =
        engine.shell(unique("server"), "echo INFO ready; exec sleep 600").label("mark", &mark).start();
    let pipeline = write_file(
        dir.path(),
        "pipeline.yaml",
        format!(
            "sources: {{ boxes: {{ docker: {{ labels: {{ mark: {mark} }} }} }} }}\n\
             stages: [ {{ parse: auto }} ]\n\
             sinks: {{ out: {{ console: {{ format: json }} }} }}\n"
        ),
    );
    let group = std::fs::metadata(&socket).unwrap().gid();
    let mcpp = engine.container(unique("mcpp"), &image);
    let options = [
        "--read-only".to_owned(),
        "--cap-drop=ALL".to_owned(),
        "--security-opt=no-new-privileges:true".to_owned(),
        format!("--group-add={group}"),
        format!("--volume={socket}:/var/run/docker.sock:ro"),
        format!("--volume={pipeline}:/etc/mcpp/pipeline.yaml:ro"),
        "--health-interval=1s".to_owned(),
    ];
    // The compose file has the same settings.
    let compose = shipped("compose.yaml");
    for word in [
        "read_only: true",
        "cap_drop: [ALL]",
        "no-new-privileges:true",
        "group_add:",
        "/etc/mcpp/pipeline.yaml:ro",
    ] {
        assert!(compose.contains(word), "{word}");
    }
    let mcpp = options.into_iter().fold(mcpp, |mcpp, option| mcpp.option(option)).start();
    wait_until("the line of the other container", || {
        let (stdout, _) = mcpp.logs::<&str>([]);
        stdout.contains("\"message\":\"ready\"") && stdout.contains(server.name())
    });
    wait_until("its health", || mcpp.inspect("{{.State.Health.Status}}") == "healthy");
    // mcpp stores its data in the volume and drains on shutdown.
    let (_, stderr) = mcpp.logs::<&str>([]);
    assert!(!stderr.contains("writable layer"), "{stderr}");
    engine.cli(["stop", "--time=30", mcpp.id()]);
    assert_eq!(mcpp.inspect("{{.State.ExitCode}}"), "0", "{stderr}");
    mcpp.remove();
    engine.cli(["rmi", &image]);
}

/// The path of the static binary.
static STATIC_MCPP: LazyLock<String> = LazyLock::new(|| {
    let dynamic = Path::new(env!("CARGO_BIN_EXE_mcpp"));
    let output = dynamic.parent().unwrap().with_file_name("static/mcpp");
    // Tests in other processes share the file, and only the first one builds it.
    let lock = std::fs::File::create(format!("{}/static.lock", env!("CARGO_TARGET_TMPDIR"))).unwrap();
    lock.lock().unwrap();

    let modified = |path: &Path| std::fs::metadata(path).and_then(|file| file.modified()).ok();
    if modified(&output) <= modified(dynamic) {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/build-static");
        let mut build = Command::new(script);
        // Cargo sets these for a test. The build script of ring watches them, so everything would be compiled again.
        for (name, _) in std::env::vars_os() {
            if ["CARGO_MANIFEST_", "CARGO_PKG_"].iter().any(|start| name.to_string_lossy().starts_with(start))
            {
                build.env_remove(name);
            }
        }

        let built = build.args(["--profile", "dev"]).output().unwrap();
        assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    }
    output.to_str().unwrap().to_owned()
});

/// Defines `answer`, which prints the response to the call in `$request`. The tool `break` fails.
pub const ANSWER: &str = r#"answer() {
    id=${request#*\"id\":}; failed=false; case $request in *break*) failed=true; esac
    echo "{\"jsonrpc\":\"2.0\",\"id\":${id%%,*},\"result\":{\"content\":[],\"isError\":$failed}}"
}"#;

pub fn request(id: usize, tool: &str) -> String {
    json!({ "jsonrpc": "2.0", "id": id, "method": "tools/call", "params": { "name": tool } }).to_string()
}

/// A busybox whose entry point wraps a shell script.
fn wrapped(engine: &Engine, script: &str) -> ContainerBuilder {
    let builder =
        engine.container(unique("wrapped"), BUSYBOX).option("--entrypoint=/mcpp").option("--interactive");
    builder.option(format!("--volume={}:/mcpp:ro", *STATIC_MCPP)).command(["wrap", "--", "sh", "-c", script])
}

#[test]
#[ignore = "needs docker"]
fn static_wrap_reports_calls_and_passes_the_exit_code() {
    let (engine, dir) = (docker(), test_dir());
    let server =
        wrapped(&engine, &format!("{ANSWER}; for _ in 1 2; do read -r request; answer; done; exit 7"))
            .create();
    let input = write_file(dir.path(), "input", format!("{}\n{}\n", request(1, "ship"), request(2, "break")));
    let mut attached = engine.client(["start", "--attach", "--interactive", server.id()]);
    let output = attached.stdin(Stdio::from(std::fs::File::open(input).unwrap())).output().unwrap();
    assert_eq!((export::parse(&output.stdout).len(), server.wait()), (2, 7));

    let logs = mcpp(["logs", server.name(), "--format=json", "--host", engine.host()]).output().json();
    let calls = logs.iter().filter(|event| event["tool_call"] == true);
    let calls: Vec<Value> = calls.map(|event| json!([event["tool"], event["tool_error"]])).collect();
    assert_eq!(calls, [json!(["ship", null]), json!(["break", "tool"])]);
}

#[test]
#[ignore = "needs docker"]
fn check_warns_about_an_output_on_a_read_only_file_system() {
    let (engine, dir) = (docker(), test_dir());
    let sinks = "{ good: { file: { path: /out/new/a } }, bad: { file: { path: /var/log/mcpp/b } } }";
    let pipeline =
        write_file(dir.path(), "p.yaml", format!("sources: {{ in: {{ stdin: {{}} }} }}\nsinks: {sinks}\n"));
    let check = engine.container(unique("check"), BUSYBOX).option("--read-only").option("--tmpfs=/out");
    let check = check
        .option(format!("--volume={}:/mcpp:ro", *STATIC_MCPP))
        .option(format!("--volume={pipeline}:/p.yaml:ro"));
    let check = check.command(["/mcpp", "check", "/p.yaml"]).start();
    let (code, (_, stderr)) = (check.wait(), check.logs::<&str>([]));
    assert!(
        stderr.contains("cannot write the file of sink `bad`") && stderr.contains("read-only"),
        "{stderr}"
    );
    assert!(code == 0 && stderr.contains("1 warning"), "{stderr}");
}

#[test]
#[ignore = "needs docker"]
fn doctor_of_a_static_binary_mounts_that_binary() {
    let engine = docker();
    let server = engine.shell(unique("silent"), "exec cat").option("--interactive").start();
    let advice = |program: &str| {
        let mut doctor = Command::new(program);
        doctor.args(["doctor", server.name(), "--host", engine.host()]).env("HOME", "/nonexistent");
        String::from_utf8(doctor.output().unwrap().stdout).unwrap()
    };
    let (own, other) = (advice(&STATIC_MCPP), advice(env!("CARGO_BIN_EXE_mcpp")));
    assert!(own.contains(&format!("{}:", *STATIC_MCPP)) && !own.contains("bundle"), "{own}");
    assert!(other.contains("bundle"), "{other}");
}

#[test]
#[ignore = "needs docker"]
fn bundle_of_a_static_binary_is_that_binary() {
    let (engine, dir) = (docker(), test_dir());
    let folder = dir.path().join("bundle");
    assert!(isolated(&*STATIC_MCPP).arg("bundle").arg(&folder).output().unwrap().status.success());

    let container = engine.container(unique("bundled"), BUSYBOX);
    let container = container.option(format!("--volume={}:/mcpp:ro", folder.display()));
    assert_eq!(container.command(["/mcpp/mcpp", "wrap", "--", "sh", "-c", "exit 7"]).start().wait(), 7);
}

#[test]
#[ignore = "needs docker"]
fn static_wrap_reaps_orphans_and_ends_on_stop() {
    let engine = docker();
    let script =
        "trap 'exit 3' TERM; (sleep 600 & echo $! >/tmp/orphan); echo ready; while :; do sleep 0.1; done";
    let server = wrapped(&engine, script).start();
    wait_until("the orphan", || server.logs::<&str>([]).0.contains("ready"));
    let orphan = server.exec(["cat", "/tmp/orphan"]);
    assert!(server.exec(["cat", &format!("/proc/{orphan}/status")]).contains("PPid:\t1\n"));
    server.exec(["kill", &orphan]);
    // A zombie keeps its directory. Listing /proc would fail whenever another process ends meanwhile.
    let probe = format!("[ -d /proc/{orphan} ] || echo gone");
    wait_until("its removal", || server.exec(["sh", "-c", &probe]) == "gone");
    engine.cli(["stop", "--time=200", server.id()]);
    assert_eq!(server.wait(), 3);
}

/// An image and an internal network, which are removed on drop.
struct StaticImage {
    engine: Engine,
    name: String,
}

impl StaticImage {
    fn build(engine: Engine) -> StaticImage {
        let (dir, text) = (test_dir(), shipped("Dockerfile.static"));
        let (_, last) = text.rsplit_once("\nFROM ").unwrap();
        let last = last.replace("--from=build /src/target/static/", "").replace("--from=build ", "");
        write_file(dir.path(), "Dockerfile", format!("FROM {last}"));
        for path in [
            "etc/ssl/certs/ca-certificates.crt",
            "usr/share/doc/libc6/copyright",
            "usr/share/doc/libssl-dev/copyright",
            "usr/share/zoneinfo/UTC",
            "usr/share/common-licenses/LGPL-2.1",
        ] {
            std::fs::create_dir_all(dir.path().join(path).parent().unwrap()).unwrap();
            write_file(dir.path(), path, "");
        }
        for empty in ["src/target/empty", "src/target/root/tmp"] {
            std::fs::create_dir_all(dir.path().join(empty)).unwrap();
        }
        std::fs::copy(&*STATIC_MCPP, dir.path().join("mcpp")).unwrap();
        let name = build_image(&engine, dir.path());
        engine.cli(["network", "create", "--internal", &name]);
        StaticImage { engine, name }
    }
}

impl Drop for StaticImage {
    fn drop(&mut self) {
        self.engine.try_cli(["network", "rm", &self.name]);
        self.engine.try_cli(["rmi", &self.name]);
    }
}

#[test]
#[ignore = "needs docker"]
fn static_proxy_finds_its_server_by_name_and_counts_for_it() {
    let (engine, dir) = (docker(), test_dir());
    let image = StaticImage::build(engine.clone());
    let handler = format!(
        "{ANSWER}; length=0\n\
         while read -r name value && [ -n \"$value\" ]; do case $name in [Cc]ontent-[Ll]ength:) length=${{value%?}}; esac; done\n\
         request=$(head -c $length); body=$(answer); echo 'INFO tool_call: ship' >/proc/1/fd/2\n\
         printf 'HTTP/1.1 200 OK\\r\\nContent-Type: application/json\\r\\nConnection: close\\r\\n'\n\
         printf 'Content-Length: %s\\r\\n\\r\\n%s' ${{#body}} \"$body\"\n"
    );
    let server = engine.shell(unique("shop"), "exec nc -ll -p 8000 -e sh /handler").network(&image.name);
    let server = server.file(write_file(dir.path(), "handler", handler), "/handler").start();
    let upstream = format!("--upstream=http://{}:8000", server.name());
    // The binary must not consult the machine's NSS modules. This line would end every lookup.
    let nsswitch = write_file(dir.path(), "nsswitch.conf", "hosts: missing [UNAVAIL=return] dns\n");
    let proxy = engine.container(unique("side"), &image.name).network(&image.name);
    let proxy = proxy.option(format!("--volume={nsswitch}:/etc/nsswitch.conf:ro"));
    let proxy = proxy.command(["proxy", "--listen=0.0.0.0:8000", &upstream, "--as", server.name()]).start();
    wait_until("the proxy", || proxy.logs::<&str>([]).1.contains("watching tool calls"));
    wait_until("the server", || server.exec(["netstat", "-ltn"]).contains(":8000"));

    for id in 0..12 {
        let body = format!("--post-data={}", request(id, if id < 4 { "ship" } else { "break" }));
        let url = format!("http://{}:8000/mcp", proxy.name());
        let answer = server.exec(["wget", "-qO-", "--header=Content-Type: application/json", &body, &url]);
        assert!(answer.contains(&format!("\"id\":{id},")), "{answer}");
    }
    wait_until("the lines", || proxy.logs::<&str>([]).1.matches("mcpp.call").count() == 12);
    let run =
        |command: &str| mcpp([command, server.name(), "--host", engine.host()]).output().text().to_owned();
    let metrics = run("metrics");
    let counts = ["mcp_tool_calls_total", "mcp_tool_errors_total", "mcp_tool_duration_seconds_count"];
    assert_eq!(counts.map(|name| sum(&metrics, name, server.name())), [12.0, 8.0, 12.0], "{metrics}");
    assert!(run("status").contains("break fails, 8 of 8"));
}
