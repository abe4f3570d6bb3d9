//! Microbenchmarks for each step: prefilter, decode, parse, filter, extract, redact, encode. Run one with
//! `cargo bench --bench stages -- parse`.
#![allow(missing_docs, reason = "criterion's macros generate undocumented functions")]

use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use mcpp::pipeline::stages::extract::prefilter::built_in_literals;
use mcpp::pipeline::stages::parse::LiteralFilter;

mod lane;

use lane::{Lane, docker_log, split_batches};

const FILE: &str = r#"{"file":{"path":"/nonexistent/out.ndjson"}}"#;

/// About one batch.
const LINES: usize = 600;

/// Benchmarks one stage. Its prerequisites in `before` are not timed.
fn stage(c: &mut Criterion, name: &str, before: &str, stage: &str) {
    let log = docker_log(LINES);
    let piece = split_batches(&log)[0].to_vec();
    let stages = if before.is_empty() { format!("[{stage}]") } else { format!("[{before},{stage}]") };
    let last = stages.matches("{\"").count() - 1;
    let mut lane = Lane::new(&stages, FILE, &piece);
    lane.decode(piece.clone());
    for at in 0..last {
        lane.stage(at);
    }
    let prepared = lane.batch.clone();
    let mut group = c.benchmark_group("stages");
    group.throughput(Throughput::Bytes(piece.len() as u64));
    group.bench_function(name, |b| {
        b.iter_batched(
            || prepared.clone(),
            |batch| {
                lane.batch = batch;
                lane.stage(last);
            },
            BatchSize::PerIteration,
        );
    });
    group.finish();
}

/// Searches a batch for the literals of `extract: tools`.
fn prefilter(c: &mut Criterion) {
    let log = docker_log(LINES);
    let piece = split_batches(&log)[0];
    let filter = LiteralFilter::new(&built_in_literals()).expect("the built-in literals suit the prefilter");
    let mut hits = Vec::new();
    let mut group = c.benchmark_group("stages");
    group.throughput(Throughput::Bytes(piece.len() as u64));
    group.bench_function("prefilter", |b| {
        b.iter(|| {
            hits.clear();
            filter.search(piece, &mut hits);
        });
    });
    group.finish();
}

fn decode(c: &mut Criterion) {
    let log = docker_log(LINES);
    let piece = split_batches(&log)[0].to_vec();
    let mut lane = Lane::new("[]", FILE, &piece);
    let mut group = c.benchmark_group("stages");
    group.throughput(Throughput::Bytes(piece.len() as u64));
    group.bench_function("decode", |b| {
        b.iter_batched(|| piece.clone(), |piece| lane.decode(piece), BatchSize::PerIteration);
    });
    group.finish();
}

fn encode(c: &mut Criterion) {
    let log = docker_log(LINES);
    let piece = split_batches(&log)[0].to_vec();
    let mut lane = Lane::new(r#"[{"parse":"auto"}]"#, FILE, &piece);
    lane.decode(piece.clone());
    lane.stages();
    let mut group = c.benchmark_group("stages");
    group.throughput(Throughput::Bytes(piece.len() as u64));
    group.bench_function("encode", |b| b.iter(|| lane.encode()));
    group.finish();
}

fn parts(c: &mut Criterion) {
    prefilter(c);
    decode(c);
    stage(c, "parse", "", r#"{"parse":"auto"}"#);
    stage(c, "filter", r#"{"parse":"auto"}"#, r#"{"filter":"level >= WARN and not (message contains 'x')"}"#);
    stage(c, "extract", r#"{"parse":"auto"}"#, r#"{"extract":"tools"}"#);
    stage(c, "redact", r#"{"parse":"auto"}"#, r#"{"redact":{"email":false}}"#);
    encode(c);
}

criterion_group!(benches, parts);
criterion_main!(benches);
