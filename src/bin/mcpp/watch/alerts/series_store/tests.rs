use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use mcpp::base::metrics::{MetricLabel, Series};

pub const SECOND: Nanos = 1_000_000_000;

/// A store that retains the metric `x`.
pub fn store(retention_seconds: u64) -> SeriesStore {
    let mut store = SeriesStore::default();
    store.set_retention([("x".into(), Duration::from_secs(retention_seconds))].into());
    store
}

/// The counter `x`, with each value's index as the label `id`.
pub fn snapshot(values: &[f64]) -> MetricsSnapshot {
    let series = values.iter().enumerate().map(|(id, &value)| Series {
        labels: vec![MetricLabel::new("id", &id.to_string())],
        value: MetricValue::Number(value),
        exemplar: None,
    });
    let family = MetricFamily {
        name: "x".into(),
        help: "".into(),
        unit: "",
        kind: MetricType::Counter,
        series: series.collect(),
    };
    MetricsSnapshot { families: vec![family] }
}

/// The samples of all series in `(start, end]`, with times in seconds.
fn samples(store: &SeriesStore, start: i64, end: i64) -> Vec<(i64, f64)> {
    let runs = store.series("x").flat_map(|series| series.runs(start * 1000, end * 1000));
    runs.flat_map(|run| run.times.iter().map(move |time| (time / 1000, run.value))).collect()
}

#[test]
fn stores_only_retained_names() {
    let mut store = store(60);
    store.append(0, &snapshot(&[1.0]));
    store.set_retention([("y".into(), Duration::MAX)].into());
    store.append(SECOND, &snapshot(&[1.0]));
    assert_eq!(store.series_count(), 0);
}

#[test]
fn idle_series_do_not_grow_and_stale_ones_expire() {
    let mut store = store(60);
    for time in 0..100 {
        store.append(time * SECOND, &snapshot(&[1.0; 10]));
        store.record(time * SECOND, "x", Vec::new());
    }
    assert_eq!((store.metrics["x"].entries, store.metrics["x"].scrapes[0]), (61 + 10, 39_000));
    store.record(159 * SECOND, "x", Vec::new());
    assert_eq!(store.series_count(), 10);
    store.record(160 * SECOND, "x", Vec::new());
    assert_eq!(store.series_count(), 0);
}

#[test]
fn new_counter_starts_at_zero_only_on_request() {
    let mut store = store(60);
    store.append_from_zero(SECOND, &snapshot(&[5.0]));
    store.append(2 * SECOND, &snapshot(&[f64::NAN, 6.0]));
    store.append_from_zero(3 * SECOND, &snapshot(&[f64::NAN, f64::NAN, 7.0]));
    assert_eq!(samples(&store, 0, 3), [(1, 5.0), (2, 6.0), (2, 0.0), (3, 7.0)]);
}

#[test]
fn series_past_the_limit_are_refused() {
    let mut store = store(60);
    store.append(0, &snapshot(&vec![1.0; MAX_SERIES + 1]));
    assert_eq!((store.series_count(), store.is_truncated()), (MAX_SERIES, true));
}

#[test]
fn sample_limit_drops_the_oldest() {
    let mut store = store(60);
    for time in 1..=8 {
        store.append(time * SECOND, &snapshot(&[time as f64]));
    }
    assert!(!store.is_truncated());
    store.shrink_to(5);
    assert_eq!((samples(&store, 0, 8), store.is_truncated()), (vec![(7, 7.0), (8, 8.0)], true));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    /// Negative steps set the clock back, and the store is saved and loaded after each scrape.
    #[test]
    fn behaves_like_a_list_of_samples(
        scrapes in prop::collection::vec((-3..8i64, prop::sample::select(&[0.1, 2.0, f64::INFINITY][..])), 1..30),
        (offset, range) in (0..10i64, 1..25i64),
    ) {
        let (mut store, mut list, mut now) = (store(20), Vec::new(), 0);
        for (step, value) in scrapes {
            now += step;
            store.append(now * SECOND, &snapshot(&[value]));
            store = serde_json::from_str(&serde_json::to_string(&store).unwrap()).unwrap();
            store.set_retention([("x".into(), Duration::from_secs(20))].into());
            list.retain(|(time, _)| (now - 20..now).contains(time));
            list.push((now, value));

            let (start, end) = (now - offset - range, now - offset);
            let mut expected: Vec<_> = list.iter().copied().filter(|&(time, _)| start < time && time <= end).collect();
            let latest = store.series("x").find_map(|series| series.latest(start * 1000, end * 1000));
            prop_assert_eq!(latest, expected.last().map(|sample| sample.1).filter(|value| value.is_finite()));
            expected.retain(|(_, value)| value.is_finite());
            prop_assert_eq!(samples(&store, start, end), expected);
        }
    }
}
