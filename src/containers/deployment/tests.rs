use super::*;

fn listed(json: &str) -> Deployment {
    Deployment::from_summary(serde_json::from_str(json).unwrap()).unwrap()
}

#[test]
fn list_entry_provides_identity_and_state() {
    let one = listed(
        r#"{"Id":"bc0e605ab123ffff","Names":["/other/alias","/mcp-demo-1122-120001-1a2b3c4d"],"Image":"demo:latest",
        "Created":1700000000,"State":"running","Status":"Up 5 minutes (health: starting)",
        "Labels":{"template":"demo","managed-by":"mcp-template","note":"a,b\nc","com.docker.compose.project":"shop"},
        "Ports":[{"IP":"0.0.0.0","PrivatePort":7071,"PublicPort":7071,"Type":"tcp"},{"PrivatePort":9}],"SizeRw":12}"#,
    );
    assert_eq!((one.name.as_str(), one.short_id()), ("mcp-demo-1122-120001-1a2b3c4d", "bc0e605ab123"));
    assert_eq!((one.template.as_deref(), one.project.as_deref()), (Some("demo"), Some("shop")));
    assert_eq!(
        (&one.state, &one.health, one.written),
        (&ContainerState::Running, &Some(HealthCheck::Starting), Some(12))
    );
    assert_eq!(one.label("note"), Some("a,b\nc"));
    assert_eq!(one.created, Some(1_700_000_000_000_000_000));
    let ports: Vec<_> = one.ports.iter().map(|p| (p.container_port, p.published.clone())).collect();
    assert_eq!(ports, [(7071, Some(("0.0.0.0".to_owned(), 7071))), (9, None)]);
    let origin = one.to_origin();
    assert_eq!(origin.container.as_deref(), Some("bc0e605ab123ffff"));
    assert_eq!((origin.deployment, origin.template), (Some(one.name), Some("demo".to_owned())));
}

#[test]
fn missing_or_malformed_fields_are_unknown() {
    let one = listed(
        r#"{"Id":"bc0e605ab123ffff","State":"quantum","Names":null,"Labels":[1],"Ports":"x","Created":"now"}"#,
    );
    assert_eq!(one.name, "bc0e605ab123");
    assert_eq!(one.state, ContainerState::Other("quantum".to_owned()));
    assert_eq!((one.created, one.template, one.exit_code), (None, None, None));
    assert_eq!(Deployment::from_summary(serde_json::from_str(r#"{"Names":["/x"]}"#).unwrap()), None);
}

#[test]
fn nonzero_exit_is_a_failure() {
    for (state, status, failed) in [
        ("exited", "Exited (0) 5 minutes ago", false),
        ("exited", "Exited (137) 5 minutes ago", true),
        ("restarting", "Restarting (1) 5 seconds ago", false),
        ("dead", "Dead", true),
        ("running", "Up 2 hours", false),
    ] {
        let one = listed(&format!(r#"{{"Id":"a","State":"{state}","Status":"{status}"}}"#));
        assert_eq!((one.has_failed(), one.state_name() == "failed"), (failed, failed), "{status}");
    }
}

#[test]
fn the_kill_of_a_child_is_no_death_of_the_container() {
    for (status, code, expected) in
        [("running", 0, false), ("exited", 0, false), ("exited", 143, false), ("exited", 137, true)]
    {
        let mut one = listed(r#"{"Id":"ab","Names":["/x"]}"#);
        let seen = format!(r#"{{"State":{{"Status":"{status}","OOMKilled":true,"ExitCode":{code}}}}}"#);
        one.merge_details(serde_json::from_str(&seen).unwrap());
        assert_eq!(one.has_died_of_memory(), expected, "{status} {code}");
    }
}

#[test]
fn inspecting_adds_the_details() {
    let mut one = listed(r#"{"Id":"ab","Names":["/x"],"State":"created","Labels":{"template":"demo"}}"#);
    let seen = r#"{"Id":"ab","Name":"/x","Created":"2026-01-27T16:47:00.5Z","RestartCount":3,"LogPath":"/l/ab-json.log",
        "State":{"Status":"exited","OOMKilled":true,"ExitCode":137,"StartedAt":"2026-01-27T16:47:01Z",
            "FinishedAt":"0001-01-01T00:00:00Z","Health":{"Status":"unhealthy","Log":[{"ExitCode":1,"Output":"no"}]}},
        "Config":{"Tty":true,"Image":"demo","Labels":null,"Env":["MCP_TRANSPORT=http","API_KEY=k","COLUMNS=200"]},
        "HostConfig":{"LogConfig":{"Type":"json-file"},"Memory":0,"CpuQuota":50000,"CpuPeriod":100000}}"#;
    one.merge_details(serde_json::from_str(seen).unwrap());
    let details = one.details.as_deref().unwrap();
    assert_eq!((details.restarts, details.out_of_memory, details.tty), (Some(3), true, true));
    assert_eq!((details.memory_limit, details.nano_cpus, details.finished), (None, Some(500_000_000), None));
    assert_eq!(details.log_driver.as_deref(), Some("json-file"));
    assert_eq!(details.variables, [("COLUMNS".to_owned(), "200".to_owned())], "others may be secrets");
    assert_eq!((one.exit_code, one.health.clone()), (Some(137), Some(HealthCheck::Unhealthy)));
    assert_eq!((one.template.as_deref(), one.label("template")), (Some("demo"), Some("demo")));
    assert_eq!((one.state_name(), one.running_since()), ("failed", None));
    assert_eq!(details.checks, ["no"]);
}

#[test]
fn relay_command_or_label_names_the_proxied_deployment() {
    for (command, labels, expected) in [
        ("/mcpp proxy --as shop --listen 0.0.0.0:1", "{}", Some("shop")),
        ("/usr/bin/mcpp -v wrap --as=shop -- node a.js", "{}", Some("shop")),
        ("sh -c 'exec mcpp proxy --as shop'", "{}", Some("shop")),
        ("proxy --as shop", "{}", Some("shop")),
        ("/mcpp proxy --as side", "{}", None),
        ("/mcpp wrap -- kubectl --as shop", "{}", None),
        ("kubectl proxy --as shop", "{}", None),
        ("/mcpp proxy --as", "{}", None),
        ("/start", r#"{"mcpp.as":"shop"}"#, Some("shop")),
    ] {
        let one =
            listed(&format!(r#"{{"Id":"a","Names":["/side"],"Command":"{command}","Labels":{labels}}}"#));
        assert_eq!(one.proxy_for.as_deref(), expected, "{command}");
    }
}

#[test]
fn inspecting_adds_the_exact_command_and_hides_it_from_debug() {
    let mut one = listed(r#"{"Id":"a","Names":["/side"],"Command":"/mcpp proxy -- serve --token hunter2"}"#);
    assert_eq!((one.runs_relay(), one.proxy_for.as_deref()), (true, None));
    let seen =
        r#"{"Config":{"Entrypoint":["/mcpp","proxy"],"Cmd":["--","","hunter2"],"Env":["MCPP_AS=shop"]}}"#;
    one.merge_details(serde_json::from_str(seen).unwrap());
    let words: Vec<&str> = one.details.as_ref().unwrap().command().collect();
    assert_eq!(words, ["/mcpp", "proxy", "--", "", "hunter2"]);
    assert_eq!(one.proxy_for.as_deref(), Some("shop"));
    assert!(!format!("{one:?}").contains("hunter2"));
    one.rename("shop");
    assert_eq!(one.proxy_for, None);
}

#[test]
fn stopped_container_has_its_configured_ports() {
    let mut one = listed(r#"{"Id":"a","State":"exited"}"#);
    let seen = r#"{"Config":{"ExposedPorts":{"53/udp":{},"x":{}}},
        "HostConfig":{"PortBindings":{"80/tcp":[{"HostIp":"::1","HostPort":"8"},{"HostPort":""}],"9/tcp":null}}}"#;
    one.merge_details(serde_json::from_str(seen).unwrap());
    let ports: Vec<_> =
        one.details.unwrap().ports.into_iter().map(|p| (p.container_port, p.published)).collect();
    assert_eq!(ports, [(80, Some(("::1".to_owned(), 8))), (80, None), (53, None)]);
}

#[test]
fn counts_cpus_in_a_cpuset() {
    for (set, count) in [("0-3,7", Some(5)), ("1", Some(1)), ("", None), ("3-1", None), ("x", None)] {
        assert_eq!(count_cpus(set), count, "{set}");
    }
}

#[test]
fn one_call_containers_count_under_their_template() {
    let per_call = Details { auto_remove: true, open_stdin: true, ..Details::default() };
    let (template, managed) = (("template", "github"), ("managed-by", "mcp-template"));
    for (name, labels, details, counted_as) in [
        ("quirky_darwin", &[template][..], None, "github"),
        ("call-7", &[template], Some(per_call.clone()), "github"),
        ("orders", &[template], None, "orders"),
        ("quirky_darwin", &[], Some(per_call.clone()), "quirky_darwin"),
        ("quirky_darwin", &[template, managed], Some(per_call.clone()), "quirky_darwin"),
        ("my_server", &[template], Some(Details { open_stdin: false, ..per_call.clone() }), "my_server"),
        ("my_server", &[template], Some(Details { auto_remove: false, ..per_call.clone() }), "my_server"),
        ("my_server", &[template], Some(Details { publishes_ports: true, ..per_call.clone() }), "my_server"),
    ] {
        let mut one = Deployment { name: name.into(), details: details.map(Box::new), ..Default::default() };
        one.set_labels(labels.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect());
        let origin = one.to_origin();
        assert_eq!((origin.deployment.as_deref(), origin.counted_as()), (Some(name), Some(counted_as)));
        assert_eq!(one.to_stand_in().unwrap_or(one).name, counted_as);
    }
}
