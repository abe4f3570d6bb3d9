//! The counts of an analysis: per deployment, tool and kind of error, and over time.
//!
//! * Every value is a sum, a minimum or a maximum, so the order of batches has no effect, unless errors are folded. Only the
//!   evidence for causes and the starts in a client's log follow the order of their log.
//! * All series share one bucket length: the shortest that keeps them within their limits.
//!
//! After errors are folded, the totals stay exact, but a group may lack its first errors.

use std::collections::BTreeMap;
use std::hash::BuildHasher;

use rustc_hash::{FxBuildHasher, FxHashMap};

use super::batch_facts::{BatchFacts, CallFact, ErrorFact, OriginFacts};
use super::client_starts::ClientStarts;
use super::error_text::to_example;
use super::history::{History, LineKind};
use super::sessions::loops::LoopFinder;
use super::timeline::{TimeSpan, Timeline, longer_step};
use mcpp::base::event::compose;
use mcpp::base::event::pod::scoped_name;
use mcpp::base::event::{Fault, Nanos, SECOND};
use mcpp::base::metrics::Percentiles;
use mcpp::base::wording::grouped;
use mcpp::mcp::calls::access_log::AccessCounts;
use mcpp::mcp::calls::conversation::Conversation;
use mcpp::mcp::calls::counts::{DurationSummary as _, Durations, MAX_TRACKED, Merge, ToolCounts};
use mcpp::mcp::calls::failure_evidence::{FailureEvidence, LoggedCause};
use mcpp::mcp::calls::signal_evidence::SignalEvidence;
use mcpp::mcp::calls::tally::CallTally;

/// Containers, counting each file without deployment names as one.
const MAX_CONTAINERS: usize = 200_000;
/// Starts and exits.
const MAX_EVENTS: usize = 500_000;
/// Errors that differ after masking. Beyond this or the next limit, the rarest are folded.
const MAX_ERROR_KINDS: usize = 50_000;
/// The size of their examples.
const MAX_EXAMPLE_BYTES: usize = 48 << 20;
/// Time buckets that have records.
const MAX_BUCKETS: usize = 500;
/// Buckets of all series, not counting the first of each.
const MAX_CELLS: usize = 50_000;
/// Error lines that may explain an exit, for all deployments and for one.
const MAX_LINES: usize = 1 << 15;
const MAX_LINES_EACH: usize = 1 << 11;

/// The shortest bucket of an access log, which is that of a monitor.
const ACCESS_STEP: Nanos = 15 * SECOND;

/// The mask of the group that has the folded errors of a tool.
pub(super) const FOLDED: &str = "(other rare errors)";

/// The input has more groups than fit into memory.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the input has more than {} {what}; select a part with --since, --until or --where", grouped(*limit as u64))]
pub struct TooManyGroups {
    what: &'static str,
    limit: usize,
}

/// A tool's calls in one time bucket.
#[derive(Debug, Default)]
pub(super) struct CallCell {
    pub(super) calls: u64,
    pub(super) errors: TimeSpan,
    pub(super) durations: Durations,
}

impl Merge for CallCell {
    fn merge(&mut self, other: CallCell) {
        self.calls += other.calls;
        self.errors.merge(other.errors);
        self.durations.merge(other.durations);
    }
}

#[derive(Default)]
pub(super) struct Deployment {
    pub(super) name: String,
    /// Index in [`Totals::servers`].
    pub(super) server: usize,
    pub(super) levels: [u64; 7],
    pub(super) calls: u64,
    pub(super) errors: u64,
    pub(super) evidence: SignalEvidence,
    pub(super) history: History,
    pub(super) failures: FailureEvidence,
}

#[derive(Default)]
pub(super) struct Server {
    /// Its namespace in Kubernetes, until that is [part of its name](Totals::qualify_names).
    namespace: Option<String>,
    pub(super) name: String,
    /// See [`compose::short_name`].
    pub(super) short_name: Option<String>,
    /// Whether the name is only that of its file.
    pub(super) is_file: bool,
    /// The requests in its access log.
    pub(super) access: Option<Timeline<AccessCounts>>,
    pub(super) errors: FxHashMap<ErrorKey, ErrorKind>,
    pub(super) conversation: Conversation,
    pub(super) client_starts: ClientStarts,
}

#[derive(Default)]
pub(super) struct Tool {
    pub(super) counts: ToolCounts<Percentiles>,
    /// The time and reason of the latest failure.
    pub(super) last_error: Option<(Option<Nanos>, String)>,
    pub(super) series: Timeline<CallCell>,
    /// These two are known only at the [end](super::failure_account).
    pub(super) logged: Option<LoggedCause>,
    pub(super) unrelayed: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct ErrorKey {
    pub(super) tool: Vec<u8>,
    pub(super) mask: String,
    pub(super) frame: Option<String>,
}

/// The errors with one key.
#[derive(Default)]
pub(super) struct ErrorKind {
    pub(super) count: u64,
    /// Those that are a relay's failed calls.
    pub(super) relayed: u64,
    /// Those that count no failed call.
    pub(super) uncounted: u64,
    /// Those that are failed calls by their callers' fault.
    pub(super) of_callers: u64,
    /// The tools with whose failures they come, if they name none.
    pub(super) comes_with: Vec<Vec<u8>>,
    /// The failures that the evidence ties them to.
    pub(super) tied: u64,
    /// Whether they have none of the server's words.
    pub(super) is_bare: bool,
    pub(super) span: TimeSpan,
    /// The time and text of the first. Errors without a time come last.
    pub(super) example: (Nanos, String),
    pub(super) series: Timeline<u64>,
}

impl ErrorKind {
    /// Adds the counts and the times of other errors.
    pub(super) fn add(&mut self, other: &ErrorKind) {
        self.count += other.count;
        self.relayed += other.relayed;
        self.uncounted += other.uncounted;
        self.of_callers += other.of_callers;
        self.tied = self.tied.max(other.tied);
        self.is_bare &= other.is_bare;
        self.span.merge(other.span);
        other.series.buckets().iter().for_each(|(start, count)| *self.series.at(*start) += count);
    }
}

/// The sizes that have a limit.
#[derive(Default)]
struct Sizes {
    containers: usize,
    events: usize,
    listed: usize,
    error_kinds: usize,
    example_bytes: usize,
    cells: usize,
}

/// The counts of one period.
#[derive(Default)]
pub struct Totals {
    pub(super) deployments: Vec<Deployment>,
    pub(super) servers: Vec<Server>,
    /// The groups are the indexes of the servers.
    pub(super) tools: CallTally<Tool>,
    /// The times of all records.
    pub(super) times: Timeline<TimeSpan>,
    pub(super) damaged: u64,
    pub(super) gaps: u64,
    /// The errors that have lost their own groups.
    pub folded_errors: u64,
    /// The calls that may be parts of loops.
    pub(super) loops: LoopFinder,
    /// By server, name and namespace, separated by NUL.
    deployment_index: FxHashMap<String, usize>,
    server_index: FxHashMap<String, usize>,
    sizes: Sizes,
    charts_durations: bool,
}

impl Totals {
    /// Creates empty totals. With `charts_durations`, the tools' series have durations.
    pub fn new(charts_durations: bool) -> Totals {
        Totals { times: Timeline::new(SECOND), charts_durations, ..Totals::default() }
    }

    /// Fails if a limit is exceeded. The totals are then incomplete.
    pub fn check(&self) -> Result<(), TooManyGroups> {
        let sizes = &self.sizes;
        let limits = [
            ("containers", sizes.containers, MAX_CONTAINERS),
            ("container events", sizes.events, MAX_EVENTS),
            ("tool lists and listed tools", sizes.listed, MAX_EVENTS),
            ("tools", self.tools.rows().len(), MAX_TRACKED),
        ];
        let exceeded = limits.into_iter().find(|(_, size, limit)| size > limit);
        exceeded.map_or(Ok(()), |(what, _, limit)| Err(TooManyGroups { what, limit }))
    }

    /// Names the servers and deployments `NAMESPACE/NAME` if two namespaces have one of the same name. No batch may follow.
    pub(super) fn qualify_names(periods: &mut [&mut Totals]) {
        let mut namespaces = FxHashMap::default();
        let is_unique = periods
            .iter()
            .flat_map(|totals| totals.deployments.iter().map(|one| (one, &totals.servers[one.server])))
            .all(|(one, server)| {
                [(true, &server.name), (false, &one.name)]
                    .into_iter()
                    .all(|key| *namespaces.entry(key).or_insert(&server.namespace) == &server.namespace)
            });
        for Totals { deployments, servers, .. } in
            periods.iter_mut().map(|totals| &mut **totals).filter(|_| !is_unique)
        {
            deployments
                .iter_mut()
                .for_each(|one| one.name = scoped_name(servers[one.server].namespace.as_deref(), &one.name));
            servers.iter_mut().for_each(|server| {
                server.name = scoped_name(server.namespace.take().as_deref(), &server.name)
            });
        }
    }

    /// The short names that stand for one server only, by the server's name.
    pub(super) fn short_names(&self) -> BTreeMap<String, String> {
        let mut uses = FxHashMap::<&str, usize>::default();
        for server in &self.servers {
            *uses.entry(server.short_name.as_deref().unwrap_or(&server.name)).or_default() += 1;
        }

        let unique = |server: &Server| {
            let short = server.short_name.as_deref().filter(|short| uses[short] == 1)?;
            Some((server.name.clone(), short.to_owned()))
        };
        self.servers.iter().filter_map(unique).collect()
    }

    /// The number of records.
    pub(super) fn records(&self) -> u64 {
        self.deployments.iter().flat_map(|deployment| deployment.levels).sum()
    }

    /// Adds a batch, and takes its texts.
    pub(super) fn add(&mut self, facts: &mut BatchFacts) {
        if self.check().is_err() {
            return;
        }
        self.damaged += facts.damaged;
        self.gaps += facts.gaps;
        self.loops.add(&mut facts.comparable_calls);
        for (start, span) in facts.times.buckets() {
            self.times.at(*start).merge(*span);
        }
        self.limit_series();
        let (known, mut key) = (self.deployments.len(), String::new());
        let indexes: Vec<_> =
            facts.origins.iter().map(|own| self.add_origin(own, &facts.log, &mut key)).collect();
        let deployment = |origin: usize| indexes[origin].expect("the origin has this record");
        for (own, at) in facts.origins.iter_mut().zip(&indexes) {
            let Some((own, at)) = own.conversation.take().zip(*at) else { continue };
            let all = &mut self.servers[self.deployments[at].server].conversation;
            self.sizes.listed -= all.listings.size();
            all.merge(*own);
            self.sizes.listed += all.listings.size();
        }
        for row in facts.calls.rows() {
            self.add_calls(deployment(row.group), &row.tool, &row.value);
        }
        for (origin, time, counts) in facts.requests.drain(..) {
            let access = &mut self.servers[self.deployments[deployment(origin)].server].access;
            let access = access.get_or_insert_with(|| Timeline::new(ACCESS_STEP));
            access.at(time).merge(counts);
            access.limit(MAX_BUCKETS);
        }
        for error in facts.errors.drain(..) {
            self.add_error(deployment(error.origin), &facts.texts, error);
        }
        if self.sizes.error_kinds > MAX_ERROR_KINDS || self.sizes.example_bytes > MAX_EXAMPLE_BYTES {
            self.fold_rarest_errors();
        }
        for (origin, time, text) in &facts.stderr {
            self.deployments[deployment(*origin)].history.add_line(LineKind::Stderr, *time, text);
        }
        for (origin, entry) in facts.evidence.drain(..) {
            // A filter may have dropped all records of its origin.
            if let Some(at) = indexes[origin] {
                self.deployments[at].failures.add(entry);
            }
        }
        for (origin, line) in facts.client_lines.drain(..) {
            let server = &mut self.servers[self.deployments[deployment(origin)].server];
            server.client_starts.add(&facts.log, line, &mut server.conversation.starts);
        }
        self.sizes.events += facts.events.len();
        for (origin, event) in facts.events.drain(..) {
            self.deployments[deployment(origin)].history.events.push(event);
        }
        self.limit_series();
        // The share of each deployment only shrinks, so the final steps do not depend on the order either.
        let share =
            |deployments: usize| (MAX_LINES / deployments.next_power_of_two()).clamp(4, MAX_LINES_EACH);
        let limit = share(self.deployments.len());
        if limit < share(known) {
            self.deployments.iter_mut().for_each(|deployment| deployment.history.limit_lines(limit));
        }
        indexes.iter().flatten().for_each(|at| self.deployments[*at].history.limit_lines(limit));
    }

    /// Returns the index of the origin's deployment; `None` if the origin has no records.
    fn add_origin(&mut self, facts: &OriginFacts, log: &str, key: &mut String) -> Option<usize> {
        let origin = &facts.origin.origin;
        let name = origin.counted_as().or(origin.template.as_deref()).unwrap_or(log);
        let server = origin.template.as_deref().unwrap_or(name);
        if !facts.has_events && !facts.evidence.is_reported() {
            return None;
        }
        let namespace = origin.pod().map(|[namespace, ..]| namespace);
        key.clear();
        key.extend([server, "\0", name, "\0", namespace.unwrap_or_default()]);
        let at = self.deployment_index.get(key).copied().unwrap_or_else(|| {
            let server = *self.server_index.entry(scoped_name(namespace, server)).or_insert_with(|| {
                self.servers.push(Server {
                    namespace: namespace.map(str::to_owned),
                    name: server.to_owned(),
                    is_file: server == log && origin.deployment.is_none(),
                    ..Server::default()
                });
                self.servers.len() - 1
            });
            self.deployments.push(Deployment { name: name.to_owned(), server, ..Deployment::default() });
            self.deployment_index.insert(key.clone(), self.deployments.len() - 1);
            self.deployments.len() - 1
        });
        let deployment = &mut self.deployments[at];
        // The older lines of a container may lack its labels.
        let short_name = &mut self.servers[deployment.server].short_name;
        if short_name.is_none() {
            *short_name = compose::short_name(server, &origin.labels).map(str::to_owned);
        }
        deployment.levels.iter_mut().zip(facts.levels).for_each(|(sum, count)| *sum += count);
        deployment.evidence.merge(facts.evidence);
        self.sizes.containers += usize::from(deployment.history.add_records(origin, facts.span));
        Some(at)
    }

    fn add_calls(&mut self, deployment: usize, name: &[u8], calls: &[CallFact]) {
        let deployment = &mut self.deployments[deployment];
        let tool = self.tools.entry(deployment.server, name);
        if tool.series.step() != self.times.step() {
            tool.series.coarsen(self.times.step());
        }

        let before = tool.series.extra_buckets();
        for CallFact { time, event } in calls {
            deployment.calls += u64::from(event.is_call);
            deployment.errors += u64::from(event.error.is_some());
            tool.counts.add(event);

            let Some(time) = *time else { continue };
            let cell = tool.series.at(time);
            cell.calls += u64::from(event.is_call);
            if event.error.is_some() {
                cell.errors.add(time);
            }
            if let Some(duration) = event.duration.filter(|_| self.charts_durations) {
                cell.durations.add(duration);
            }
        }
        self.sizes.cells += tool.series.extra_buckets() - before;
    }

    fn add_error(&mut self, deployment: usize, texts: &[u8], error: ErrorFact) {
        let (deployment, tool, text) = (&mut self.deployments[deployment], &texts[error.tool], error.text);
        if let Some((kind, time)) = error.line.zip(error.time) {
            deployment.history.add_line(kind, time, &text.reason);
        }
        let is_bare = text.is_bare;
        let server = &mut self.servers[deployment.server];
        if let Some(tool) = self.tools.get_mut(deployment.server, tool).filter(|_| error.fault.is_some()) {
            tool.last_error = tool.last_error.take().max(Some((error.time, text.reason)));
        }
        let key = ErrorKey { tool: tool.to_vec(), mask: text.mask, frame: text.frame };
        let kind = server.errors.entry(key).or_insert_with(|| {
            self.sizes.error_kinds += 1;
            let series = Timeline::new(self.times.step());
            ErrorKind { is_bare, example: (Nanos::MAX, String::new()), series, ..ErrorKind::default() }
        });
        let time = error.time.unwrap_or(Nanos::MAX);
        let example = (time <= kind.example.0).then(|| (time, to_example(&texts[text.whole])));
        if let Some(example) = example.filter(|example| kind.count == 0 || *example < kind.example) {
            self.sizes.example_bytes += example.1.len();
            self.sizes.example_bytes -= std::mem::replace(&mut kind.example, example).1.len();
        }
        kind.count += 1;
        kind.relayed += u64::from(error.fault.is_some() && error.is_relayed);
        kind.uncounted += u64::from(error.fault.is_none());
        kind.of_callers += u64::from(error.fault == Some(Fault::Caller));
        if let Some(time) = error.time {
            kind.span.add(time);
            let before = kind.series.extra_buckets();
            *kind.series.at(time) += 1;
            self.sizes.cells += kind.series.extra_buckets() - before;
        }
    }

    /// Folds the rarer half of the errors into one group for each tool. Among equally rare ones, a hash decides, so that
    /// an error which stays once is likely to stay again.
    fn fold_rarest_errors(&mut self) {
        let rank = |key: &ErrorKey, kind: &ErrorKind| (kind.count, FxBuildHasher.hash_one(key));
        let errors =
            self.servers.iter().flat_map(|server| &server.errors).filter(|(key, _)| key.mask != FOLDED);
        let mut ranks = Vec::from_iter(errors.map(|(key, kind)| rank(key, kind)));
        ranks.sort_unstable();
        let Some(&median) = ranks.get(ranks.len() / 2) else { return };

        for (at, server) in self.servers.iter_mut().enumerate() {
            let rare = Vec::from_iter(
                server.errors.extract_if(|key, kind| key.mask != FOLDED && rank(key, kind) <= median),
            );
            for (key, mut kind) in rare {
                self.folded_errors += kind.count;
                self.sizes.error_kinds -= 1;
                self.sizes.example_bytes -= std::mem::take(&mut kind.example.1).len();
                self.sizes.cells -= kind.series.extra_buckets();

                let tool = if self.tools.get(at, &key.tool).is_some() { key.tool } else { Vec::new() };
                let key = ErrorKey { tool, mask: FOLDED.to_owned(), frame: None };
                if let Some(mut folded) = server.errors.remove(&key) {
                    self.sizes.cells -= folded.series.extra_buckets();
                    folded.add(&kind);
                    kind = folded;
                }
                self.sizes.cells += kind.series.extra_buckets();
                server.errors.insert(key, kind);
            }
        }
    }

    fn limit_series(&mut self) {
        while (self.times.buckets().len() > MAX_BUCKETS || self.sizes.cells > MAX_CELLS)
            && let Some(step) = longer_step(self.times.step())
        {
            self.times.coarsen(step);
            self.sizes.cells = 0;
            for tool in self.tools.rows_mut() {
                tool.value.series.coarsen(step);
                self.sizes.cells += tool.value.series.extra_buckets();
            }
            for server in &mut self.servers {
                for kind in server.errors.values_mut() {
                    kind.series.coarsen(step);
                    self.sizes.cells += kind.series.extra_buckets();
                }
            }
        }
    }
}
