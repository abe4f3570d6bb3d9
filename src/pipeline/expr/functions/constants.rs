//! Compiles the arguments that must be literals, so that mistakes in them are found before the run.

use chrono::format::{Item, StrftimeItems};
use ipnet::IpNet;
use regex::bytes::Regex;

use crate::base::config::diagnostic::regex_error;
use crate::base::config::units::{self, Unit};
use crate::base::event::time_resolution::DefaultZone;

/// A message and its help.
type ConstantError = (String, Option<String>);

/// The meaning of a literal argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConstantKind {
    Pattern,
    /// A group of the preceding pattern.
    Group,
    /// Text that refers to groups of the preceding pattern.
    Replacement,
    /// A unit of time.
    Unit,
    TimeFormat,
    /// `auto`, a unit or a time format.
    TimeLayout,
    Zone,
    Networks,
}

/// The literal arguments of a call.
#[derive(Clone, Debug, Default)]
pub(crate) struct CompiledArguments {
    pub(super) regex: Option<Regex>,
    pub(super) group: usize,
    /// Literal texts, each followed by an optional group.
    pub(super) replacement: Vec<(String, Option<usize>)>,
    /// In nanoseconds.
    pub(super) unit: Option<i64>,
    pub(super) time_format: Option<Vec<Item<'static>>>,
    pub(super) zone: Option<DefaultZone>,
    /// Set once a zone without effect was logged.
    pub(super) warned: std::sync::OnceLock<()>,
    pub(super) networks: Vec<IpNet>,
}

impl CompiledArguments {
    /// Compiles one argument, or one element of a list.
    pub fn add(&mut self, kind: ConstantKind, text: &str) -> Result<(), ConstantError> {
        let invalid =
            |what: &str, help: &str| (format!("`{text}` is not {what}"), Some(format!("write {help}")));
        match kind {
            ConstantKind::Pattern => {
                self.regex = Some(Regex::new(text).map_err(|error| regex_error(&error))?)
            }
            ConstantKind::Group => self.group = self.find_group(text)?,
            ConstantKind::Replacement => self.add_replacement(text)?,
            ConstantKind::Unit => {
                self.unit = Some(
                    time_unit(text).ok_or_else(|| invalid("a unit of time", "ns, us, ms, s, m, h or d"))?,
                );
            }
            ConstantKind::TimeLayout if text == "auto" || time_unit(text).is_some() => {
                self.unit = time_unit(text)
            }
            ConstantKind::TimeLayout | ConstantKind::TimeFormat => {
                let items = StrftimeItems::new(text).parse_to_owned().ok().filter(|_| text.contains('%'));
                let help = "strftime codes, as in \"%Y-%m-%d %H:%M:%S\"";
                self.time_format = Some(items.ok_or_else(|| invalid("a time format", help))?);
            }
            ConstantKind::Zone => {
                let help = "UTC, Local, +02:00 or a name such as Europe/Berlin";
                self.zone = Some(DefaultZone::parse(text).ok_or_else(|| invalid("a time zone", help))?);
            }
            ConstantKind::Networks => {
                let network = units::parse_network(text);
                self.networks.push(network.ok_or_else(|| invalid("a network", "10.0.0.0/8 or fd00::/8"))?);
            }
        }
        Ok(())
    }

    /// The index of the pattern's group with this name or number.
    fn find_group(&self, group: &str) -> Result<usize, ConstantError> {
        let mut names = self.regex.iter().flat_map(Regex::capture_names).enumerate();
        names.position(|(at, name)| name == Some(group) || group.parse() == Ok(at)).ok_or_else(|| {
            let help = "put the wanted part in (…) or (?P<name>…); group 0 is the whole match";
            (format!("the pattern has no group `{group}`"), Some(help.to_owned()))
        })
    }

    fn add_replacement(&mut self, mut rest: &str) -> Result<(), ConstantError> {
        while let Some((literal, after)) = rest.split_once('$') {
            let is_number = after.starts_with(|c: char| c.is_ascii_digit());
            let is_part =
                |c: char| if is_number { c.is_ascii_digit() } else { c.is_alphanumeric() || c == '_' };
            let bare = after.split_at(after.find(|c| !is_part(c)).unwrap_or(after.len()));
            let (name, after) =
                after.strip_prefix('{').and_then(|inside| inside.split_once('}')).unwrap_or(bare);
            if name.is_empty() {
                self.replacement.push((format!("{literal}$"), None));
                rest = after.strip_prefix('$').unwrap_or(after);
            } else {
                self.replacement.push((literal.to_owned(), Some(self.find_group(name)?)));
                rest = after;
            }
        }
        self.replacement.push((rest.to_owned(), None));
        Ok(())
    }
}

fn time_unit(name: &str) -> Option<i64> {
    let Unit::Nanos(nanos) = units::unit(name)? else { return None };
    i64::try_from(nanos).ok()
}
