//! `template: true` and `data_stream: true` beside the templates of other writers.

use std::path::Path;

use serde_json::{Value, json};

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::search::{Search, both, opensearch};
use crate::harness::{ProcessOutput, SEED, mcpp, read_dead_letters, spooled, test_dir, write_file};

/// Sends one line of 2026-01-27 from the deployment `demo`.
fn forward(dir: &Path, url: &str, mut settings: Value) -> ProcessOutput {
    settings["endpoints"] = json!([url]);
    let pipeline = json!({
        "sources": { "in": { "file": { "paths": ["in.log"], "deployment": "demo" } } },
        "stages": [{ "parse": "auto" }],
        "sinks": { "out": { "elasticsearch": settings, "spool": true } },
    });
    write_file(
        dir,
        "in.log",
        r#"{"time":"2026-01-27T16:47:30Z","msg":"one","user":{"id":7}}"#.to_owned() + "\n",
    );
    write_file(dir, "p.yaml", pipeline.to_string());
    let done = mcpp(["run", "p.yaml", "--once", "--data-dir=data"]).current_dir(dir).output();
    done.assert_code(if spooled(&dir.join("data")) > 0 { 3 } else { 0 })
}

fn put(search: &Search, path: &str, body: &Value) {
    let (status, answer) = search.request("PUT", path, Some(body));
    assert_eq!(status, 200, "{path}: {answer}");
}

/// The mappings that a new index of this name gets.
fn mappings_of(search: &Search, index: &str) -> Value {
    search.request("POST", &format!("_index_template/_simulate_index/{index}"), None).1["template"]["mappings"].take()
}

/// Creates an index, and returns its mappings and aliases.
fn create(search: &Search, index: &str) -> (Value, Value) {
    put(search, index, &json!({ "settings": { "number_of_replicas": 0 } }));
    let mut found = search.request("GET", index, None).1[index].take();
    search.request("DELETE", index, None);
    (found["mappings"].take(), found["aliases"].take())
}

#[test]
#[ignore = "needs search"]
fn similar_templates_stay_unchanged_and_in_effect() {
    const OWN: [&str; 5] = ["-%Y.%m.%d", "-%F", "-%{+xxxx.ww}", "-{deployment}", "-{deployment}-%Y.%m"];
    // The rest of a pattern, and of an index that it is for.
    const THEIRS: [(&str, &str); 6] = [
        ("-*-*", "-web-default"),
        ("-audit*", "-audit-2026.01"),
        ("-*", "-2026.01.27-nginx"),
        ("*", "s-2026.01.27"),
        ("-*.old", "-2026.01.old"),
        ("-errors", "-errors"),
    ];
    let search = opensearch();
    let mut random = SEED;
    let mut pick = |count: usize| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (random >> 33) as usize % count
    };

    for round in 0..15 {
        let indices = search.indices("beside");
        let name = &indices.name;
        let own = format!("{name}{}", OWN[round % OWN.len()]);
        let (pattern, index) = THEIRS[pick(THEIRS.len())];
        let index = format!("{name}{index}");
        let priority = [None, Some(0), Some(10), Some(100), Some(200)][pick(5)];

        let content = json!({ "mappings": { "properties": { "theirs": { "type": "ip" } } }, "aliases": { format!("alias-{name}"): {} } });
        let (path, mut body) = match priority {
            Some(priority) => {
                (format!("_index_template/{name}"), json!({ "priority": priority, "template": content }))
            }
            None => (format!("_template/{name}"), content),
        };
        body["index_patterns"] = json!([format!("{name}{pattern}")]);
        put(&search, &path, &body);
        let installed = search.request("GET", &path, None);
        let (mappings, aliases) = create(&search, &index);

        let dir = test_dir();
        let output = forward(dir.path(), search.url(), json!({ "index": own, "template": true }));

        let situation = format!("{own} beside {pattern} with {priority:?}: {}", output.stderr);
        let (later_mappings, later_aliases) = create(&search, &index);
        assert_eq!(search.request("GET", &path, None), installed, "{situation}");
        assert_eq!((later_mappings, later_aliases), (mappings, aliases), "{situation}");
        assert_eq!(search.count(&format!("{name}-*")), 1, "{situation}");
        search.request("DELETE", &path, None);
        search.request("DELETE", &format!("_template/mcpp-{name}*"), None);
    }
}

#[test]
#[ignore = "needs search"]
fn pipelines_whose_indices_share_a_prefix_each_get_their_template() {
    for search in both() {
        let indices = search.indices("prefix");
        let name = &indices.name;
        let sinks = [
            ("-{deployment}", "-demo", "flat"),
            ("-%Y.%m.%d", "-2026.01.27", "ecs"),
            ("-errors-%Y.%m.%d", "-errors-2026.01.27", "flat"),
            ("-errors-{deployment}", "-errors-demo", "ecs"),
        ];
        for (own, _, format) in sinks {
            let settings = json!({ "index": format!("{name}{own}"), "template": true, "format": format });
            forward(test_dir().path(), search.url(), settings);
        }

        for (_, index, format) in sinks {
            let index = format!("{name}{index}");
            let properties = &mappings_of(&search, &index)["properties"];
            assert_eq!(properties["mcp"].is_object(), format == "ecs", "{index}: {properties}");
            assert_eq!(properties["record_json"].is_object(), format == "flat", "{index}: {properties}");
            assert_eq!(search.count(&index), 1, "{index}");
        }
    }
}

#[test]
#[ignore = "needs search"]
fn the_wide_templates_of_earlier_releases_are_narrowed() {
    for search in both() {
        let indices = search.indices("wide");
        let name = &indices.name;
        let patterns = [format!("{name}-*")];
        let content = json!({ "mappings": { "properties": { "added": { "type": "ip" } } } });
        let native = json!({ "index_patterns": patterns, "priority": 200, "_meta": { "mcpp": 2 }, "template": content });
        let beats = json!({ "index_patterns": patterns, "order": -1, "mappings": content["mappings"] });

        for (api, body, format) in [("_index_template", native, "flat"), ("_template", beats, "beats")] {
            let path = format!("{api}/mcpp-{name}");
            put(&search, &path, &body);
            let settings = json!({ "index": format!("{name}-%Y.%m.%d"), "template": true, "format": format });
            forward(test_dir().path(), search.url(), settings);

            let has_added = |index: &str| {
                create(&search, &format!("{name}-{index}")).0["properties"]["added"].is_object()
            };
            assert_eq!([has_added("2026.02.01"), has_added("web-default")], [true, false], "{format}");

            // Another sink had shared the template.
            if format == "flat" {
                forward(
                    test_dir().path(),
                    search.url(),
                    json!({ "index": format!("{name}-%Y%m"), "template": true }),
                );
                assert!(has_added("202602"));
            }
            search.request("DELETE", &format!("{path}*"), None);
        }
    }
}

#[test]
#[ignore = "needs search"]
fn a_name_with_fields_keeps_its_edited_template_beside_a_wider_one() {
    let search = opensearch();
    for (priority, has_stream) in [(Some(100), false), (Some(0), false), (None, false), (Some(100), true)] {
        let indices = search.indices("fields");
        let name = &indices.name;
        let with_field = |field: &str| json!({ "mappings": { "properties": { field: { "type": "ip" } } } });
        let original = format!("_index_template/mcpp-{name}-app");
        let released = json!({
            "index_patterns": [format!("{name}-app-*")], "priority": 200, "_meta": { "mcpp": 2 }, "template": with_field("added"),
        });
        let (rival, mut body) = match priority {
            Some(priority) => (
                format!("_index_template/{name}"),
                json!({ "priority": priority, "template": with_field("theirs") }),
            ),
            None => (format!("_template/{name}"), with_field("theirs")),
        };
        body["index_patterns"] = json!([format!("{name}-*")]);
        put(&search, &rival, &body);
        put(&search, &original, &released);

        let date = if has_stream { "" } else { "-%Y.%m" };
        let settings = json!({ "index": format!("{name}-app-{{deployment}}{date}"), "template": true, "data_stream": has_stream });
        let output = forward(test_dir().path(), search.url(), settings.clone());

        let situation = format!("{priority:?}, data stream: {has_stream}: {}", output.stderr);
        let has = |index: &str, field: &str| {
            create(&search, &format!("{name}-app-{index}")).0["properties"][field].is_object()
        };
        assert_eq!(search.count(&format!("{name}-app-demo*")), 1, "{situation}");
        assert_eq!([has("other", "theirs"), has("other", "added")], [true, false], "{situation}");
        if has_stream {
            assert_eq!(
                search.request("GET", &format!("_data_stream/{name}-app-demo"), None).0,
                200,
                "{situation}"
            );
        } else {
            assert!(has("demo-2027.03", "added"), "{situation}");
        }

        if priority.is_some() && !has_stream {
            let mut edited =
                search.request("GET", &original, None).1["index_templates"][0]["index_template"].take();
            edited["template"] = with_field("later");
            put(&search, &original, &edited);
            forward(test_dir().path(), search.url(), settings);
            assert!(has("demo-2027.04", "later"), "{situation}");
        }
        search.request("DELETE", &rival, None);
        search.request("DELETE", &format!("_template/mcpp-{name}*"), None);
    }
}

#[test]
#[ignore = "needs search"]
fn a_data_stream_without_a_template_does_not_become_a_plain_index() {
    for search in both() {
        let cause = if search.is_opensearch() { "no index template makes" } else { "has no data streams" };
        let indices = search.indices("stream");
        let dir = test_dir();
        let mut settings = json!({ "index": indices.name, "data_stream": true });

        forward(dir.path(), search.url(), settings.clone()).assert_stderr_contains(cause);
        assert_eq!(search.request("GET", &indices.name, None).0, 404);
        assert_eq!(spooled(&dir.path().join("data")), 1);

        if search.is_opensearch() {
            settings["template"] = json!(true);
            forward(dir.path(), search.url(), settings);
            assert_eq!(search.request("GET", &format!("_data_stream/{}", indices.name), None).0, 200);
            assert_eq!(search.count(&indices.name), 1);
        }
    }
}

#[test]
#[ignore = "needs search"]
fn the_template_of_a_data_stream_is_accepted_new_and_as_an_update() {
    let search = opensearch();
    for (format, is_update) in [("flat", false), ("ecs", false), ("ecs", true)] {
        let indices = search.indices("accepted");
        let name = &indices.name;
        let mut settings = json!({ "index": name, "template": true, "format": format });
        if is_update {
            forward(test_dir().path(), search.url(), settings.clone());
            search.request("DELETE", name, None);
        }

        settings["data_stream"] = json!(true);
        let output = forward(test_dir().path(), search.url(), settings);

        let (_, found) = search.request("GET", &format!("_index_template/mcpp-{name}"), None);
        let template = &found["index_templates"][0]["index_template"];
        assert!(template["data_stream"].is_object(), "{format}: {}", output.stderr);
        assert_eq!(template["template"]["settings"]["index"]["mapping"]["ignore_malformed"], "true");

        // A bulk request creates the data stream even on a build without their API.
        forward(test_dir().path(), search.url(), json!({ "index": name, "format": format }));
        let documents = search.documents(name);
        assert!(documents[0]["_index"].as_str().unwrap().starts_with(".ds-"), "{documents:?}");
    }
}

/// A server that refuses a template if `objection` returns a cause for its settings and mappings.
fn template_server(objection: impl Fn(&Value) -> Option<&'static str> + Send + Sync + 'static) -> MockServer {
    MockServer::start(move |request| match (request.method.as_str(), request.path.split('?').next()) {
        ("PUT", Some("/_index_template/mcpp-logs")) => {
            let body: Value = serde_json::from_slice(&request.body).unwrap();
            let Some(cause) = objection(&body["template"]) else {
                return HttpReply::status(200);
            };
            let reason = "composable template [mcpp-logs] template after composition is invalid; ".repeat(20);
            let error = format!(
                r#"{{"error":{{"reason":"{reason}","caused_by":{{"reason":"invalid","caused_by":{{"reason":"{cause}"}}}}}}}}"#
            );
            HttpReply::Full(400, Vec::new(), error.into_bytes())
        }
        ("PUT", _) => HttpReply::status(200),
        (_, Some("/")) => HttpReply::json(200, &json!({ "version": { "number": "7.17.0" } })),
        (_, Some("/_bulk")) => HttpReply::json(200, &json!({ "errors": false })),
        _ => HttpReply::status(404),
    })
}

#[test]
fn a_data_stream_ignores_malformed_values_as_far_as_the_server_allows() {
    const SETTING: &str = "index.mapping.ignore_malformed";
    // Elasticsearch allows the exemption since 7.13.
    for allows_exemption in [true, false] {
        let server = template_server(move |template| match template["mappings"]["properties"]["@timestamp"]
            .get("ignore_malformed")
        {
            Some(own) if own == false && allows_exemption => None,
            Some(_) => {
                Some("data stream timestamp field [@timestamp] has disallowed attributes: [ignore_malformed]")
            }
            None if template["settings"][SETTING] == true => Some(
                "data stream timestamp field [@timestamp] has disallowed [ignore_malformed] attribute specified",
            ),
            None => None,
        });

        forward(
            test_dir().path(),
            &server.url(),
            json!({ "index": "logs", "template": true, "data_stream": true }),
        );

        let requests = server.requests();
        assert!(requests.last().unwrap().path.starts_with("/_bulk"));
        let accepted = requests.iter().rfind(|request| request.path.ends_with("create=true")).unwrap();
        let body: Value = serde_json::from_slice(&accepted.body).unwrap();
        let template = &body["template"];
        assert_eq!(template["settings"][SETTING], allows_exemption);
        assert_eq!(template["mappings"]["properties"]["record"]["type"], "flattened");
    }
}

#[test]
fn a_refusal_shows_its_deepest_cause() {
    let server = template_server(|_| Some("analyzer [words] has not been configured"));

    forward(test_dir().path(), &server.url(), json!({ "index": "logs", "template": true }))
        .assert_stderr_contains("400 Bad Request: analyzer [words] has not been configured");
}

/// A server that answers each document with the item that `answer` makes of its action and its source.
fn bulk_server(answer: fn(&Value, &Value) -> Value) -> MockServer {
    MockServer::start(move |request| match request.path.split('?').next() {
        Some("/_bulk") => {
            let items: Vec<Value> =
                request.lines().chunks(2).map(|pair| answer(&pair[0], &pair[1])).collect();
            let has_errors = items.iter().any(|item| item["status"] != 201);
            let items: Vec<Value> = items.iter().map(|item| json!({ "create": item })).collect();
            HttpReply::json(200, &json!({ "errors": has_errors, "items": items }))
        }
        Some("/_cat/indices") => HttpReply::status(200),
        _ => HttpReply::status(404),
    })
}

#[test]
fn a_refused_copy_of_the_template_stops_no_delivery() {
    let server =
        MockServer::start(|request| match (request.method.as_str(), request.path.split('?').next()) {
            ("PUT", _) => HttpReply::status(403),
            (_, Some("/")) => HttpReply::json(200, &json!({ "version": { "number": "8.15.0" } })),
            (_, Some("/_bulk")) => HttpReply::json(200, &json!({ "errors": false })),
            (_, Some("/_template")) => {
                HttpReply::json(200, &json!({ "theirs": { "index_patterns": ["logs-web*"], "order": 0 } }))
            }
            _ => HttpReply::status(404),
        });

    let output =
        forward(test_dir().path(), &server.url(), json!({ "index": "logs-{deployment}", "template": true }));

    output.assert_stderr_contains("cannot copy the index template for logs-demo");
    assert!(server.requests().pop().unwrap().path.starts_with("/_bulk"));
}

#[test]
fn a_document_in_the_failure_store_is_stored_in_another_form() {
    let dir = test_dir();
    let server = bulk_server(|_, document| match document["user"].is_object() {
        true => json!({ "status": 201, "failure_store": "used" }),
        false => json!({ "status": 201 }),
    });

    forward(dir.path(), &server.url(), json!({})).assert_stderr_contains("failure store");

    let last = server.requests().pop().unwrap();
    assert!(last.path.contains("items.*.failure_store"), "{}", last.path);
    assert_eq!(last.lines()[1]["record_json"], r#"{"user":{"id":7}}"#);
}

#[test]
fn a_serverless_collection_gets_documents_without_ids() {
    let dir = test_dir();
    let server = bulk_server(|action, _| {
        let reason = "Document ID is not supported in create/index operation request";
        match action["create"]["_id"].is_string() {
            true => {
                json!({ "status": 400, "error": { "type": "illegal_argument_exception", "reason": reason } })
            }
            false => json!({ "status": 201 }),
        }
    });
    let aws = json!({ "service": "aoss", "region": "eu-west-1", "access_key_id": "id", "secret_access_key": "secret" });

    forward(dir.path(), &server.url(), json!({ "auth": { "aws": aws } }))
        .assert_stderr_contains("refuses document ids");

    assert_eq!(read_dead_letters(&dir.path().join("data"), "out"), Vec::<Value>::new());
    assert_eq!(server.requests().pop().unwrap().lines()[1]["user"], json!({ "id": 7 }));
    mcpp(["check", "--connect", "p.yaml"]).current_dir(dir.path()).output().assert_code(0);
}

#[test]
fn a_key_that_may_only_write_passes_the_check_and_delivers() {
    let server = MockServer::start(|request| match request.path.starts_with("/_bulk") {
        true => HttpReply::json(200, &json!({ "errors": false, "items": [{}] })),
        false => HttpReply::json(403, &json!({ "error": { "type": "security_exception" } })),
    });
    let dir = test_dir();
    forward(dir.path(), &server.url(), json!({ "template": true }))
        .assert_stderr_contains("grant `monitor`")
        .assert_code(0);
    mcpp(["check", "--connect", "p.yaml"]).current_dir(dir.path()).output().assert_code(0);
}

#[test]
fn the_template_has_a_copy_for_each_zone_if_the_cluster_demands_it() {
    let server = template_server(|template| {
        (template["settings"]["index.auto_expand_replicas"] != "0-2")
            .then_some("expected max cap on auto expand to be a multiple of total awareness attributes [3]")
    });
    forward(test_dir().path(), &server.url(), json!({ "index": "logs", "template": true }));
    assert!(server.requests().pop().unwrap().path.starts_with("/_bulk"));
}

#[test]
fn a_serverless_project_gets_the_template_of_beats_as_a_composable_one() {
    let server = MockServer::start(|request| match request.path.split(['/', '?']).nth(1) {
        Some("_template") => HttpReply::status(410),
        _ => HttpReply::json(200, &json!({ "errors": false, "items": [{}] })),
    });
    forward(
        test_dir().path(),
        &server.url(),
        json!({ "index": "logs", "format": "beats", "template": true }),
    )
    .assert_code(0);
    assert!(
        server
            .requests()
            .iter()
            .any(|request| request.method == "PUT" && request.path.starts_with("/_index_template/"))
    );
}

#[test]
fn events_are_stored_whichever_built_in_fields_the_index_maps_as_objects() {
    let server = bulk_server(|_, document| {
        match ["deployment", "id", "message"].into_iter().find(|key| document[key].is_string()) {
            Some(key) => {
                let reason = format!(
                    "object mapping for [{key}] tried to parse field [{key}] as object, but found a concrete value"
                );
                json!({ "status": 400, "error": { "type": "document_parsing_exception", "reason": reason } })
            }
            None => json!({ "status": 201 }),
        }
    });
    forward(test_dir().path(), &server.url(), json!({})).assert_code(0);
    let stored = server.requests().pop().unwrap().lines().pop().unwrap();
    let moved: Value = serde_json::from_str(stored["record_json"].as_str().unwrap()).unwrap();
    assert_eq!([&moved["deployment"], &moved["message"]], ["demo", "one"]);
}
