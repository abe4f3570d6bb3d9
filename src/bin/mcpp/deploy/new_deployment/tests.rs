use serde_json::Value;

use super::*;
use crate::deploy::configuration::{ConfigFile, read_file};
use crate::deploy::secrets::mask;

const TEMPLATE_JSON: &str = r#"{
    "docker_image": "example/shop", "docker_tag": 2,
    "transport": { "default": "http", "supported": ["http", "sse", "stdio"], "port": "7071" },
    "ports": { "9000": 9001, "7070": 7071 },
    "environment_variables": { "GREETING": "fixed", "N": 1 },
    "config_schema": {
        "properties": {
            "greeting": { "type": "string", "default": "two words", "required": false },
            "log_level": { "type": "string", "enum": ["info", "debug"], "env_mapping": "MCP_LOG_LEVEL" },
            "read_only": { "type": "boolean", "default": true },
            "max_rows": { "type": "integer", "minimum": 1, "file_mapping": "query.rows" },
            "tags": { "type": "array", "items": { "type": "integer" }, "default": [1, 2] },
            "pin": { "type": "string", "pattern": "^[0-9]+$", "sensitive": true },
            "auth_mode": { "enum": ["open", "pin"], "default": "open" },
            "roots": { "type": "string", "volume_mount": true, "command_arg": true },
            "extra": { "type": "string", "command_arg": true },
            "key_file": { "type": "string", "volume_mount": true }
        },
        "anyOf": [{ "if": { "properties": { "auth_mode": { "const": "pin" } } }, "then": { "required": ["pin"] } }, { "if": false }]
    }
}"#;

fn pairs(text: &str) -> Vec<(String, String)> {
    let pair = |pair: &str| pair.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
    text.split(';').filter_map(pair).collect()
}

fn request(file: Value, config: &str, env: &str) -> DeployRequest {
    DeployRequest {
        template_name: "shop".into(),
        template: Template::parse(TEMPLATE_JSON).unwrap(),
        values: ConfigValues {
            file: ConfigFile { typed: file.clone(), written: file },
            config: pairs(config),
            env: pairs(env),
            ..ConfigValues::default()
        },
        may_pull: true,
        ..DeployRequest::default()
    }
}

fn plan_with(request: &DeployRequest, image: &ImageFacts) -> Result<Plan, String> {
    let host = Host { home: "/home/a".into(), own_home: "/home/a".into(), is_local: false };
    request
        .to_plan(request.image_reference()?, image, &EngineState::default(), &host)
        .map_err(|error| error.to_string())
}

fn plan(request: &DeployRequest) -> Result<Plan, String> {
    plan_with(request, &ImageFacts::default())
}

#[test]
fn later_sources_of_a_value_win() {
    for (file, config, env, variable, expected) in [
        (json!(null), "", "", "GREETING", "two words"),
        (json!(null), "", "", "READ_ONLY", "True"),
        (json!(null), "", "", "TAGS", "1,2"),
        (json!({ "greeting": "file" }), "", "", "GREETING", "file"),
        (json!({ "greeting": "file" }), "greeting=flag", "", "GREETING", "flag"),
        (json!({ "greeting": "file" }), "GREETING=flag", "GREETING=a=b", "GREETING", "a=b"),
        (json!({ "logging": { "level": "debug" } }), "", "", "MCP_LOG_LEVEL", "debug"),
        (json!({ "settings": { "maxRows": 5 } }), "", "", "MAX_ROWS", "5"),
        (json!({ "query": { "rows": 6 } }), "", "", "MAX_ROWS", "6"),
        (json!(null), "security__read_only=No", "", "READ_ONLY", "false"),
        (json!(null), "other=x", "", "other", "x"),
        (json!(null), "read_only_mode=1", "", "MCP_READ_ONLY_MODE", "1"),
        (json!(null), "", "MCP_PORT=7071", "MCP_PORT", "7071"),
    ] {
        let plan = plan(&request(file, config, env)).unwrap();
        assert_eq!(plan.containers[0].variables[variable], expected, "{config} {env}");
        assert_eq!(plan.notes, [""; 0]);
    }
    let notes = plan(&request(json!({ "max_row": 1 }), "greting=x", "")).unwrap().notes.join("\n");
    assert!(
        notes.contains("did you mean `max_rows`") && notes.contains("did you mean `greeting`"),
        "{notes}"
    );
}

/// Plans a template that has only this `config_schema`.
fn plan_for(schema: &Value, values: ConfigValues) -> Result<Plan, String> {
    let template = Template::parse(&json!({ "docker_image": "a", "config_schema": schema }).to_string())?;
    plan(&DeployRequest { template, values, ..request(json!(null), "", "") })
}

#[test]
fn a_value_that_mcpp_replaces_is_reported() {
    let plan = plan(&request(json!(null), "transport=sse", "MCP_PORT=1")).unwrap();
    assert_eq!(plan.containers[0].variables["MCP_PORT"], "7071");
    let expected = [
        "MCP_TRANSPORT is http, not the given value; use --transport",
        "MCP_PORT is 7071, not the given value; use --port PORT:INSIDE",
    ];
    assert_eq!(plan.notes, expected);
}

#[test]
fn a_files_numbers_stay_as_written_where_text_is_expected() {
    let (dir, text) = (tempfile::tempdir().unwrap(), json!({ "type": "string" }));
    let schema = json!({ "properties": {
        "a": text, "b": { "type": "array", "items": text }, "c": text, "n": { "type": "integer" }, "o": { "type": "object" },
    } });
    let path = dir.path().join("c.yaml");
    std::fs::write(
        &path,
        "\u{feff}a: 00123456\r\nb: [1.10, 12e3]\r\nc: &lost\r\nn: 007\r\no: { x: 0.50 }\r\n",
    )
    .unwrap();
    let plan = plan_for(&schema, ConfigValues { file: read_file(&path).unwrap(), ..ConfigValues::default() })
        .unwrap();
    let values = ["A", "B", "N", "O"].map(|name| &plan.containers[0].variables[name]);
    assert_eq!(values, ["00123456", "1.10,12e3", "7", r#"{"x":0.5}"#]);
    assert!(plan.notes[0].starts_with("`c` has no value"), "{:?}", plan.notes);
}

#[test]
fn types_are_found_behind_references_and_alternatives() {
    let schema = json!({
        "definitions": { "n": { "type": "integer" }, "cycle": { "$ref": "#/definitions/cycle" } },
        "required": ["other"],
        "properties": {
            "a": { "$ref": "#/definitions/n", "default": 3 },
            "b": { "anyOf": [{ "type": "integer" }, { "type": "null" }], "default": 5 },
            "c": { "type": "array", "items": { "type": "object" }, "default": [{ "x": 1, "y": 2 }, {}] },
            "d": { "$ref": "#/definitions/cycle" },
        },
    });
    let with =
        |config| plan_for(&schema, ConfigValues { config: pairs(config), ..ConfigValues::default() }).err();
    assert_eq!(with("other=1"), None);
    assert!(with("other=1;a=x").unwrap().contains("`a` must be of type integer"));
    assert!(with("").unwrap().contains("`other` is missing"));
}

#[test]
fn every_part_of_a_sensitive_value_is_hidden_also_without_the_template() {
    let schema = json!({ "properties": {
        "flags": { "type": "string", "sensitive": true, "command_arg": true },
        "list": { "type": "array", "sensitive": true },
        "licence": { "type": "string", "sensitive": true },
    } });
    let values = ConfigValues {
        config: pairs("flags=-t quince-1;list=quince-2,quince-3;licence=quince-4"),
        env: pairs("MYSQL_PWD=quince-5"),
        overrides: pairs("licence=quince-6"),
        ..ConfigValues::default()
    };
    let mut copy = plan_for(&schema, values).unwrap().containers.remove(0);
    copy.variables.insert("LICENCE".into(), "quince-7".into());
    secrets::register_container(&copy);
    assert_eq!(Vec::from_iter((1..=7).map(|n| mask(&format!("quince-{n}")))), ["***"; 7]);
}

#[test]
fn a_value_that_breaks_the_schema_is_named_but_not_quoted() {
    for (config, expected) in [
        ("max_rows=abc", "`max_rows` must be of type integer"),
        ("max_rows=0", "`max_rows` must be at least 1"),
        ("log_level=abc", "`log_level` must be one of \"info\", \"debug\""),
        ("read_only=abc", "`read_only` must be of type boolean"),
        ("tags=1,abc", "`tags` must be of type integer"),
        ("pin=abc", "`pin` must match ^[0-9]+$"),
        ("auth_mode=pin", "`pin` is missing"),
        ("roots=/a:relative", "at 'relative'; write /PATH"),
    ] {
        let error = plan(&request(json!(null), config, "")).err().unwrap_or_default();
        assert!(error.contains(expected) && !error.contains("abc"), "{config}: {error}");
    }
    let plan =
        plan(&request(json!(null), "auth_mode=pin;pin=1234;key_file=/k", "DB_PASSWORD=x;USE_TOKEN=true"))
            .unwrap();
    assert_eq!(Vec::from_iter(plan.secret_variables), ["DB_PASSWORD", "PIN"]);
}

#[test]
fn settings_become_mounts_and_arguments() {
    let mut request =
        request(json!(null), "roots=/srv/a ~/b:/b:ro;extra=-x y;key_file=/srv/x/../key.json", "");
    request.volumes = vec![(MountSource::Path("/own".into()), "/data/".into())];
    let body = plan(&request).unwrap().containers[0].to_create_body();
    let binds = [
        "/home/a/.mcp/logs:/logs",
        "/srv/a:/mnt/srv/a",
        "/home/a/b:/b:ro",
        "/srv/key.json:/mnt/srv/key.json",
        "/own:/data",
    ];
    assert_eq!(
        json!([body["HostConfig"]["Binds"], body["Cmd"]]),
        json!([binds, ["/mnt/srv/a", "/b", "-x", "y"]])
    );
    let variables = body["Env"].to_string();
    assert!(variables.contains("KEY_FILE=/mnt/srv/key.json") && !variables.contains("ROOTS"), "{variables}");
}

#[test]
fn the_published_port_leads_to_the_servers() {
    let ports = |request: &DeployRequest, exposed_port| {
        let spec =
            plan_with(request, &ImageFacts { is_present: true, exposed_port }).unwrap().containers.remove(0);
        assert_eq!(spec.variables["MCP_PORT"], spec.ports[0].container_port.to_string());
        spec.ports.iter().map(|port| (port.host_port, port.container_port)).collect::<Vec<_>>()
    };
    let shop = || request(json!(null), "", "");
    assert_eq!(ports(&shop(), Some(1)), [(7070, 7071), (9000, 9001)]);
    assert_eq!(ports(&DeployRequest { port: Some(80), ..shop() }, None)[0], (80, 7071));
    let bare = || DeployRequest { template: Template::default(), image: Some("a".into()), ..shop() };
    assert_eq!([ports(&bare(), None), ports(&bare(), Some(3000))], [[(8080, 8080)], [(3000, 3000)]]);
    assert_eq!(
        ports(&DeployRequest { port: Some(1), container_port: Some(2), ..bare() }, Some(3000)),
        [(1, 2)]
    );
    assert_eq!(plan(&shop()).unwrap().pulls[0].reference, "example/shop:2");
}

#[test]
fn only_a_supported_transport_with_a_port_is_deployed() {
    let with = |transport: &str| {
        plan(&DeployRequest { transport: Some(transport.into()), ..request(json!(null), "", "") })
    };
    assert_eq!(with("sse").unwrap().containers[0].readiness, Readiness::AnswersHttp);
    assert!(with("stdio").err().unwrap().ends_with("with --transport http"));
    assert!(with("grpc").err().unwrap().ends_with("expected one of: http, sse"));
}

#[test]
fn only_names_of_secrets_are_secret() {
    for (name, value, expected) in [
        ("GITHUB_PAT", "plum", true),
        ("DB_PASSWORD", "123456", true),
        ("ACCESS_TOKENS", "a,b", true),
        ("MAX_TOKENS", "8000", false),
        ("SESSION_TIMEOUT", "3600", false),
        ("DATA_PATH", "/data", false),
    ] {
        assert_eq!(secrets::is_secret(name, value), expected, "{name}");
    }
    let words = "--max-tokens 409677 --no-auth /quince-data --api-key 409688".split(' ').map(str::to_owned);
    secrets::register_arguments(&Vec::from_iter(words));
    assert_eq!(secrets::mask("409677 /quince-data 409688"), "409677 /quince-data ***");
}

#[test]
fn an_update_keeps_a_given_command_and_image_or_is_refused() {
    let properties = json!({
        "dirs": { "type": "string", "volume_mount": true },
        "mode": { "type": "string", "command_arg": true, "default": "safe" },
    });
    let template = json!({ "name": "a", "docker_image": "a", "config_schema": { "properties": properties } });
    let base = |config: &str| DeployRequest {
        template: Template::parse(&template.to_string()).unwrap(),
        balancer_replaces: Some(Vec::new()),
        ..request(json!(null), config, "")
    };
    let update = |spec: &ContainerSpec, request: DeployRequest| {
        let previous = Some(PreviousVersion { spec: spec.clone(), ..PreviousVersion::default() });
        plan(&DeployRequest { previous, ..request }).map(|mut plan| plan.containers.remove(0))
    };
    let first =
        DeployRequest { command: vec!["-r".into()], image: Some("a:2".into()), ..base("dirs=/d1 /d2") };
    let first = plan(&first).unwrap().containers.remove(0);
    let second = update(&first, base("")).unwrap();
    assert_eq!(second.to_create_body(), first.to_create_body());
    assert!(update(&second, base("mode=rw")).err().unwrap().contains("words from `--`"));
    let third =
        update(&second, DeployRequest { command: vec!["-w".into()], ..base("mode=rw;dirs=/d1") }).unwrap();
    assert_eq!((third.arguments.join(" ").as_str(), third.image.reference.as_str()), ("-w rw", "a:2"));
    assert_eq!(
        Vec::from_iter(third.mounts.iter().map(|mount| &*mount.target)),
        ["/data", "/logs", "/mnt/d1"]
    );
}

#[test]
fn a_secret_in_the_file_that_no_setting_takes_is_refused() {
    let plan_file =
        |members: &str| plan(&request(serde_json::from_str(&format!("{{{members}}}")).unwrap(), "", ""));
    for secret in
        [r#""auth": {"api_token": "plum4711"}"#, r#""password": 12344711"#, r#""api_keys": ["abcdefgh4711"]"#]
    {
        let error = plan_file(secret).err().expect(secret);
        assert!(error.contains("--env-file") && !error.contains("4711"), "{error}");
    }

    let harmless = r#""sort_key": "name", "token_type": "bearer", "token_url": "https://example.com/t",
        "password_policy": "strict", "max_tokens": 9, "token": """#;
    assert_eq!(plan_file(harmless).err(), None);
}
