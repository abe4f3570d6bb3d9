//! Translates the options of an input that join, filter and decode lines.
//!
//! A `log`, `filestream` or `stdin` input takes lines as they are, so Docker's JSON wrapper is decoded like any other
//! object. Only to join the lines inside such wrappers does the source remove them, and the stages then add their members.

use crate::base::config::Size;
use crate::base::config::document::Node;

use super::condition::Predicate;
use super::fields::{nested_name, reference};
use super::patterns::regex_from_go;
use super::setting::Setting;
use super::stage_list::StageList;
use super::tree::{int, map, quote, text};

/// The member of Docker's wrapper that has the line.
const DOCKER_LINE: &str = "log";

/// What an input reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LineSource {
    /// The lines that containers wrote.
    Containers,
    /// The lines of any files, or of standard input.
    Files,
    /// The lines of files in Docker's directory.
    DockerFiles,
    /// The lines of a discovered container's file, which the source provides only without their wrappers.
    DiscoveredFiles,
    /// Kafka's records, syslog's messages or the journal's entries.
    Records,
    /// The JSON objects of HTTP requests.
    Requests,
}

/// The options of one input.
pub(super) struct LineOptions<'a> {
    section: &'a Setting,
    pub source: LineSource,
    parsers: Vec<(&'a str, &'a Setting)>,
    stream: Option<&'a Setting>,
    /// The rule that applies unless the input has its own.
    default_multiline: Option<Node>,
}

impl<'a> LineOptions<'a> {
    pub fn new(
        section: &'a Setting,
        ty: &str,
        source: LineSource,
        default_multiline: Option<Node>,
    ) -> LineOptions<'a> {
        let parsers = section.items_at("parsers").into_iter().flat_map(Setting::entries).collect();
        let mut options = LineOptions { section, source, parsers, stream: None, default_multiline };
        let container = options.parser("container");
        if container.is_some() && matches!(ty, "log" | "filestream") {
            options.source = LineSource::Containers;
        }
        let owner = container.unwrap_or(section);
        owner.accept(&["format"]);
        options.stream = owner.get(if ty == "docker" { "containers.stream" } else { "stream" });
        options
    }

    fn parser(&self, name: &str) -> Option<&'a Setting> {
        self.parsers.iter().find(|(parser, _)| *parser == name).map(|(_, options)| *options)
    }

    fn multiline(&self) -> Option<&'a Setting> {
        self.parser("multiline").or_else(|| self.section.get("multiline"))
    }

    /// The options and the target of JSON decoding.
    fn json_options(&self) -> Option<(&'a Setting, &'a str)> {
        if self.source == LineSource::Requests {
            return Some((self.section, self.section.text_at("prefix").unwrap_or("json").trim_matches('.')));
        }
        let (options, target) = match self.parser("ndjson") {
            Some(options) => (options, options.text_at("target").unwrap_or_default()),
            None => (self.section.get("json")?, "json"),
        };
        Some((options, if options.is_on("keys_under_root") { "" } else { target }))
    }

    /// The member of decoded objects to which the line filters apply.
    fn message_key(&self) -> Option<&'a str> {
        self.json_options()?.0.text_at("message_key")
    }

    /// Whether the multiline rule applies to that member.
    fn joins_after_decoding(&self) -> bool {
        let first = self.parsers.iter().map(|(name, _)| *name).find(|name| *name != "container");
        self.multiline().is_some() && self.message_key().is_some() && first != Some("multiline")
    }

    /// The condition for the lines whose wrapper the source removes although Filebeat would see it.
    fn is_unwrapped(&self) -> Predicate {
        let joins_inside = self.joins_after_decoding() && self.message_key() == Some(DOCKER_LINE);
        match self.source {
            LineSource::Files if joins_inside => Predicate::Expression("exists(stream)".into()),
            LineSource::DockerFiles => Predicate::Constant(joins_inside),
            source => Predicate::Constant(source == LineSource::DiscoveredFiles),
        }
    }

    /// Whether the source has to keep its lines whole.
    pub fn is_verbatim(&self) -> bool {
        matches!(self.source, LineSource::Files | LineSource::DockerFiles)
            && self.is_unwrapped() == Predicate::Constant(false)
    }

    /// The condition for the stream that the input reads.
    pub fn stream(&self) -> Predicate {
        match self
            .stream
            .and_then(|stream| stream.choose(&["all", "stdout", "stderr"].map(|name| (name, name))))
        {
            None | Some("all") => Predicate::Constant(true),
            Some(name) => Predicate::Expression(format!("stream == {}", quote(name))),
        }
    }

    /// The size limit of a line or record, within the range that sources accept.
    pub fn max_bytes(&self) -> Node {
        let limit = self.section.get("max_bytes").or_else(|| self.section.get("message_max_bytes"));
        let Some(limit) = limit else { return text("10MiB") };
        let Ok(bytes) = limit.resolved().parse::<u64>() else { return limit.to_text_node() };
        let allowed = Size(bytes.clamp(128 << 10, 64 << 20));
        if allowed.0 != bytes {
            limit.warn(&format!("the limit becomes {allowed}"), "use a value from 128KiB to 64MiB");
        }
        text(format!("{}B", allowed.0))
    }

    /// Appends the stages.
    pub fn translate(&self, out: &mut StageList) {
        for (name, options) in &self.parsers {
            let is_first = self.parser(name).is_some_and(|first| std::ptr::eq(first, *options));
            if *name == "include_message" {
                options.refuse("list its patterns in `include_lines`");
            } else if !is_first || !matches!(*name, "container" | "multiline" | "ndjson") {
                options.skip("the supported parsers are `container`, `multiline` and `ndjson`, once each");
            }
        }
        let (is_unwrapped, mut unwrapped, mut others) = (self.is_unwrapped(), out.branch(), out.branch());
        if is_unwrapped != Predicate::Constant(false) {
            self.read_unwrapped(&mut unwrapped);
        }
        if is_unwrapped != Predicate::Constant(true) {
            self.read(&mut others);
        }
        out.push_when(is_unwrapped, unwrapped, others);
    }

    fn read_unwrapped(&self, out: &mut StageList) {
        let Some((options, target)) = self.json_options() else {
            return self
                .section
                .refuse("this input would send Docker's JSON wrappers; write `type: container`");
        };
        out.fields.add("stream");
        self.join(self.multiline(), out);
        self.filter("message", out);
        out.add_docker_wrapper(target, options);
    }

    fn read(&self, out: &mut StageList) {
        if self.source == LineSource::Containers {
            out.fields.add("stream");
        }
        let skipped = self.multiline().filter(|_| self.joins_after_decoding());
        if let Some(options) = skipped.filter(|_| self.is_unwrapped() == Predicate::Constant(false)) {
            options.skip("lines cannot be joined after JSON decoding; each object stays one event");
        }
        self.join(self.multiline().filter(|_| skipped.is_none()), out);
        let without_newline = |value: &str| format!(r#"replace_regex({value}, "\r?\n$", "")"#);
        let line = self.message_key().map(|key| {
            let member = format!("parse_json(message)[{}]", quote(key));
            format!("({} ?? message)", if key == DOCKER_LINE { without_newline(&member) } else { member })
        });
        self.filter(line.as_deref().unwrap_or("message"), out);
        let json = self.json_options();
        if self.is_verbatim() && json.is_none_or(|(_, target)| !target.is_empty()) {
            out.push("drop", text("stream"));
        }
        let Some((options, target)) = json else { return };
        out.decode_json("message", target, true, options);
        if self.is_verbatim() {
            // Only the lines of a container engine have its time.
            let (name, mut wrapped) = (nested_name(target, DOCKER_LINE), out.branch());
            let value = reference(&name);
            wrapped.push("set", map([(&name, text(format!("{} ?? {value}", without_newline(&value))))]));
            out.push_when(Predicate::Expression("exists(engine_time)".into()), wrapped, out.branch());
        }
    }

    fn join(&self, options: Option<&Setting>, out: &mut StageList) {
        let rule = options.map_or_else(|| self.default_multiline.clone(), multiline_rule);
        let options = options.filter(|_| rule.is_some());
        let flush = options.and_then(|options| options.get("flush_pattern"));
        let settings = [
            ("format", Some(text("text"))),
            ("multiline", rule.or(Some(text("off")))),
            ("flush_pattern", flush.map(|pattern| pattern.locate(text(regex_from_go(pattern.text()))))),
            ("max_record", Some(self.max_bytes())),
        ];
        out.push("parse", map(settings));
        let Some(options) = options else { return };
        if let Some(timeout) = options.get("timeout") {
            timeout.mark_read();
            timeout.note("a multiline record ends after a pause of about a second, whatever `timeout` says");
        }
        if let Some(limit) = options.int_at("max_lines").filter(|limit| *limit > 0) {
            let (lines, mut long) = (r#"split(message, "\n")"#, out.branch());
            long.set([
                ("message", format!(r#"join(slice({lines}, 0, {limit}), "\n")"#)),
                ("log.flags", r#"["truncated"]"#.into()),
            ]);
            let is_long = format!(r#"(message contains "\n" and length({lines}) > {limit})"#);
            out.push_when(Predicate::Expression(is_long), long, out.branch());
        }
        if options.is_on("skip_newline") {
            out.set([("message", r#"replace(message, "\n", "")"#)]);
        }
    }

    /// Drops empty records, the other stream, and the records whose `line` the patterns rule out.
    fn filter(&self, line: &str, out: &mut StageList) {
        out.filter(
            Predicate::all([Predicate::Expression("message != \"\"".into()), self.stream()]),
            self.section,
        );
        for (key, includes) in [("include_lines", true), ("exclude_lines", false)] {
            let Some(patterns) = self.section.get(key).filter(|all| !all.is_empty()) else { continue };
            let any =
                Predicate::any(patterns.items().into_iter().map(|pattern| Predicate::matches(line, pattern)));
            out.filter(if includes { any } else { any.negate() }, patterns);
        }
    }
}

fn multiline_rule(options: &Setting) -> Option<Node> {
    match options.text_at("type") {
        None | Some("pattern") => {}
        Some("count") => {
            let count = options.require("count_lines")?;
            return Some(count.locate(map([("lines", int(options.int_at("count_lines")?))])));
        }
        Some(_) => {
            options.skip("use `type: pattern` or `type: count`; without them, each line is one event");
            return None;
        }
    }
    let is_after = options.get("match").and_then(|side| side.choose(&[("after", true), ("before", false)]));
    let rule = match (options.is_on("negate"), is_after.unwrap_or(true)) {
        (true, true) => "start",
        (false, true) => "continuation",
        (true, false) => "end",
        (false, false) => "unfinished",
    };
    let pattern = options.require("pattern")?;
    Some(pattern.locate(map([(rule, text(regex_from_go(pattern.text())))])))
}
