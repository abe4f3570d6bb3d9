//! Runs a checked request. This is the one place that chooses the engine's options for a read.

use std::sync::Arc;

use tokio::sync::watch;

use super::completeness::Completeness;
use super::outcome::ReadOutcome;
use super::period::Period;
use super::s3::Download;
use super::seek::Seek;
use crate::base::config::report::Report;
use crate::base::event::tool_calls::DROPPED_LINES;
use crate::base::telemetry::Progress;
use crate::pipeline::engine::input_watch::{InputWatch, Question};
use crate::pipeline::engine::{self, EngineOptions, Extent, Purpose, Reading, SinkErrors, StartError};
use crate::pipeline::plan::Plan;
use crate::pipeline::sources::shared::ExportOptions;
use crate::pipeline::stages::watch::{StepWatch, remove_guesses};

/// Why logs were not read.
#[derive(Debug, thiserror::Error)]
pub enum LogReadError {
    /// The source has an invalid setting.
    #[error("invalid source settings")]
    Invalid(Box<Report>),
    /// The system has no thread left.
    #[error("cannot spawn a thread")]
    Spawn(#[from] std::io::Error),
    /// The pipeline did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The panic hook has reported the cause.
    #[error("the pipeline panicked")]
    Panicked,
}

/// The choices of a read's caller.
#[derive(Default)]
pub struct ReadOptions {
    /// Where the read ends.
    pub extent: Extent,
    /// The effect of a sink's error.
    pub sink_errors: SinkErrors,
    /// Whether the outcome names the logs that were not understood, and the fields that no record has.
    pub explains_input: bool,
    /// Receives the live counters.
    pub progress: Arc<Progress>,
}

/// The facts about a request's inputs that its pipeline does not hold.
#[derive(Default)]
pub(super) struct ReadContext {
    /// `None` reads exports as they are.
    pub exports: Option<ExportOptions>,
    pub question: Question,
    /// The period for which the inputs must vouch; `None` if they are not asked.
    pub covered: Option<Period>,
    pub seek: Seek,
    pub has_deployments: bool,
    /// See [`Reading::takes_records_alone`].
    pub takes_records_alone: bool,
    pub unreachable_engines: u64,
    /// Keeps the files of archives until they are read.
    pub downloads: Vec<Arc<Download>>,
}

/// A checked request.
pub struct PlannedRead {
    /// The plan, with the caller's own sinks.
    pub plan: Plan,
    /// The findings of the check.
    pub warnings: Report,
    pub(super) context: ReadContext,
}

impl PlannedRead {
    /// Whether an input is a container engine or a cluster, which leaves out the records before a period by itself.
    pub fn reads_deployments(&self) -> bool {
        self.context.has_deployments
    }

    /// The warnings without the guesses about fields, which the read judges by its records.
    pub fn certain_warnings(&self) -> Report {
        let mut warnings = self.warnings.clone();
        remove_guesses(&mut warnings, &self.context.question.fields);
        warnings
    }

    /// The settings for skipping text.
    pub fn seek_mut(&mut self) -> &mut Seek {
        &mut self.context.seek
    }

    /// Reads until the end of the [`Extent`], or until `stop` is set.
    pub fn run(
        mut self,
        options: ReadOptions,
        stop: &watch::Sender<bool>,
    ) -> Result<ReadOutcome, StartError> {
        let ReadContext {
            exports,
            mut question,
            covered,
            unreachable_engines,
            downloads,
            mut seek,
            takes_records_alone,
            ..
        } = self.context;
        let temporary = downloads.iter().map(|download| download.dir().to_owned()).collect();
        // The last events hardly depend on the start of a log, but a check answers for all of a period that it names.
        let checks_period = |period: &Period| question.check.is_some() && period.since.is_some();
        let covered = covered.filter(|period| seek.tail.is_none() || checks_period(period));
        if let Some(need) = seek.need.as_mut().filter(|_| question.is_summary || question.check.is_some()) {
            need.terms.allow_word(DROPPED_LINES);
        }
        if let Some(period) = covered {
            options.progress.coverage.ask(period.to_range());
        }
        // A file or a pipe is all that the user has named, so it vouches for itself.
        let backends = self.plan.sources.iter().filter(|source| !source.is_recording()).count() as u64;
        let backlog_limit = seek.into_limit(&self.plan, temporary, stop.subscribe());
        question.is_live = options.extent == Extent::Follow && options.explains_input;
        let is_watched = options.explains_input || question.check.is_some();
        if options.explains_input {
            self.plan.watch.ask(&question.fields);
        } else {
            self.plan.watch = StepWatch::default();
        }
        // Without an end, the engine logs each warning when it is due.
        let steps = if question.is_live { StepWatch::default() } else { self.plan.watch.collect() };
        let watch = is_watched.then(|| Arc::new(InputWatch::new(question, steps)));

        let reading = Reading {
            sink_errors: options.sink_errors,
            backlog_limit: backlog_limit.map(Arc::new),
            exports,
            input_watch: watch.clone(),
            takes_records_alone,
        };
        let engine_options = EngineOptions {
            purpose: Purpose::Read(reading),
            extent: options.extent,
            progress: options.progress.clone(),
        };
        let run = engine::run(self.plan, engine_options, stop)?;
        let completeness =
            Completeness::judge(&options.progress.coverage, backends, covered.unwrap_or_default());
        Ok(ReadOutcome { run, completeness, progress: options.progress, watch, unreachable_engines })
    }
}
