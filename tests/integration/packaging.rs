//! Tests `packaging/`: builds the image's final stage on a local base image and runs it with the compose file's
//! settings.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use crate::harness::services::{FASTMCP, docker, unique};
use crate::harness::{test_dir, wait_until, write_file};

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

#[test]
fn image_reads_containers_unprivileged_and_is_healthy() {
    let (engine, dir) = (docker(), test_dir());
    let socket =
        engine.host().strip_prefix("unix://").expect("the engine of the tests has a socket").to_owned();
    write_file(dir.path(), "Dockerfile", dockerfile());
    let program = dir.path().join("mcpp");
    let stripped = Command::new("strip").arg("-o").arg(&program).arg(env!("CARGO_BIN_EXE_mcpp")).status();
    assert!(stripped.unwrap().success());
    let image = unique("mcpp-test-image");
    let built =
        engine.client(["build", "--network=none", "--tag", &image, "."]).current_dir(dir.path()).output();
    let built = built.unwrap();
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));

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
