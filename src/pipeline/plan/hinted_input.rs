//! Builds the stage `filebeat_hints`, and during the run the stages for each container's hints.
//!
//! Hints are known only when a container appears. Its stages then come from the same translation and type check as
//! those of the Filebeat file.

use super::filebeat::{hinted_stages, is_restrictive};
use crate::base::config::diagnostic::Severity;
use crate::base::config::document::Node;
use crate::base::config::{Diags, Settings};
use crate::base::event::Schema;
use crate::pipeline::expr::Expr;
use crate::pipeline::stages::filebeat_hints::{self, Hints, HintsSettings};
use crate::pipeline::stages::filter::Filter;
use crate::pipeline::stages::{DynScan, Stage, when};

/// Builds and checks a list of stages for the lines of a container. Returns them with the schema after them.
pub(super) type StageBuilder = fn(Node, &mut Diags) -> Option<(Vec<Stage>, Schema)>;

/// Builds the stage, after checking the input that applies without hints.
pub(super) fn build(
    settings: &Settings<'_>,
    input: &Schema,
    builder: StageBuilder,
    diags: &mut Diags,
) -> Option<Stage> {
    let HintsSettings { prefix, .. } = settings.read(diags)?;
    if input.parsed || input.conditional || input.lost_by_joining.is_some() {
        let help = Some("put it before the stages that parse or change events".to_owned());
        diags.error(settings.range(), "this stage needs the lines as they were read", "joins lines", help);
    }
    let node = settings.node.clone();
    let stages = move |hints: &Hints, diags: &mut Diags| builder(hinted_stages(&node, hints, diags)?, diags);
    let mut found = Diags::default();
    let default = stages(&Hints::new(), &mut found);
    let known: Vec<String> = found.findings.iter().map(|finding| finding.message.clone()).collect();
    diags.findings.extend(found.findings.into_iter().filter(|finding| !finding.label.is_empty()));
    let mut output = default?.1;
    (output.open, output.filtered) = (true, true);
    let build = move |hints: &Hints, container: &str| -> Box<dyn DynScan> {
        let mut found = Diags::default();
        let hinted = stages(hints, &mut found);
        let is_withheld = hinted.is_none() && hints.iter().any(|(name, _)| is_restrictive(name));
        for finding in found.findings.iter().filter(|finding| !known.contains(&finding.message)) {
            let (message, help) = (
                &finding.message,
                finding.help.as_deref().map(|help| format!("; {help}")).unwrap_or_default(),
            );
            match finding.severity {
                Severity::Warning => tracing::warn!("hints of {container}: {message}{help}"),
                Severity::Error if is_withheld => tracing::error!(
                    "the lines of {container} are not sent, because of its hints: {message}{help}"
                ),
                Severity::Error => {
                    tracing::error!("the hints of {container} are not applied: {message}{help}")
                }
            }
        }
        let fallback = || match is_withheld {
            true => Some((
                vec![Stage::Map(Box::new(Filter::from(Expr::parse("false").ok()?)))],
                Schema::default(),
            )),
            false => stages(&Hints::new(), &mut Diags::default()),
        };
        let (stages, schema) = hinted.or_else(fallback).expect("the default input was checked");
        when::sequence(stages, schema)
    };
    Some(filebeat_hints::assemble(prefix, Box::new(build), output))
}
