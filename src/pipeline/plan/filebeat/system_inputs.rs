//! Translates Filebeat's inputs `syslog` and `journald`.

use std::collections::BTreeMap;

use super::condition::Predicate;
use super::connection;
use super::setting::Setting;
use super::stage_list::StageList;
use super::tree::{list, map, text};
use crate::base::config::document::Node;

/// Whether Filebeat stores a field as it is, or as a number.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Same,
    Number,
}

/// The fields of the source, with Filebeat's names.
const SYSLOG_FIELDS: &[(&str, &str, Form)] = &[
    ("syslog.host", "hostname", Form::Same),
    ("syslog.appname", "process.program", Form::Same),
    ("syslog.peer", "log.source.address", Form::Same),
];
const JOURNAL_FIELDS: &[(&str, &str, Form)] = &[
    ("_SYSTEMD_UNIT", "systemd.unit", Form::Same),
    ("_SYSTEMD_USER_UNIT", "systemd.user_unit", Form::Same),
    ("_SYSTEMD_SLICE", "systemd.slice", Form::Same),
    ("_SYSTEMD_CGROUP", "systemd.cgroup", Form::Same),
    ("_SYSTEMD_INVOCATION_ID", "systemd.invocation_id", Form::Same),
    ("_TRANSPORT", "systemd.transport", Form::Same),
    ("_HOSTNAME", "host.hostname", Form::Same),
    ("_MACHINE_ID", "host.id", Form::Same),
    ("_BOOT_ID", "journald.host.boot_id", Form::Same),
    ("_COMM", "journald.process.name", Form::Same),
    ("_EXE", "journald.process.executable", Form::Same),
    ("_CMDLINE", "process.command_line", Form::Same),
    ("_PID", "process.pid", Form::Number),
    ("_UID", "user.id", Form::Same),
    ("_GID", "user.group.id", Form::Same),
    ("SYSLOG_IDENTIFIER", "log.syslog.appname", Form::Same),
    ("SYSLOG_FACILITY", "log.syslog.facility.code", Form::Number),
    ("PRIORITY", "log.syslog.priority", Form::Number),
    ("IMAGE_NAME", "container.image.name", Form::Same),
];

/// Further names that `include_matches` takes.
const MATCH_ALIASES: [(&str, &str); 8] = [
    ("CONTAINER_NAME", "container.name"),
    ("CONTAINER_ID_FULL", "container.id"),
    ("CONTAINER_TAG", "container.log.tag"),
    ("SYSLOG_IDENTIFIER", "syslog.identifier"),
    ("SYSLOG_FACILITY", "syslog.facility"),
    ("PRIORITY", "syslog.priority"),
    ("_COMM", "process.name"),
    ("MESSAGE", "message"),
];

/// The settings of the source `syslog`.
pub(super) fn syslog(section: &Setting) -> Vec<(&'static str, Option<Node>)> {
    section.accept(&["format"]);
    let protocols = section.require("protocol").map(Setting::entries).unwrap_or_default();
    let [(name @ ("udp" | "tcp"), options)] = protocols[..] else {
        protocols.iter().for_each(|(_, options)| {
            options.refuse("give each input either `protocol.udp` or `protocol.tcp`")
        });
        return Vec::new();
    };
    options.accept(&["framing", "max_message_size", "read_buffer", "timeout"]);

    let ssl = connection::ssl(options);
    let authentication =
        ssl.and_then(|ssl| ssl.get("client_authentication").or(ssl.get("certificate_authorities")));
    if let Some(setting) = authentication.filter(|setting| setting.if_scalar() != Some("none")) {
        setting.refuse("mcpp does not check clients' certificates; restrict the port with a firewall");
    }

    let listen = options
        .require("host")
        .map(|host| host.locate(text(host.text().replace("localhost:", "127.0.0.1:"))));
    vec![
        ("listen", listen),
        ("protocol", Some(text(name))),
        ("tls", ssl.map(connection::server_tls)),
        ("timezone", section.text_node_at("timezone").or(Some(text("Local")))),
    ]
}

/// The settings of the source `journald`.
pub(super) fn journald(section: &Setting) -> Vec<(&'static str, Option<Node>)> {
    section.accept(&["merge"]);
    let mut matches: BTreeMap<&str, Vec<Node>> = BTreeMap::new();
    for (key, field) in [
        ("syslog_identifiers", "SYSLOG_IDENTIFIER"),
        ("transports", "_TRANSPORT"),
        ("facilities", "SYSLOG_FACILITY"),
    ] {
        for value in section.items_at(key) {
            matches.entry(field).or_default().push(value.to_text_node());
        }
    }
    for condition in section.get("include_matches").map(conditions_in).unwrap_or_default() {
        let Some((name, value)) = condition.text().split_once('=') else {
            condition.refuse("write FIELD=VALUE, and use one input for each alternative");
            continue;
        };
        let mut names = JOURNAL_FIELDS.iter().map(|&(field, name, _)| (field, name)).chain(MATCH_ALIASES);
        let field = names.find(|(_, known)| *known == name).map_or(name, |(field, _)| field);
        matches.entry(field).or_default().push(condition.locate(text(glob::Pattern::escape(value))));
    }

    let paths = section.items_at("paths");
    for (at, path) in paths.iter().enumerate() {
        if at > 0 || path.text().ends_with(".journal") || path.text().contains('*') {
            path.refuse("name one directory of journal files in each input");
        }
    }
    vec![
        ("directory", paths.first().map(|path| path.to_text_node())),
        ("units", Some(list(section.items_at("units").into_iter().map(Setting::to_text_node)))),
        ("matches", Some(map(matches.into_iter().map(|(field, values)| (field, list(values)))))),
    ]
}

/// Filebeat 7 has a list, and later versions have it under `match`.
fn conditions_in(setting: &Setting) -> Vec<&Setting> {
    if setting.is_list() {
        return setting.items();
    }
    for nested in ["or", "and"].into_iter().filter_map(|key| setting.get(key)) {
        nested.refuse("list the conditions under `match`, and use one input for each alternative");
    }
    setting.items_at("match")
}

/// The setting that makes a `journald` input start at the end, if any.
pub(super) fn seek_to_end(section: &Setting) -> Option<&Setting> {
    let fallback = section.get("cursor_seek_fallback");
    let seek = section.get("seek").filter(|seek| seek.resolved() != "cursor").or(fallback)?;
    seek.choose(&[("head", false), ("since", false), ("tail", true)])?.then_some(seek)
}

/// Gives the fields of a source of this kind the names that they have in Filebeat.
pub(super) fn rename_fields(kind: &str, out: &mut StageList) {
    let (table, unchanged): (_, &[&str]) = match kind {
        "syslog" => (SYSLOG_FIELDS, &["process.pid", "syslog.priority", "syslog.facility"]),
        "journald" => (JOURNAL_FIELDS, &["container.id", "container.name"]),
        _ => return,
    };
    out.fields.names.extend(unchanged.iter().map(|name| (*name).to_owned()));

    // The parentheses and the conditions show that a field may be missing.
    let copies = table.iter().filter(|(.., form)| *form == Form::Same);
    out.set(copies.map(|(field, name, _)| (name, format!("(record.{field})"))));
    for (field, name, _) in table.iter().filter(|(.., form)| *form == Form::Number) {
        let mut present = out.branch();
        present.set([(name, format!("int(record.{field})"))]);
        out.push_when(Predicate::Expression(format!("exists(record.{field})")), present, out.branch());
    }
    if kind == "syslog" {
        out.set([("event.severity", "int(record.syslog.priority) % 8")]);
    }
    out.push("drop", list(table.iter().map(|(field, ..)| text(format!("record.{field}")))));
}
