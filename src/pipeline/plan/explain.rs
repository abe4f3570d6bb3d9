//! Describes a plan for `check --explain`.

use std::fmt::Write as _;

use serde_json::{Value, json};

use super::pushdown::PushdownPlan;
use super::{Plan, StageInputs};
use crate::base::config::expand::Secrets;
use crate::base::event::{Presence, Schema};

/// A plan's components, schemas and pushdown decision.
#[derive(Clone, Debug, Default)]
pub struct PlanExplanation {
    name: String,
    sources: Vec<(String, &'static str)>,
    main: StagePath,
    branches: Vec<(String, &'static str, StagePath)>,
    prefilter: Option<(String, String)>,
    reasons: Vec<String>,
}

/// Stages with the schemas between them.
#[derive(Clone, Debug, Default)]
struct StagePath {
    /// The sink whose late events are this path's only input.
    late_of: Option<String>,
    stages: Vec<&'static str>,
    schemas: Vec<Schema>,
}

impl PlanExplanation {
    pub(super) fn fill(
        &mut self,
        plan: &Plan,
        inputs: &[StageInputs],
        pushdown: PushdownPlan,
        secrets: &Secrets,
    ) {
        self.name.clone_from(&plan.name);
        self.sources = plan.sources.iter().map(|source| (source.name.clone(), source.kind)).collect();
        let to_path = |stages: Vec<&super::PlannedStage>, inputs: Option<&StageInputs>| StagePath {
            late_of: None,
            stages: stages.iter().map(|stage| stage.kind).collect(),
            schemas: inputs.map(|inputs| inputs.schemas.clone()).unwrap_or_default(),
        };
        self.main = to_path(plan.stages.iter().collect(), inputs.first());
        self.branches = plan
            .branches
            .iter()
            .enumerate()
            .map(|(at, branch)| {
                let path =
                    to_path(branch.input_stages().chain(&branch.downstream).collect(), inputs.get(at + 1));
                (branch.name.clone(), branch.kind, StagePath { late_of: branch.late_of.clone(), ..path })
            })
            .collect();
        self.prefilter = pushdown.prefilter.map(|(at, needles)| {
            (format!("stage {} ({})", at + 1, plan.stages[at].kind), secrets.mask(&needles.to_string()))
        });
        self.reasons = pushdown.reasons.iter().map(|reason| secrets.mask(reason)).collect();
    }

    /// The pipeline's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Renders the explanation as text.
    pub fn to_text(&self) -> String {
        let mut out = String::new();
        let _ = writeln!(out, "pipeline {}", self.name);
        for (name, kind) in &self.sources {
            let _ = writeln!(out, "  source {name}: {kind}");
        }
        write_schema(&mut out, "  ", self.main.schemas.first());
        write_stages(&mut out, "  ", &self.main);
        for (name, kind, path) in &self.branches {
            let gets = path.late_of.as_ref().map(|of| format!(", which gets the late events of {of}"));
            let _ = writeln!(out, "  sink {name}: {kind}{}", gets.unwrap_or_default());
            write_stages(&mut out, "    ", path);
        }
        match &self.prefilter {
            Some((stage, needles)) => {
                let _ = writeln!(out, "  searched before parsing, by {stage}: {needles}");
            }
            None => out.push_str("  searched before parsing: nothing\n"),
        }
        for reason in &self.reasons {
            let _ = writeln!(out, "    not searched: {reason}");
        }
        out
    }

    /// Renders the explanation as JSON.
    pub fn to_json(&self) -> Value {
        let stages_to_json = |path: &StagePath| -> Vec<Value> {
            path.stages
                .iter()
                .enumerate()
                .map(|(at, kind)| json!({ "kind": kind, "schema": path.schemas.get(at + 1).map(schema_to_json) }))
                .collect()
        };
        let sinks: Vec<Value> = self
            .branches
            .iter()
            .map(|(name, kind, own)| {
                let mut sink = json!({ "name": name, "kind": kind, "stages": stages_to_json(own) });
                if let Some(of) = &own.late_of {
                    sink["late_of"] = json!(of);
                }
                sink
            })
            .collect();
        let sources: Vec<Value> =
            self.sources.iter().map(|(name, kind)| json!({ "name": name, "kind": kind })).collect();
        json!({
            "name": self.name,
            "sources": sources,
            "schema": self.main.schemas.first().map(schema_to_json),
            "stages": stages_to_json(&self.main),
            "sinks": sinks,
            "searched": self.prefilter.as_ref().map(|(stage, needles)| json!({ "by": stage, "needles": needles })),
            "not_searched": self.reasons,
        })
    }
}

fn write_stages(out: &mut String, indent: &str, path: &StagePath) {
    for (at, kind) in path.stages.iter().enumerate() {
        let _ = writeln!(out, "{indent}stage {}: {kind}", at + 1);
        let (before, after) = (path.schemas.get(at), path.schemas.get(at + 1));
        if before.zip(after).is_none_or(|(before, after)| is_same(before, after)) {
            let _ = writeln!(out, "{indent}  the same fields");
        } else {
            write_schema(out, indent, after);
        }
    }
}

/// Whether two schemas are equal for display purposes.
fn is_same(before: &Schema, after: &Schema) -> bool {
    (before.open, before.filtered) == (after.open, after.filtered) && before.iter().eq(after.iter())
}

fn write_schema(out: &mut String, indent: &str, schema: Option<&Schema>) {
    let Some(schema) = schema else { return };
    for field in schema.iter() {
        let presence = match field.presence {
            Presence::Always => "",
            Presence::Maybe => "?",
        };
        let name = format!("{}{presence}", field.field.name());
        let _ = writeln!(out, "{indent}  {name:<16} {:<9} {}", field.ty, field.from);
    }
    if schema.open {
        let _ = writeln!(out, "{indent}  and the lines' own fields");
    }
}

fn schema_to_json(schema: &Schema) -> Value {
    let fields: Vec<Value> = schema
        .iter()
        .map(|field| {
            json!({
                "name": field.field.name(),
                "type": field.ty,
                "always": field.presence == Presence::Always,
                "from": field.from,
            })
        })
        .collect();
    json!({ "fields": fields, "open": schema.open })
}
