//! Finds the filesets of Filebeat's modules.
//!
//! A module is an input and an ingest pipeline. mcpp runs the input, and leaves parsing to a pipeline that the file names.

use crate::base::config::document::Node;

use super::setting::Setting;
use super::tree::{list, map, text};

/// A fileset whose default paths are known.
struct KnownFileset {
    module: &'static str,
    name: &'static str,
    paths: &'static [&'static str],
    /// The key and the pattern of its multiline rule.
    multiline: Option<(&'static str, &'static str)>,
}

#[rustfmt::skip]
const KNOWN: [KnownFileset; 7] = [
    KnownFileset { module: "nginx", name: "access", paths: &["/var/log/nginx/access.log*"], multiline: None },
    KnownFileset { module: "nginx", name: "error", paths: &["/var/log/nginx/error.log*"], multiline: Some(("start", r"^\d{4}/\d{2}/\d{2} ")) },
    KnownFileset { module: "apache", name: "access", paths: &["/var/log/apache2/*access.log*", "/var/log/httpd/access_log*"], multiline: None },
    KnownFileset { module: "apache", name: "error", paths: &["/var/log/apache2/error.log*", "/var/log/httpd/error_log*"], multiline: None },
    KnownFileset { module: "auditd", name: "log", paths: &["/var/log/audit/audit.log*"], multiline: None },
    KnownFileset { module: "system", name: "syslog", paths: &["/var/log/messages*", "/var/log/syslog*"], multiline: Some(("continuation", r"^\s")) },
    KnownFileset { module: "system", name: "auth", paths: &["/var/log/auth.log*", "/var/log/secure*"], multiline: Some(("continuation", r"^\s")) },
];

/// An enabled fileset.
pub(super) struct Fileset<'a> {
    module: &'a str,
    name: &'a str,
    /// Its settings, or the module's if it has none.
    section: &'a Setting,
}

/// The enabled filesets of one module. If it lists none, it has all.
pub(super) fn filesets(section: &Setting) -> Vec<Fileset<'_>> {
    let Some(module) = section.is_enabled().then(|| section.require("module")).flatten() else {
        return Vec::new();
    };
    let name = module.resolved();
    let mut listed = section.entries();
    listed.retain(|(key, _)| !matches!(*key, "module" | "enabled"));
    if listed.is_empty() {
        listed.extend(KNOWN.iter().filter(|known| known.module == name).map(|known| (known.name, section)));
    }
    if listed.is_empty() {
        module.refuse("list its filesets, each with `var.paths`");
    }
    listed.retain(|(_, fileset)| fileset.is_enabled());
    let all: Vec<_> = listed
        .into_iter()
        .map(|(fileset, section)| Fileset { module: name, name: fileset, section })
        .collect();
    for input in all.iter().filter_map(|fileset| fileset.section.get("var.input")) {
        if input.resolved() != "file" {
            input.refuse("mcpp reads only the files of a module");
        }
    }
    if all.iter().any(|fileset| fileset.section.get("input.pipeline").is_none()) {
        let help = "set `input.pipeline` of each fileset to the ingest pipeline that Filebeat installed, such as \
                    filebeat-8.15.0-nginx-access-pipeline";
        module.warn("the lines of this module are sent unparsed", help);
    }
    all
}

impl<'a> Fileset<'a> {
    /// The settings of its input.
    pub fn input(&self) -> &'a Setting {
        self.section.get("input").unwrap_or(self.section)
    }

    pub fn dataset(&self) -> String {
        format!("{}.{}", self.module, self.name)
    }

    fn known(&self) -> Option<&'static KnownFileset> {
        KNOWN.iter().find(|known| (known.module, known.name) == (self.module, self.name))
    }

    pub fn paths(&self) -> Option<Node> {
        match (self.section.get("var.paths"), self.known()) {
            (Some(paths), _) => Some(list(paths.items().into_iter().map(Setting::to_text_node))),
            (None, Some(known)) => Some(list(known.paths.iter().map(|path| text(*path)))),
            (None, None) => {
                let message = format!("mcpp does not know the default paths of `{}`", self.dataset());
                self.section.error(&message, "list its files in `var.paths`");
                None
            }
        }
    }

    pub fn multiline(&self) -> Option<Node> {
        self.known()?.multiline.map(|(rule, pattern)| map([(rule, text(pattern))]))
    }

    /// The fields that name it in events.
    pub fn fields(&self) -> [(&'static str, Node); 4] {
        let (module, dataset) = (text(self.module), text(self.dataset()));
        [
            ("event.module", module.clone()),
            ("event.dataset", dataset),
            ("fileset.name", text(self.name)),
            ("service.type", module),
        ]
    }
}
