use super::*;

fn environment(variables: &[(&str, &str)]) -> Environment {
    let variables = variables.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
    Environment { variables: variables.collect(), user: Some(1000) }
}

fn describe_candidates(wanted: &EngineChoice, env: &Environment) -> (String, Vec<String>) {
    let (by, places) = candidates(wanted, env);
    let places = places.into_iter().map(|place| match place {
        Ok(address) => address.to_string(),
        Err(tried) => format!("{}: {}", tried.address, tried.why),
    });
    (by.unwrap_or_else(|| "the default sockets".to_owned()), places.collect())
}

#[test]
fn explicit_engine_has_no_fallback() {
    let dir = tempfile::tempdir().unwrap();
    let directory = dir.path().join("contexts/meta/aa");
    std::fs::create_dir_all(&directory).unwrap();
    let meta = r#"{"Name":"prod","Endpoints":{"docker":{"Host":"tcp://prod:2375"}}}"#;
    std::fs::write(directory.join("meta.json"), meta).unwrap();
    std::fs::write(dir.path().join("config.json"), r#"{"currentContext":"prod"}"#).unwrap();
    let config = ("DOCKER_CONFIG", dir.path().to_str().unwrap());
    let host = EngineChoice { host: Some("unix:///a.sock".into()), ..EngineChoice::default() };
    let all = [config, ("DOCKER_HOST", "unix:///b.sock"), ("DOCKER_CONTEXT", "nowhere")];
    let unset = EngineChoice::default();
    for (wanted, variables, by, place) in [
        (&host, &all[..], "--host", "unix:///a.sock"),
        (&unset, &all[..], "DOCKER_HOST", "unix:///b.sock"),
        (&unset, &[config, ("DOCKER_CONTEXT", "prod")], "DOCKER_CONTEXT=prod", "tcp://prod:2375"),
        (&unset, &[config], "Docker's current context 'prod'", "tcp://prod:2375"),
        (&unset, &[config, ("DOCKER_HOST", "")], "Docker's current context 'prod'", "tcp://prod:2375"),
    ] {
        let expected = (by.to_owned(), vec![place.to_owned()]);
        assert_eq!(describe_candidates(wanted, &environment(variables)), expected);
    }
    let (_, wrong) = describe_candidates(&unset, &environment(&[config, ("DOCKER_CONTEXT", "nowhere")]));
    assert_eq!(wrong, ["nowhere: there is no context 'nowhere'; available: prod"]);
    let (by, usual) = describe_candidates(&unset, &environment(&[config, ("DOCKER_CONTEXT", "default")]));
    assert_eq!((by.as_str(), usual.len()), ("the default sockets", 4));
}

#[test]
fn default_sockets_are_tried_in_order() {
    let (_, usual) = describe_candidates(&EngineChoice::default(), &environment(&[]));
    let expected = [
        "unix:///var/run/docker.sock",
        "unix:///run/user/1000/docker.sock",
        "unix:///run/podman/podman.sock",
        "unix:///run/user/1000/podman/podman.sock",
    ];
    assert_eq!(usual, expected);
    let root = Environment { user: Some(0), ..Environment::default() };
    assert_eq!(describe_candidates(&EngineChoice::default(), &root).1.len(), 2);
    let reported = environment(&[("XDG_RUNTIME_DIR", "/x")]);
    assert_eq!(describe_candidates(&EngineChoice::default(), &reported).1[1], "unix:///x/docker.sock");
}

#[test]
fn environment_variables_enable_tls() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["ca.pem", "cert.pem", "key.pem"] {
        std::fs::write(dir.path().join(name), "").unwrap();
    }
    let directory = dir.path().to_str().unwrap();
    let variables =
        [("DOCKER_HOST", "tcp://engine"), ("DOCKER_TLS_VERIFY", "1"), ("DOCKER_CERT_PATH", directory)];
    let (_, places) = candidates(&EngineChoice::default(), &environment(&variables));
    let Some(Ok(Address::Tls { port: 2376, files, .. })) = places.first() else { panic!("{places:?}") };
    assert!(files.ca.is_some() && files.client.is_some());
    let plain = describe_candidates(&EngineChoice::default(), &environment(&variables[..1]));
    assert_eq!(plain.1, ["tcp://engine:2375"]);
}

#[test]
fn error_lists_each_address_and_deduplicates_advice() {
    let address = |path: &str| Address::Unix(path.into());
    let unreachable =
        |kind: std::io::ErrorKind| ClientError::Unreachable { host: String::new(), cause: kind.into() };
    let denied = unreachable(std::io::ErrorKind::PermissionDenied);
    let missing = unreachable(std::io::ErrorKind::NotFound);
    let error = NotFound {
        by: None,
        tried: vec![
            describe_failure(&address("/var/run/docker.sock"), &denied),
            describe_failure(&address("/run/podman/podman.sock"), &missing),
            describe_failure(&address("/run/user/1000/podman/podman.sock"), &missing),
        ],
    };
    let expected = "\
cannot reach a container engine
  unix:///var/run/docker.sock: permission denied
  unix:///run/podman/podman.sock: no such socket
  unix:///run/user/1000/podman/podman.sock: no such socket
  try: sudo usermod -aG docker $USER, then log in again
  try: sudo systemctl start podman.socket
  try: systemctl --user start podman.socket";
    assert_eq!(error.to_string(), expected);
}

#[test]
fn docker_tls_enables_tls() {
    let env = environment(&[("DOCKER_HOST", "tcp://engine"), ("DOCKER_TLS", "1")]);
    assert_eq!(describe_candidates(&EngineChoice::default(), &env).1, ["https://engine:2376"]);
}

#[test]
fn container_host_selects_podman() {
    let both = [("CONTAINER_HOST", "unix:///p.sock"), ("DOCKER_HOST", "unix:///d.sock")];
    for (variables, product, by) in [
        (&both[..1], None, "CONTAINER_HOST"),
        (&both[..], None, "DOCKER_HOST"),
        (&both[..], Some(EngineProduct::Podman), "CONTAINER_HOST"),
        (&both[..1], Some(EngineProduct::Docker), "the default sockets"),
        (&[("CONTAINER_HOST", "node-7")], None, "the default sockets"),
    ] {
        let choice = EngineChoice { product, ..EngineChoice::default() };
        assert_eq!(describe_candidates(&choice, &environment(variables)).0, by, "{variables:?}");
    }
}

#[test]
fn the_users_podman_machines_are_candidates() {
    let dir = tempfile::tempdir().unwrap();
    let sockets = ["podman/dev-api.sock", ".local/share/containers/podman/machine/qemu/podman.sock"]
        .map(|path| dir.path().join(path));
    for path in &sockets {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "").unwrap();
    }
    let (home, owner) = (dir.path().to_str().unwrap(), dir.path().metadata().unwrap().uid());
    let env =
        |user| Environment { user: Some(user), ..environment(&[("HOME", home), ("XDG_RUNTIME_DIR", home)]) };
    let found = |user| describe_candidates(&EngineChoice::default(), &env(user)).1.split_off(4);
    assert_eq!(found(owner), sockets.map(|path| format!("unix://{}", path.display())));
    assert!(found(owner + 1).is_empty());
}
