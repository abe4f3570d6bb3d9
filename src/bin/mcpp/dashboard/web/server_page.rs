//! `GET servers/KEY` and its parts: one server's status, its recorded usage, and the advice of `mcpp doctor`.

use std::collections::BTreeMap;

use hyper::StatusCode;

use super::criteria::Criteria;
use super::history::History;
use super::params::Params;
use super::problem::{ApiResult, Problem, to_body};
use super::protocol::{
    Advice, AdvisedFix, MissingSignal, OpenCalls, RecentTool, Replica, Server, Usage, UsageSample,
};
use super::read_queue::Stop;
use super::rows;
use super::state::WebState;
use crate::analyze::report::Timestamp;
use crate::watch::doctor::{Evidence, Installation, SIGNALS, SignalCoverage, diagnose, rules};
use crate::watch::fleet::evidence::{EvidenceSink, installation_for, relay_of};
use crate::watch::fleet::health_tracker::LOOKBACK;
use crate::watch::fleet::snapshot::calls::to_rows;
use crate::watch::health::status_text;
use crate::watch::trends::store;
use mcpp::base::event::{DAY, NO_TIME, SECOND, unix_now};
use mcpp::base::lexer::percent::percent_encode;
use mcpp::base::masking::mask_text;
use mcpp::pipeline::checkpoint::locations;

/// Steps of a usage chart.
const MAX_STEPS: i64 = 400;

pub(super) fn details(state: &WebState, key: &str) -> ApiResult {
    let live = state.live();
    let entry = rows::find(&live, key)?;
    let (activity, status) = (live.activity(entry), live.full_status(entry));
    let tools = activity.map(|own| to_rows(own, live.fleet.now)).unwrap_or_default();
    let tools = tools.iter().map(|tool| {
        let [p50, p95] = [0.5, 0.95].map(|share| Some(tool.calls.counts.durations.quantile(share)? * 1e3));
        let last_error = tool.last_error.as_ref().map(|(_, text)| text.clone());
        RecentTool {
            name: tool.name.clone(),
            calls: tool.calls.calls(),
            failures: tool.calls.errors(),
            p50_ms: p50,
            p95_ms: p95,
            last_error,
        }
    });
    let has_open = entry.calls().is_some_and(|calls| calls.running.is_some());
    let open = activity.filter(|_| has_open).into_iter().flat_map(|own| own.log.in_flight.iter().flatten());
    let open = open.map(|(tool, calls)| OpenCalls {
        tool: tool.clone(),
        count: calls.count,
        oldest: (calls.oldest != NO_TIME).then_some(Timestamp(calls.oldest)),
    });
    let group = entry.deployment().and_then(|one| one.group());
    let members = live
        .fleet
        .servers()
        .filter(|(other, server)| other.engine == entry.engine && server.status.deployment.group() == group);
    let members = members.filter_map(|(other, server)| {
        let text =
            format!("{}, {}; {}", other.name, other.state().label(), status_text::group(&server.status)?);
        Some((Some(rows::key(&live, other)), text))
    });
    let replicas = members.chain(status.iter().flat_map(status_text::pods).map(|text| (None, text)));
    let facts = status
        .iter()
        .flat_map(|status| status_text::to_facts(status, true))
        .filter(|(name, _)| *name != "Pod");
    Ok(to_body(&Server {
        row: rows::to_row(&live, entry),
        tools: Vec::from_iter(tools),
        open_calls: Vec::from_iter(open),
        replicas: Vec::from_iter(replicas.map(|(key, text)| Replica { key, text: mask_text(&text) })),
        facts: Vec::from_iter(facts.map(|(name, value)| (name, mask_text(&value)))),
    }))
}

pub(super) async fn usage(state: &WebState, key: &str, params: &Params) -> ApiResult {
    let (name, dir) = {
        let live = state.live();
        let (_, name) = rows::find(&live, key)?.key();
        // Samples have no host, so those of namesakes cannot be told apart.
        let is_unique = live.fleet.entries.iter().filter(|entry| entry.key().1 == name).count() == 1;
        (name, live.scope.data_dir.clone().filter(|_| is_unique))
    };
    let (range, now) = (params.range(0)?, unix_now());
    let [from, to] = [range.start(), range.end()].map(|time| (*time).clamp(now - 366 * DAY, now) / SECOND);
    let step = ((to - from) / MAX_STEPS / store::STEP + 1) * store::STEP;
    let read = move |stop: &Stop| {
        let mut highest: BTreeMap<i64, [Option<f64>; 2]> = BTreeMap::new();
        for (_, home) in dir.iter().flat_map(|dir| locations::pipeline_dirs(dir)) {
            let samples =
                store::read(&home, from, to).take_while(|_| !*stop.borrow()).filter_map(|(_, sample)| sample);
            for sample in samples.filter(|sample| sample.deployment == name) {
                let values = highest.entry(sample.time / step * step).or_default();
                for (value, key) in values.iter_mut().zip(["cpu_percent", "memory_bytes"]) {
                    *value = sample.get(key).into_iter().chain(*value).reduce(f64::max);
                }
            }
        }
        let samples = highest.into_iter().map(|(time, [cpu, memory])| UsageSample {
            time: Timestamp(time * SECOND),
            cpu_percent: cpu,
            memory_bytes: memory,
        });
        Ok(to_body(&Usage { step_ms: step * 1000, samples: Vec::from_iter(samples) }))
    };
    state.reads.run(read).await
}

pub(super) async fn advice(state: &WebState, key: &str) -> ApiResult {
    let (params, deployment, installation, relay) = {
        let live = state.live();
        let entry = rows::find(&live, key)?;
        let unknown = || {
            Problem::new(StatusCode::CONFLICT, "its container is unknown here")
                .with_help("run `mcpp doctor` on its host")
        };
        let one = entry.deployment().ok_or_else(unknown)?;
        let engine = live.engines[entry.engine].watch.state();
        let installation = installation_for(
            &live.scope.engines[entry.engine].choice,
            engine.backend.as_ref().ok_or_else(unknown)?,
        );
        let has_relay = relay_of(one, &engine.deployments()).is_some_and(|proxy| proxy.state.is_active());
        (
            Params::parse(&format!("server={}", percent_encode(&rows::key(&live, entry)))),
            one.clone(),
            Installation { masks_all_values: true, ..installation },
            has_relay,
        )
    };
    // The evidence is in the raw lines, which an archive lacks.
    let history = History::of_containers(&state.live(), &params, Criteria::default())?;
    let read = move |stop: &Stop| {
        let now = unix_now();
        let (sink, _) = history.read(&(now - LOOKBACK..=now), stop, |logs| {
            let sink = EvidenceSink::default();
            Ok((logs.reduce(sink.clone()), sink))
        })?;
        let mut evidence = Evidence { relay, ..Evidence::default() };
        sink.take().get(deployment.row_id().as_str()).inspect(|own| evidence.merge(own));
        let diagnosis = diagnose(&deployment, &evidence, &installation);
        let missing = SIGNALS.iter().zip(&diagnosis.signals).filter_map(|(signal, coverage)| {
            let SignalCoverage::Missing(why) = coverage else { return None };
            Some(MissingSignal { signal, why: why.clone() })
        });
        let fixes = diagnosis.fixes.iter().map(|fix| AdvisedFix {
            r#where: rules::target_names(fix.target).1,
            what: fix.description.clone(),
            paste: fix.snippet.clone(),
        });
        Ok(to_body(&Advice { missing: Vec::from_iter(missing), fixes: Vec::from_iter(fixes) }))
    };
    state.reads.run(read).await
}
