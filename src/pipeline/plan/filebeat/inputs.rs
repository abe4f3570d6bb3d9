//! Translates Filebeat's inputs to sources with their own stages.

use crate::base::config::document::Node;
use crate::base::config::pipeline_file::is_name_char;
use crate::base::event::compose::{PROJECT_FIELD, SERVICE_FIELD};
use crate::base::event::is_container_id;
use crate::base::event::pod::POD_FIELDS;
use crate::base::lexer::encoding::TextEncoding;
use crate::pipeline::sources::container_files::is_docker_path;

use super::condition::Predicate;
use super::fields::{is_added_late, reference};
use super::line_options::{LineOptions, LineSource};
use super::modules::Fileset;
use super::patterns::{glob_from_regex, regex_from_go, split_container_values};
use super::setting::Setting;
use super::stage_list::StageList;
use super::tree::{flag, list, map, text};
use super::{connection, processors, system_inputs};

const TYPES: [&str; 9] =
    ["container", "docker", "filestream", "http_endpoint", "journald", "kafka", "log", "stdin", "syslog"];

/// The field with the source's name, for inputs that choose their own index or ingest pipeline.
pub(super) const INPUT_FIELD: &str = "@metadata.input";

/// The version of the Elastic Common Schema that Filebeat 8 and 9 state.
const ECS_VERSION: &str = "8.0.0";

/// What Filebeat adds to every event before the input's processors.
const METADATA: [&str; 3] = ["input.type", "log.file.path", "log.offset"];

/// The fields of `enrich: { agent: true }`.
const AGENT_FIELDS: [&str; 6] =
    ["agent.type", "agent.version", "agent.name", "agent.hostname", "agent.id", "agent.ephemeral_id"];

/// The settings of a source.
type SourceSettings = Vec<(&'static str, Option<Node>)>;

/// The provider of autodiscover that an input belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Discovery {
    Docker,
    Kubernetes,
}

/// An enabled input.
pub(super) struct FilebeatInput<'a> {
    pub section: &'a Setting,
    /// The source's name, under which positions are saved. It does not depend on the order of the inputs.
    pub name: String,
    ty: &'a str,
    /// The kind of source.
    kind: &'static str,
    discovery: Option<Discovery>,
    lines: LineOptions<'a>,
    fileset: Option<Fileset<'a>>,
}

impl<'a> FilebeatInput<'a> {
    /// Returns `None` for a disabled or unsupported input.
    pub fn new(section: &'a Setting) -> Option<FilebeatInput<'a>> {
        section.is_enabled().then(|| FilebeatInput::read(section, None, None))?
    }

    /// The input of a module's fileset, or of autodiscover, or both.
    pub fn read(
        section: &'a Setting,
        fileset: Option<Fileset<'a>>,
        discovery: Option<Discovery>,
    ) -> Option<FilebeatInput<'a>> {
        let is_discovered = discovery.is_some();
        let default = if is_discovered { "container" } else { "log" };
        let given = section.get("type").or_else(|| section.get("input_type"));
        let ty = given.map_or(default, Setting::resolved);
        if !TYPES.contains(&ty)
            || is_discovered && matches!(ty, "stdin" | "kafka" | "http_endpoint" | "syslog" | "journald")
        {
            section.mark_read();
            let help = match is_discovered {
                true => "autodiscover reads the container's log; write `type: container`".to_owned(),
                false => crate::base::config::suggest::help(ty, TYPES).unwrap_or_default(),
            };
            given.unwrap_or(section).error("this type of input is not supported", &help);
            return None;
        }
        let paths: Vec<&str> =
            section.items_at("paths").into_iter().map(Setting::text_with_container_values).collect();
        let line_source = match ty {
            "http_endpoint" => LineSource::Requests,
            "kafka" | "syslog" | "journald" => LineSource::Records,
            "container" | "docker" => LineSource::Containers,
            _ if is_discovered => LineSource::DiscoveredFiles,
            // Both kinds of source give the same events, but save positions under different keys.
            _ if !paths.is_empty() && paths.iter().all(|path| path.contains("/docker/containers/")) => {
                LineSource::DockerFiles
            }
            _ => LineSource::Files,
        };
        let lines = LineOptions::new(section, ty, line_source, fileset.as_ref().and_then(Fileset::multiline));
        let kind = match (ty, lines.source) {
            _ if discovery == Some(Discovery::Docker) => "docker",
            _ if is_discovered => "container_files",
            ("stdin", _) => "stdin",
            ("syslog", _) => "syslog",
            ("journald", _) => "journald",
            (_, LineSource::Records) => "kafka",
            (_, LineSource::Requests) => "http",
            (_, LineSource::Files) => "file",
            _ => "container_files",
        };
        let name = match (section.get("id").map(Setting::text_with_container_values), paths.first(), &fileset)
        {
            _ if is_discovered => "autodiscover".to_owned(),
            (Some(id), ..) if !id.is_empty() => as_name(id),
            (.., Some(fileset)) => as_name(&fileset.dataset()),
            (_, Some(path), _) => format!("{ty}-{:06x}", xxhash_rust::xxh3::xxh3_64(path.as_bytes()) >> 40),
            _ => ty.to_owned(),
        };
        Some(FilebeatInput { section, name, ty, kind, discovery, lines, fileset })
    }

    /// The setting that makes the input start at the end, if any.
    pub fn starts_at_end(&self) -> Option<&Setting> {
        if self.kind == "journald" {
            return system_inputs::seek_to_end(self.section);
        }
        let offset = self.section.get("initial_offset");
        let newest =
            offset.filter(|offset| offset.choose(&[("oldest", false), ("newest", true)]) == Some(true));
        self.section.get("tail_files").filter(|_| self.section.is_on("tail_files")).or(newest)
    }

    /// Whether the input chooses its own index or ingest pipeline.
    pub fn has_routing(&self) -> bool {
        self.section.get("index").or(self.section.get("pipeline")).is_some()
    }

    /// The condition for the stream that it reads.
    pub fn stream(&self) -> Predicate {
        self.lines.stream()
    }

    /// Returns the source, and adds its fields to those of the shared stages.
    pub fn translate(&self, root: &Setting, shared: &mut StageList) -> Node {
        let mut out = self.stages(root);
        let paths =
            (self.kind == "container_files").then(|| self.paths()).flatten().map(|paths| paths.to_json());
        let mut paths =
            paths.iter().flat_map(|paths| paths.as_array()).flatten().filter_map(|path| path.as_str());
        if !paths.all(is_docker_path) {
            out.stages.insert(0, drop_pod_fields());
        }
        if self.kind == "container_files" {
            out.stages.insert(0, drop_compose_fields());
        }
        shared.fields.merge(out.fields);
        self.section.locate(map([(self.kind, map(self.settings(root))), ("stages", list(out.stages))]))
    }

    /// The stages that turn the source's lines into this input's events.
    pub fn stages(&self, root: &Setting) -> StageList {
        let mut out = StageList::default();
        out.fields.names.extend(["@timestamp", "message"].map(str::to_owned));
        if matches!(self.kind, "container_files" | "docker") || self.finds_docker_metadata(root) {
            out.fields.names.extend(["container.id", "container.name"].map(str::to_owned));
        }
        out.fields.is_in_input = true;
        self.lines.translate(&mut out);
        system_inputs::rename_fields(self.kind, &mut out);
        // Filebeat adds the host and the agent after an input's processors. Without any, one stage adds all.
        let has_processors = !self.section.items_at("processors").is_empty();
        self.add_metadata(root, &mut out, &|name| !has_processors || !is_added_late(name));
        if self.discovery == Some(Discovery::Kubernetes) {
            out.add_pod();
        }
        self.filter_by_path(&mut out);
        out.add_fields_and_tags(root);
        out.add_fields_and_tags(self.section);
        processors::translate(self.section.items_at("processors"), &mut out);
        if has_processors {
            self.add_late_metadata(root, &mut out);
        }
        if self.discovery.is_some() {
            self.check_reads_container_log();
        }
        // Reports an encoding that the source cannot have.
        self.encoding();
        out
    }

    /// The source's `encoding`, unless it is UTF-8.
    fn encoding(&self) -> Option<Node> {
        let setting = self.section.get("encoding").filter(|_| self.kind != "kafka")?;
        let name = setting.resolved().to_lowercase();
        let label = match name.trim_end_matches("-bom") {
            // The mark names the encoding.
            "plain" | "nop" | "utf-16" => return None,
            "koi8r" => "koi8-r".to_owned(),
            "koi8u" => "koi8-u".to_owned(),
            label => label.replace("windows", "windows-").replace("--", "-"),
        };
        match TextEncoding::parse(&label) {
            Ok(encoding) if encoding.is_utf8() => {}
            Ok(encoding) if matches!(self.kind, "file" | "stdin") => {
                return Some(setting.locate(text(encoding.name().to_owned())));
            }
            Ok(_) => {
                setting.refuse("only plain files and standard input can have another encoding than UTF-8")
            }
            Err(_) => setting.refuse("mcpp does not know this encoding; convert the logs with `iconv`"),
        }
        None
    }

    fn reads_files(&self) -> bool {
        matches!(self.kind, "file" | "container_files" | "docker")
    }

    /// Whether `add_docker_metadata` applies to files that may be in a directory named after a container.
    fn finds_docker_metadata(&self, root: &Setting) -> bool {
        let may_be_in_container = |path: &&Setting| {
            path.text().split('/').rev().skip(1).any(|dir| dir.contains(['*', '$']) || is_container_id(dir))
        };
        let processors = [root, self.section].map(|owner| owner.get("processors"));
        self.kind == "file"
            && processors.iter().flatten().any(|list| list.contains_key("add_docker_metadata"))
            && self.section.items_at("paths").iter().any(may_be_in_container)
    }

    /// The source's setting `kubernetes`, if `add_kubernetes_metadata` applies.
    fn pod_lookup(&self, root: &Setting) -> Option<Node> {
        let processors = [self.section, root].map(|owner| owner.get("processors"));
        let options = processors.iter().flatten().find_map(|list| list.find_key("add_kubernetes_metadata"));
        options.filter(|_| self.kind == "container_files").map(|options| map(cluster_settings(options)))
    }

    /// The paths of the logs of all pods, for an input of Kubernetes' autodiscover that names its container's.
    pub fn paths_of_all_pods(&self) -> Option<(&Setting, Vec<String>)> {
        let paths = self.section.get("paths")?;
        let to_glob = |path: &Setting| {
            let mut glob = String::new();
            for (literal, value) in split_container_values(path.text_with_container_values()) {
                glob += if glob.ends_with('*') { literal.trim_start_matches('*') } else { literal };
                glob.extend((value.is_some() && !glob.ends_with('*')).then_some('*'));
            }
            glob
        };
        Some((paths, paths.items().into_iter().map(to_glob).collect()))
    }

    fn settings(&self, root: &Setting) -> SourceSettings {
        let section = self.section;
        let mut settings = match self.kind {
            "stdin" => Vec::new(),
            "http" => http_endpoint(section),
            "syslog" => system_inputs::syslog(section),
            "journald" => system_inputs::journald(section),
            "kafka" => {
                let topics = section.require("topics").map(text_list);
                let group = section.require("group_id").map(Setting::to_text_node);
                return [connection::kafka(section), vec![("topics", topics), ("group", group)]].concat();
            }
            _ => {
                let globs = self.excluded_files().into_iter().filter_map(|(_, glob)| glob);
                let globs = globs.chain(self.fileset.as_ref().map(|_| "*.gz".to_owned()));
                vec![
                    ("paths", self.paths()),
                    ("exclude", Some(list(globs.map(text)))),
                    ("ignore_older", section.get("ignore_older").map(Setting::to_duration_node)),
                    ("kubernetes", self.pod_lookup(root)),
                    ("docker_metadata", self.finds_docker_metadata(root).then(|| flag(true))),
                ]
            }
        };
        settings.push(("encoding", self.encoding()));
        settings.push(("verbatim", self.lines.is_verbatim().then(|| flag(true))));
        settings.push(("longest_line", Some(self.lines.max_bytes())));
        settings
    }

    fn accept_file_options(&self) {
        let paths = ["symlinks", "prospector.scanner.symlinks", "combine_partial", "format", "cri"];
        self.section.accept(&paths);
        self.section.accept(&["containers.combine_partial", "containers.cri"]);
    }

    fn paths(&self) -> Option<Node> {
        let section = self.section;
        self.accept_file_options();
        if let Some(fileset) =
            self.fileset.as_ref().filter(|_| self.ty != "docker" && section.get("paths").is_none())
        {
            return fileset.paths();
        }
        if self.ty != "docker" {
            return section.require("paths").map(text_list);
        }
        if let Some(paths) = section.get("containers.paths") {
            return Some(text_list(paths));
        }
        let dir =
            section.text_at("containers.path").unwrap_or("/var/lib/docker/containers").trim_end_matches('/');
        let ids = section.require("containers.ids")?;
        let paths = list(ids.items().into_iter().map(|id| text(format!("{dir}/{}/*.log", id.text()))));
        Some(section.get("containers.path").unwrap_or(ids).locate(paths))
    }

    /// Refuses paths other than those of the discovered container's own log, which the source finds by itself.
    fn check_reads_container_log(&self) {
        self.accept_file_options();
        self.section.accept(&["containers.path"]);
        for path in
            ["paths", "containers.paths", "containers.ids"].map(|key| self.section.items_at(key)).concat()
        {
            let names = ["container.id}", "kubernetes.container.name}"];
            if !names.iter().any(|name| path.text_with_container_values().contains(name)) {
                path.refuse(
                    "autodiscover reads the container's own log; list other files in `filebeat.inputs`",
                );
            }
        }
    }

    /// The patterns of excluded files, each with a glob for the file's name if one is equivalent.
    fn excluded_files(&self) -> Vec<(&Setting, Option<String>)> {
        let keys = ["exclude_files", "containers.exclude_files", "prospector.scanner.exclude_files"];
        let with_glob = |pattern: &'a Setting| {
            let glob = glob_from_regex(&regex_from_go(pattern.text()));
            (pattern, glob.filter(|glob| glob.starts_with('*') && !glob.contains('/')))
        };
        keys.into_iter().flat_map(|key| self.section.items_at(key)).map(with_glob).collect()
    }

    /// Filters by the patterns of excluded files that may match a directory.
    fn filter_by_path(&self, out: &mut StageList) {
        if !self.reads_files() {
            return;
        }
        if let Some(included) =
            self.section.get("prospector.scanner.include_files").filter(|all| !all.is_empty())
        {
            included.refuse("select the files with `paths` and `exclude_files`");
        }
        for (pattern, glob) in self.excluded_files() {
            if glob.is_none_or(|glob| glob[1..].contains('*')) {
                out.filter(Predicate::matches("log.file.path", pattern).negate(), pattern);
            }
        }
    }

    /// Adds the host and the agent, around the values that the input has given their fields.
    fn add_late_metadata(&self, root: &Setting, out: &mut StageList) {
        let own = out.fields.names.iter().filter(|name| is_added_late(name));
        let own =
            Vec::from_iter(own.map(|name| (name.clone(), format!("mcpp_own_{}", name.replace('.', "_")))));
        if !own.is_empty() {
            out.set(own.iter().map(|(name, copy)| (copy, format!("({})", reference(name)))));
        }
        self.add_metadata(root, out, &is_added_late);
        if !own.is_empty() {
            out.set(own.iter().map(|(name, copy)| (name, format!("({})", reference(copy)))));
            out.push("drop", list(own.iter().map(|(_, copy)| text(copy))));
            own.iter().for_each(|(_, copy)| _ = out.fields.names.remove(copy));
        }
    }

    /// Adds the wanted ones of the fields that Filebeat puts on every event.
    fn add_metadata(&self, root: &Setting, out: &mut StageList, is_wanted: &dyn Fn(&str) -> bool) {
        let constants = [
            ("input.type", Some(text(self.ty))),
            ("agent.type", Some(text("filebeat"))),
            ("agent.version", Some(text(crate::pipeline::sinks::shared::beats::VERSION))),
            ("agent.name", root.text_node_at("name")),
            ("host.name", root.text_node_at("name")),
            ("ecs.version", Some(text(ECS_VERSION))),
            ("type", self.section.text_node_at("document_type")),
            (INPUT_FIELD, self.has_routing().then(|| text(&self.name))),
        ];
        let constants = constants.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let constants = constants.chain(self.fileset.iter().flat_map(Fileset::fields));
        let constants = constants.filter(|(name, _)| is_wanted(name));
        let mut settings =
            vec![("fields", map(constants.map(|(name, value)| (out.fields.add(name), value))))];
        let options: [(&str, &[&str], bool); 4] = [
            ("agent", &AGENT_FIELDS, true),
            ("path", &["log.file.path"], self.reads_files()),
            ("offset", &["log.offset"], self.reads_files()),
            ("image", &["container.image.name"], self.kind == "docker"),
        ];
        for (option, names, _) in
            options.into_iter().filter(|(_, names, applies)| *applies && is_wanted(names[0]))
        {
            out.fields.names.extend(names.iter().map(|name| (*name).to_owned()));
            settings.push((option, flag(true)));
        }
        if root.get("name").is_none() && is_wanted("host.name") {
            settings.push(("host_into", text(out.fields.add("host.name"))));
        }
        if self.kind == "docker" && is_wanted("docker.container.labels") {
            settings.push(("labels_into", text(out.fields.add("docker.container.labels"))));
        }
        out.push("enrich", map(settings));

        let added =
            out.fields.names.iter().filter(|name| is_added_late(name) || METADATA.contains(&name.as_str()));
        out.fields.metadata = added.cloned().collect();
        if out.fields.is_open && is_wanted("host.name") {
            out.prefer_decoded(&is_added_late, false);
        }
    }
}

/// The settings of `container_files.kubernetes` for the options of a provider or processor.
pub(super) fn cluster_settings(options: &Setting) -> SourceSettings {
    if options.is_empty() {
        return Vec::new();
    }
    let node = options.text_node_at("node").or_else(|| options.text_node_at("host"));
    vec![("node", node), ("kubeconfig", options.text_node_at("kube_config"))]
}

/// Removes the fields that mcpp gives a Compose container's events, which Filebeat has among the labels.
pub(super) fn drop_compose_fields() -> Node {
    map([("drop", list([PROJECT_FIELD, SERVICE_FIELD].map(text)))])
}

/// Removes the fields that mcpp gives a pod's events, which Filebeat has below `kubernetes`.
pub(super) fn drop_pod_fields() -> Node {
    map([("drop", list(POD_FIELDS.map(|(name, _)| text(name))))])
}

fn as_name(id: &str) -> String {
    id.chars().map(|c| if is_name_char(c) && c != '.' { c } else { '_' }).take(56).collect()
}

fn text_list(setting: &Setting) -> Node {
    list(setting.items().into_iter().map(Setting::to_text_node))
}

fn http_endpoint(section: &Setting) -> SourceSettings {
    let is_bearer =
        section.text_at("secret.header").is_some_and(|name| name.eq_ignore_ascii_case("authorization"));
    let token =
        section.text_at("secret.value").and_then(|value| value.strip_prefix("Bearer ")).filter(|_| is_bearer);
    let ssl = connection::ssl(section);
    let unsupported = [
        section.get("basic_auth").filter(|_| section.is_on("basic_auth")),
        section.get("secret").filter(|_| token.is_none()),
        section.get("hmac"),
        ssl.and_then(|ssl| ssl.get("certificate_authorities")),
        ssl.and_then(|ssl| ssl.get("client_authentication")).filter(|mode| mode.text() != "none"),
    ];
    for setting in unsupported.into_iter().flatten() {
        setting.refuse(
            "authenticate clients with `secret.header: Authorization` and `secret.value: Bearer TOKEN`",
        );
    }
    let address = match section.text_at("listen_address").unwrap_or("127.0.0.1") {
        address if address.parse::<std::net::Ipv6Addr>().is_ok() => format!("[{address}]"),
        address => address.to_owned(),
    };
    vec![
        ("listen", Some(text(format!("{address}:{}", section.text_at("listen_port").unwrap_or("8000"))))),
        ("path", section.text_node_at("url")),
        ("token", token.map(text)),
        ("tls", ssl.map(connection::server_tls)),
    ]
}
