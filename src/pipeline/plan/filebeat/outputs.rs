//! Translates Filebeat's output to sinks: one for each index, ingest pipeline or topic rule.

use crate::base::config::document::{Node, NodeValue};
use crate::base::config::{Size, suggest};
use crate::pipeline::sinks::elasticsearch::RESERVED_PARAMETER;
use crate::pipeline::sinks::shared::beats;
use crate::pipeline::sinks::shared::delivery::MIN_SPOOL_SIZE;
use crate::pipeline::sinks::shared::http_client::headers::is_reserved;

use super::condition::Predicate;
use super::connection;
use super::fields::reference;
use super::inputs::{FilebeatInput, INPUT_FIELD};
use super::routes::{self, MAX_ROUTES, Route};
use super::setting::{NO_LIFECYCLE, Setting};
use super::stage_list::StageList;
use super::tree::{flag, int, map, quote, text};

/// The supported outputs. Their sinks have the same names.
const KINDS: [&str; 5] = ["console", "elasticsearch", "file", "kafka", "logstash"];

/// The settings of a sink.
type SinkSettings = Vec<(&'static str, Option<Node>)>;

/// Returns the sinks of an output by name. Appends the stages that route events to `out`.
pub(super) fn translate(
    root: &Setting,
    kind: &str,
    section: &Setting,
    inputs: &[FilebeatInput<'_>],
    out: &mut StageList,
) -> Vec<(String, Node)> {
    let (settings, routes) = match kind {
        "elasticsearch" => {
            let routes =
                index_routes(section, inputs, out).into_iter().map(|route| with_template(route, root));
            (elasticsearch(section, root.get("cloud")), routes.collect())
        }
        "logstash" => (logstash(section), vec![Route::always("beat", section.text_node_at("index"))]),
        "kafka" => (kafka(section, out), topic_routes(section, out)),
        "file" => (file(section), vec![codec(section, out)]),
        "console" => (Vec::new(), vec![codec(section, out)]),
        _ => {
            section.refuse(&suggest::help(kind, KINDS).unwrap_or_default());
            return Vec::new();
        }
    };
    if routes.len() > MAX_ROUTES {
        section.refuse(&format!(
            "its rules need more than {MAX_ROUTES} sinks; put a field in the name: logs-%{{[fields.app]}}"
        ));
        return Vec::new();
    }
    if kind != "elasticsearch" {
        forward_routing(inputs, out);
    }
    let (delivery, spool) = (delivery(kind, section), spool(root, kind, section, routes.len()));
    let conditions = sink_conditions(kind, &routes, out);
    let sinks = routes.into_iter().zip(conditions).map(|(route, (name, when))| {
        let settings = map([settings.clone(), route.settings].concat());
        (
            name,
            section.locate(map([
                ("when", when),
                (kind, Some(settings)),
                ("delivery", delivery.clone()),
                ("spool", spool.clone()),
            ])),
        )
    });
    sinks.collect()
}

/// Names each route's sink, and gives it a condition that excludes the earlier routes. The last route takes all other events.
fn sink_conditions(kind: &str, routes: &[Route], out: &mut StageList) -> Vec<(String, Option<Node>)> {
    let [rules @ .., _] = routes else { return Vec::new() };
    if rules.is_empty() {
        return vec![(kind.to_owned(), None)];
    }
    let names: Vec<String> =
        (1..=rules.len()).map(|n| format!("{kind}-{n}")).chain([kind.to_owned()]).collect();
    let arm = |(rule, name): (&Route, &String)| {
        format!("if {} then {} else ", rule.condition.to_text(), quote(name))
    };
    let field = format!("@metadata.{kind}_sink");
    out.set([(&field, rules.iter().zip(&names).map(arm).collect::<String>() + &quote(kind))]);
    names
        .iter()
        .map(|name| (name.clone(), Some(text(format!("{} == {}", reference(&field), quote(name))))))
        .collect()
}

fn is_from(input: &FilebeatInput<'_>) -> Predicate {
    Predicate::Expression(format!("{} == {}", reference(INPUT_FIELD), quote(&input.name)))
}

/// Passes the inputs' `index` and `pipeline` on in `@metadata`, as Filebeat does.
fn forward_routing(inputs: &[FilebeatInput<'_>], out: &mut StageList) {
    for input in inputs.iter().filter(|input| input.has_routing()) {
        let mut then = out.branch();
        for (key, field) in [("index", "@metadata.raw_index"), ("pipeline", "@metadata.pipeline")] {
            match input.section.get(key) {
                Some(name) if name.has_container_values() || name.text().contains("%{") => {
                    name.skip("only a fixed name can be passed on in `@metadata`")
                }
                Some(name) => then.set([(field, quote(name.text()))]),
                None => {}
            }
        }
        out.push_when(is_from(input), then, out.branch());
    }
}

fn delivery(kind: &str, section: &Setting) -> Option<Node> {
    if matches!(kind, "file" | "console") {
        return None;
    }
    let count = |key| section.int_at(key).filter(|count| *count > 0).map(int);
    let settings = [
        ("events", count("bulk_max_size")),
        ("in_flight", if kind == "kafka" { None } else { count("worker").or_else(|| count("workers")) }),
        ("timeout", section.get("timeout").filter(|_| kind != "logstash").map(Setting::to_duration_node)),
        ("retry_most", section.get("backoff.max").map(Setting::to_duration_node)),
    ];
    settings.iter().any(|(_, value)| value.is_some()).then(|| map(settings))
}

/// The spool of each of `sinks` sinks, which share the size of Filebeat's queue on disk.
fn spool(root: &Setting, kind: &str, section: &Setting, sinks: usize) -> Option<Node> {
    let queue = section.get("queue").or_else(|| root.get("queue"))?;
    // Filebeat 6 and 7 also have `spool`.
    let disk = queue.get("disk").or_else(|| queue.get("spool")).filter(|disk| disk.is_enabled());
    let Some(disk) = disk.filter(|_| !matches!(kind, "file" | "console")) else {
        queue.ignore();
        return None;
    };
    if let Some(path) = disk.get("path").or_else(|| disk.get("file.path")) {
        path.skip("the spool is in mcpp's data directory, which `--data-dir` sets; let Filebeat empty its queue first");
    }
    let limit = disk.get("max_size").or_else(|| disk.get("file.size"));
    queue.mark_read();
    let Some(limit) = limit else { return Some(flag(true)) };
    let size = limit
        .resolved()
        .parse()
        .ok()
        .or_else(|| Some(Size::parse(&limit.resolved().replace(' ', "")).ok()?.0));
    let size = match size {
        // Filebeat then fills the disk.
        Some(0) => 1 << 50,
        Some(bytes) => (bytes / sinks.max(1) as u64).max(MIN_SPOOL_SIZE),
        None => {
            limit.skip("the spool gets its default size; write a size such as 10GB");
            return Some(flag(true));
        }
    };
    Some(map([("max_size", text(Size(size).to_string()))]))
}

/// Translates `headers` or `parameters`, without those that mcpp sets.
fn request_values(values: Option<&Setting>, noun: &str, is_reserved: fn(&str) -> bool) -> Option<Node> {
    let (reserved, own): (Vec<_>, Vec<_>) =
        values?.leaves().into_iter().partition(|(name, _)| is_reserved(name));
    reserved.iter().for_each(|(_, value)| value.skip(&format!("mcpp sets this {noun} itself")));
    Some(map(own.into_iter().map(|(name, value)| (name, value.to_text_node()))))
}

fn elasticsearch(section: &Setting, cloud: Option<&Setting>) -> SinkSettings {
    section.accept(&["allow_older_versions", "loadbalance"]);
    let (protocol, path) = (section.text_at("protocol").unwrap_or("http"), section.text_at("path"));
    let credential =
        |key| section.get(key).filter(|value| value.if_resolved() != Some("")).map(Setting::to_text_node);
    let from_cloud = |key| cloud?.get(key).filter(|value| value.if_resolved() != Some(""));
    let endpoints = match from_cloud("id") {
        Some(id) => {
            section.accept(&["hosts"]);
            connection::cloud_endpoint(id)
        }
        None => connection::hosts(section, |host, value| endpoint(host, value, protocol, path)),
    };
    let mut auth = vec![
        ("user", credential("username")),
        ("password", credential("password")),
        ("api_key", credential("api_key")),
    ];
    if let Some(pair) = from_cloud("auth") {
        auth = vec![("basic", Some(pair.to_text_node()))];
    }
    vec![
        ("endpoints", endpoints),
        ("format", Some(text("beats"))),
        ("auth", auth.iter().any(|(_, value)| value.is_some()).then(|| map(auth))),
        ("tls", connection::client_tls(section)),
        ("headers", request_values(section.get("headers"), "header", is_reserved)),
        (
            "parameters",
            request_values(section.get("parameters"), "parameter", |name| name == RESERVED_PARAMETER),
        ),
        ("proxy", section.text_node_at("proxy_url")),
        ("compression", section.int_at("compression_level").filter(|level| *level > 0).map(|_| text("gzip"))),
    ]
}

/// Asks for an index template if Filebeat's own would cover the route's index.
fn with_template(mut route: Route, root: &Setting) -> Route {
    let own = format!("filebeat-{}", beats::VERSION);
    let is_custom =
        root.flag_at("setup.template.enabled") != Some(false) && !root.is_on("setup.template.json.enabled");
    let custom = root.text_at("setup.template.pattern").filter(|_| is_custom).map(|pattern| {
        let pattern = ["%{[agent.version]}", "%{[beat.version]}"]
            .iter()
            .fold(pattern.to_owned(), |text, name| text.replace(name, beats::VERSION));
        pattern.split(['*', '%']).next().unwrap_or_default().to_lowercase()
    });
    let is_covered =
        route.settings.iter().any(|(key, index)| match index.as_ref().map(|index| &index.value) {
            Some(NodeValue::Text { text, .. }) if *key == "index" => {
                custom.iter().chain([&own]).any(|start| text.starts_with(start) && !start.is_empty())
            }
            _ => false,
        });
    route.settings.push(("template", is_covered.then(|| flag(true))));
    route
}

/// Reports each setting of `setup` that would change the cluster, since mcpp installs only its own index template.
pub(super) fn check_setup(setup: &Setting) {
    let leaves = setup.leaves();
    let is_off = |section: &str| {
        let switch = leaves.iter().find(|(name, _)| name.strip_suffix(".enabled") == Some(section));
        let value = switch.and_then(|(_, switch)| switch.if_scalar()).map(str::to_lowercase);
        value.is_some_and(|value| ["false", "no", "off", "n", "0"].contains(&value.as_str()))
    };

    let mut reported = Vec::new();
    for (name, setting) in &leaves {
        let section = name.split('.').next().unwrap_or_default();
        let is_harmless = match name.as_str() {
            "template.enabled" | "template.name" | "template.pattern" | "template.overwrite" => true,
            // Filebeat's default file has the servers' default.
            "template.settings.index.number_of_shards" if setting.if_scalar() == Some("1") => true,
            _ => {
                section == "kibana"
                    || is_off(section)
                    || name.starts_with("template.json.") && is_off("template.json")
            }
        };
        let help = match section {
            "ilm" | "dsl" => NO_LIFECYCLE,
            "template" => "put it into an index template of your own, which takes precedence over mcpp's",
            _ => "run `filebeat setup` once for it",
        };

        setting.mark_read();
        if !is_harmless && !setting.is_null() && !reported.contains(&section) {
            setting.skip(help);
            reported.push(section);
        }
    }
    if reported.is_empty() {
        setup.ignore();
    }
}

/// Completes a host with Filebeat's default scheme, port and path. `value` is `host` with its variables resolved.
fn endpoint(host: &str, value: &str, protocol: &str, path: Option<&str>) -> String {
    let (scheme, address) =
        value.split_once("://").map_or((format!("{protocol}://"), value), |(_, rest)| (String::new(), rest));
    let (authority, own_path) = address.split_at(address.find('/').unwrap_or(address.len()));
    let has_port = authority.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let host = match host.strip_suffix(own_path) {
        Some(start) if !has_port => format!("{start}:9200{own_path}"),
        _ => host.to_owned(),
    };
    let path = path.filter(|_| own_path.is_empty()).map(|path| format!("/{}", path.trim_start_matches('/')));
    format!("{scheme}{host}{}", path.unwrap_or_default())
}

/// The routes for index and ingest pipeline. An input's own settings take precedence.
fn index_routes(section: &Setting, inputs: &[FilebeatInput<'_>], out: &mut StageList) -> Vec<Route> {
    for key in ["_id", "index", "raw_index", "pipeline", "op_type"] {
        if out.fields.names.contains(&format!("@metadata.{key}")) {
            section.warn(
                &format!("this output ignores `@metadata.{key}`"),
                "use `indices` and `pipelines`; mcpp sets the ids",
            );
        }
    }
    let default_index = text(format!("filebeat-{}-%Y.%m.%d", beats::VERSION));
    let [indices, pipelines] = [("indices", "index", Some(default_index)), ("pipelines", "pipeline", None)]
        .map(|(rules, key, default)| {
            routes::reachable(
                routes::select(section, rules, key, out).into_iter().chain([Route::always(key, default)]),
            )
        });
    let mut all = Vec::new();
    for input in inputs.iter().filter(|input| input.has_routing()) {
        let [indices, pipelines] = [("index", &indices), ("pipeline", &pipelines)].map(|(key, shared)| {
            let own = input.section.get(key).map(|format| Route::from_format(key, format, out));
            routes::reachable(own.into_iter().chain(shared.iter().cloned()))
        });
        all.extend(
            routes::product(&indices, &pipelines).into_iter().map(|route| route.only_if(is_from(input))),
        );
    }
    all.extend(routes::product(&indices, &pipelines));
    all
}

fn logstash(section: &Setting) -> SinkSettings {
    if let Some(proxy) = section.get("proxy_url") {
        proxy.refuse("the `logstash` sink connects directly; remove the proxy");
    }
    vec![
        ("hosts", connection::hosts(section, |host, _| host.to_owned())),
        ("balance", section.flag_at("loadbalance").map(flag)),
        ("compression_level", section.int_at("compression_level").map(int)),
        ("io_timeout", section.get("timeout").map(Setting::to_duration_node)),
        ("tls", connection::client_tls(section)),
    ]
}

fn kafka(section: &Setting, out: &mut StageList) -> SinkSettings {
    // mcpp waits for all in-sync replicas, and spreads records without a key.
    let tuning = ["required_acks", "partition.round_robin", "partition.random", "compression_level"];
    tuning.into_iter().filter_map(|key| section.get(key)).for_each(Setting::ignore);
    let key = section
        .get("key")
        .map_or(Route::always("key", Some(text(""))), |key| Route::from_format("key", key, out));
    let own = vec![
        ("compression", section.text_node_at("compression").or(Some(text("gzip")))),
        ("largest", section.int_at("max_message_bytes").map(|bytes| text(format!("{bytes}B")))),
    ];
    [connection::kafka(section), own, key.settings, codec(section, out).settings].concat()
}

fn topic_routes(section: &Setting, out: &mut StageList) -> Vec<Route> {
    let routes = routes::reachable(routes::select(section, "topics", "topic", out));
    if routes.is_empty() {
        section.error("no event has a topic", "set `topic`, using only fields that events have");
    } else {
        // Filebeat drops an event without a topic.
        out.filter(Predicate::any(routes.iter().map(|route| route.condition.clone())), section);
    }
    routes
}

fn file(section: &Setting) -> SinkSettings {
    let name = section.text_at("filename").unwrap_or("filebeat");
    let size = text(format!("{}KiB", section.int_at("rotate_every_kb").unwrap_or(10 << 10)));
    vec![
        ("path", section.require("path").map(|dir| dir.locate(text(format!("{}/{name}", dir.text()))))),
        ("mode", section.text_node_at("permissions").or(Some(text("0600")))),
        (
            "rotate",
            Some(map([("size", size), ("keep", int(section.int_at("number_of_files").unwrap_or(7)))])),
        ),
    ]
}

/// The sink's `format`.
fn codec(section: &Setting, out: &mut StageList) -> Route {
    for key in ["pretty", "codec.json.pretty", "codec.json.escape_html"] {
        if let Some(option) = section.get(key).filter(|_| section.is_on(key)) {
            option.skip("each event is one line of plain JSON; format it with a tool such as jq");
        }
    }
    match section.get("codec.format.string") {
        Some(format) => Route::from_format("format", format, out),
        None => Route::always("format", Some(text("beats"))),
    }
}
