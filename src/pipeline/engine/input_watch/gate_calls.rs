//! Finds the servers about whose calls a gate asks, although their logs cannot show them.
//!
//! * A server without a selected record is quiet, and needs no evidence.
//! * Any record of a server is evidence, also one outside the period.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::base::event::field::exported_as;
use crate::base::event::pod::scoped_name;
use crate::base::event::{Batch, CallSignal, Event, Field, Origin, RowFlags, Signals};
use crate::base::text::human::blank_controls;
use crate::mcp::calls::conversation::is_relay_logger;
use crate::mcp::calls::signal_evidence::SignalEvidence;
use crate::mcp::calls::tool_events::for_each_tool_row;
use crate::pipeline::expr::{EvalScratch, Expr};

use super::cells_of;

/// Further servers are judged together.
const MAX_SERVERS: usize = 50_000;

/// A template, or a deployment or a log without one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Server {
    namespace: Option<String>,
    name: String,
}

impl Server {
    fn of(origin: &Origin, batch: &Batch) -> Server {
        let name = origin.template.as_deref().or(origin.deployment.as_deref());
        Server {
            namespace: origin.pod().map(|[namespace, ..]| namespace.to_owned()),
            name: name.unwrap_or(batch.partition.server_name()).to_owned(),
        }
    }
}

/// A signal of a server's calls that a gate needs, and that its log does not show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnseenSignal {
    server: Server,
    /// The first such signal.
    pub signal: CallSignal,
}

impl UnseenSignal {
    /// The server's name, without its namespace.
    pub fn server(&self) -> &str {
        &self.server.name
    }

    /// Says for each signal which logs lack it, and what helps.
    pub fn describe_all(all: &[UnseenSignal]) -> Vec<String> {
        const SHOWN: usize = 5;
        let mut reasons = Vec::new();
        for (signal, noun) in
            CallSignal::ALL.into_iter().zip(["tool calls", "failed calls", "durations of calls"])
        {
            let servers =
                Vec::from_iter(all.iter().filter(|one| one.signal == signal).map(|one| &one.server));
            if servers.is_empty() {
                continue;
            }

            let names =
                servers.iter().take(SHOWN).map(|one| scoped_name(one.namespace.as_deref(), &one.name));
            let mut names = blank_controls(&Vec::from_iter(names).join(", "));
            if servers.len() > SHOWN {
                names = format!("{names} and {} more", servers.len() - SHOWN);
            }
            reasons.push(format!(
                "the log of {names} does not show {noun}; `mcpp doctor` says how to log them, or check only the other servers"
            ));
        }
        reasons
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ServerSignals {
    needed: Signals<bool>,
    shown: Signals<bool>,
}

/// Compares the signals that a gate reads with those that each server's log shows.
#[derive(Debug, Default)]
pub(super) struct CallWatch {
    /// Each signal that the gate reads, with the gate.
    reads: Vec<(CallSignal, Expr)>,
    servers: Mutex<BTreeMap<Server, ServerSignals>>,
}

impl CallWatch {
    pub(super) fn new(gate: &Expr) -> CallWatch {
        let is_read =
            |signal: &CallSignal| gate.field_uses().iter().any(|used| signal_of(used.field) == Some(*signal));
        let reads = CallSignal::ALL.into_iter().filter(is_read).map(|signal| (signal, gate.clone()));
        CallWatch { reads: reads.collect(), servers: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Server, ServerSignals>> {
        self.servers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn observe(&self, batch: &Batch) {
        if self.reads.is_empty() {
            return;
        }

        let by_origin = self.needed_signals(batch).into_iter().zip(shown_signals(batch));
        let mut of_log = ServerSignals::default();
        for (origin, (needed, shown)) in batch.origins.iter().zip(by_origin) {
            self.add(&origin.origin, batch, ServerSignals { needed, shown });
            of_log.shown |= shown;
        }
        // A relay's lines name their server, and its other lines in the same log do not.
        self.add(&batch.partition.origin.origin, batch, of_log);
    }

    fn add(&self, origin: &Origin, batch: &Batch, found: ServerSignals) {
        if found == ServerSignals::default() {
            return;
        }

        let mut server = Server::of(origin, batch);
        let mut servers = self.lock();
        if servers.len() >= MAX_SERVERS && !servers.contains_key(&server) {
            server = Server { namespace: None, name: "further servers".to_owned() };
        }
        let known = servers.entry(server).or_default();
        known.needed |= found.needed;
        known.shown |= found.shown;
    }

    /// For each origin, the signals that the gate reads of its lines.
    fn needed_signals(&self, batch: &Batch) -> Vec<Signals<bool>> {
        let mut all = vec![Signals::all(false); batch.origins.len()];
        let mut scratch = EvalScratch::default();
        for at in batch.alive() {
            let row = &batch.rows[at];
            let Some(needed) = all.get_mut(usize::from(row.origin)) else { continue };
            for (signal, gate) in &self.reads {
                if !needed[*signal] && !row.flags.has(RowFlags::DAMAGED) && batch.lifecycle_kind(at).is_none()
                {
                    needed[*signal] = gate.reaches(Event { batch, index: at }, &mut scratch, &|field| {
                        signal_of(field) == Some(*signal)
                    });
                }
            }
        }
        all
    }

    pub(super) fn unseen(&self) -> Vec<UnseenSignal> {
        let first_unseen = |(server, signals): (&Server, &ServerSignals)| {
            let signal =
                CallSignal::ALL.into_iter().find(|one| signals.needed[*one] && !signals.shown[*one])?;
            Some(UnseenSignal { server: server.clone(), signal })
        };
        self.lock().iter().filter_map(first_unseen).collect()
    }

    /// Adds the evidence that another read of the same logs has found.
    pub(super) fn add_evidence(&self, other: &CallWatch) {
        let others = other.lock();
        for (server, signals) in self.lock().iter_mut() {
            signals.shown |= others.get(server).copied().unwrap_or_default().shown;
        }
    }
}

/// For each origin, the signals that the batch proves its log to show.
fn shown_signals(batch: &Batch) -> Vec<Signals<bool>> {
    let mut evidence = vec![SignalEvidence::default(); batch.origins.len()];
    let origin_of = |row: usize| usize::from(batch.rows[row].origin);
    for calls in &batch.calls {
        evidence[usize::from(calls.origin)].report(calls.shows);
    }
    for_each_tool_row(batch, |event| evidence[origin_of(event.index)].observe(&event));

    // A relay logs every call, so it needs none as a proof.
    for (row, logger) in cells_of(batch, Field::LOGGER) {
        if is_relay_logger(batch.cell_value(*logger)) {
            evidence[origin_of(*row as usize)].report(Signals::all(true));
        }
    }
    for (origin, evidence) in batch.origins.iter().zip(&mut evidence) {
        if origin.has_observer() || origin.observed.is_sidecar {
            evidence.report(Signals::all(true));
        }
    }
    evidence.iter().map(SignalEvidence::shows).collect()
}

/// The signal without which a field is always missing.
fn signal_of(field: Field) -> Option<CallSignal> {
    match exported_as(field.name()).unwrap_or(field) {
        Field::TOOL_NAME | Field::TOOL_CALL => Some(CallSignal::Calls),
        Field::TOOL_ERROR | Field::TOOL_ERROR_TEXT | Field::TOOL_END => Some(CallSignal::Errors),
        Field::TOOL_DURATION => Some(CallSignal::Durations),
        _ => None,
    }
}
