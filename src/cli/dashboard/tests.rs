use std::sync::Arc;

use ratatui::buffer::Buffer;
use ratatui::crossterm::event::{Event, KeyCode};
use ratatui::layout::Rect;

use super::activity::{ActivityUpdate, CallRecord, EngineActivity, MAX_TOOLS};
use super::log_excerpt::{LogExcerpt, PART_LINES};
use super::log_line::{LineKind, LogLine, LogStore as _};
use super::tool_stats::{CallCounts, MINUTE};
use super::*;
use crate::alerts::status::{MonitorFiles, MonitorStatus, monitor_dir};
use crate::fleet::watch::{EngineState, WatchedContainer};
use crate::platform::Deployment;
use crate::platform::deployment::{ContainerState, Details};
use crate::platform::resource_usage::Usage;

const NOW: Nanos = 30_000_000 * MINUTE;
const HOSTILE: &str = "漢字\x1b]0;title\x07\u{202e}\n e\u{301}";

/// An engine whose containers all have one template.
#[derive(Default)]
struct TestEngine {
    state: EngineState,
    activity: EngineActivity,
    /// Each with whether the user has selected its server.
    alerts: Vec<(Alert, bool)>,
}

impl TestEngine {
    fn deploy(&mut self, name: &str, state: ContainerState, minutes_ago: i64) {
        let (template, created) = (Some("git".to_owned()), Some(NOW - minutes_ago * MINUTE));
        let one = Deployment {
            id: name.into(),
            name: name.into(),
            template,
            state,
            created,
            ..Deployment::default()
        };
        self.state.containers.insert(
            name.into(),
            WatchedContainer { deployment: Arc::new(one), ..WatchedContainer::default() },
        );
        self.state.listed_at = Some(NOW);
    }

    fn log(&mut self, name: &str, calls: Vec<CallRecord>) {
        self.activity.add(ActivityUpdate { id: name.into(), calls, ..ActivityUpdate::default() });
    }

    fn fleet(&mut self) -> Fleet {
        let mut fleet = Fleet { now: NOW, ..Fleet::default() };
        fleet.add_engine(None, &self.state, &mut self.activity);
        self.alerts
            .iter()
            .for_each(|(alert, is_selected)| fleet.add_alert(alert.clone().into(), *is_selected));
        fleet.finish(&Fleet::default(), &[]);
        fleet
    }

    fn fire(&mut self, rule: &str, labels: &[(&str, &str)], is_selected: bool) {
        let labels =
            labels.iter().copied().chain([("alertname", rule)]).map(|(k, v)| (k.into(), v.into())).collect();
        self.alerts
            .push((Alert { labels, annotations: [].into(), starts_at: NOW, ends_at: None }, is_selected));
    }

    fn warning(&mut self) -> String {
        let findings = self.fleet().entries.remove(0).findings;
        findings.into_iter().filter(|finding| finding.tool.is_some()).map(|finding| finding.why).collect()
    }
}

fn running(name: &str) -> TestEngine {
    let mut engine = TestEngine::default();
    engine.deploy(name, ContainerState::Running, 10);
    engine
}

fn record(minutes_ago: i64, [calls, failures, rejected]: [u64; 3]) -> CallRecord {
    let (time, counts) = (NOW - minutes_ago * MINUTE, CallCounts { calls, failures, rejected });
    CallRecord { tool: "push".into(), time, counts, duration: None, reason: "403".into() }
}

fn excerpt(lines: i64, trouble: Nanos, text: &str) -> LogExcerpt {
    let line = |time| LogLine { time, level: None, kind: LineKind::Record, text: format!("{text} {time}.") };
    let mut log = LogExcerpt::new(Some(trouble));
    log.add((String::new(), (0..lines).map(line).collect()));
    log
}

fn press(controls: &mut Controls, fleet: &Fleet, keys: &str) -> Vec<Effect> {
    controls.keep_selection(fleet);
    let code = |key: char| if key == '\n' { KeyCode::Enter } else { KeyCode::Char(key) };
    keys.chars().filter_map(|key| controls.handle(Event::Key(code(key).into()), fleet)).collect()
}

/// Presses the keys, drawing after each, and returns the last frame's lines.
fn frame(engine: &mut TestEngine, log: &LogExcerpt, keys: &str, (width, height): (u16, u16)) -> Vec<String> {
    let (fleet, mut controls) = (engine.fleet(), Controls::default());
    let scene =
        view::Scene { fleet: &fleet, tools: engine.activity.report("a", NOW), log: Some(log), refresh: TICK };
    let mut buffer = Buffer::empty(Rect::new(0, 0, width, height));
    for key in keys.chars() {
        press(&mut controls, &fleet, &key.to_string());
        buffer.reset();
        view::draw(&scene, &mut controls, &mut buffer);
    }
    (0..height).map(|y| (0..width).map(|x| buffer[(x, y)].symbol()).collect()).collect()
}

#[test]
fn a_tool_fails_at_the_thresholds_of_the_alert_rule() {
    for (minutes_ago, counts, expected) in [
        (1, [4, 4, 0], ""),
        (1, [25, 5, 0], ""),
        (1, [9, 0, 9], ""),
        (16, [6, 6, 0], ""),
        (14, [24, 5, 0], "push fails, 5 of 24: 403"),
        (1, [99, 5, 90], "push fails, 5 of 9: 403"),
        (1, [0, 5, 0], "push fails, 5× (calls not logged): 403"),
    ] {
        let mut engine = running("a");
        engine.log("a", vec![record(minutes_ago, counts)]);
        assert_eq!(engine.warning(), expected, "{counts:?}");
    }
}

#[test]
fn an_old_crash_loop_is_found_without_events() {
    for (lasted, expected) in [(1, "crash loop, 90×"), (60 * MINUTE, "is restarting")] {
        let mut engine = TestEngine::default();
        engine.deploy("a", ContainerState::Restarting, 300);
        let run = Details {
            restarts: Some(90),
            started: Some(NOW - lasted),
            finished: Some(NOW),
            ..Details::default()
        };
        Arc::make_mut(&mut engine.state.containers.get_mut("a").unwrap().deployment).details =
            Some(Box::new(run));
        assert_eq!(engine.fleet().entries[0].findings[0].why, expected);
    }
}

#[test]
fn failures_date_from_the_incident_and_not_from_background_errors() {
    let mut engine = running("a");
    engine.log("a", (0..50).rev().map(|age| record(age, [50, if age <= 30 { 40 } else { 1 }, 0])).collect());
    assert_eq!(engine.fleet().entries[0].since, Some(NOW - 30 * MINUTE));
}

#[test]
fn slowness_is_measured_against_the_previous_deployment() {
    let timed =
        |age, millis: i64| CallRecord { duration: Some(millis * 1_000_000), ..record(age, [1, 0, 0]) };
    for (usual, current, calls, expected) in [
        (400, 2_480, 20, "push p95 2.5 s, usually 400 ms"),
        (400, 2_500, 19, ""),
        (100, 900, 20, ""),
        (1_300, 2_500, 20, ""),
    ] {
        let mut engine = running("a");
        engine.deploy("old", ContainerState::Exited, 300);
        engine.log(
            "old",
            (20..200).rev().map(|age| timed(age, if age < 50 { current } else { usual })).collect(),
        );
        engine.log("a", vec![timed(2, current); calls]);
        assert_eq!(engine.warning(), expected);
    }
}

#[test]
fn the_chart_spans_a_redeployment_and_marks_it() {
    let mut engine = running("a");
    engine.deploy("old", ContainerState::Exited, 300);
    engine.log("old", vec![record(11, [4, 0, 0])]);
    engine.log("a", vec![record(10, [8, 8, 0])]);
    let lines = frame(&mut engine, &LogExcerpt::default(), "\n", (80, 24));
    let chart: Vec<_> = lines.iter().skip_while(|line| !line.starts_with(" calls")).take(3).collect();
    let mark = chart[2].chars().position(|c| c == '▲').unwrap();
    let around: Vec<String> =
        chart.iter().map(|line| line.chars().skip(mark - 1).take(3).collect()).collect();
    assert_eq!(around, ["▄▇ ", " ▇ ", "·▲·"]);
}

#[test]
fn a_flood_keeps_the_start_of_the_trouble_and_the_latest_lines() {
    let log = excerpt(20_000, 5_000, "line");
    assert_eq!(log.lines().len(), 3 * PART_LINES + 1);
    for (keys, expected) in [
        ("oj\n", &["line 4999.", "▸line 5000.", "line 19999."][..]),
        ("ojl", &["line 4990.", "▸line 5000."]),
        ("ojlG", &["line 19999."]),
        ("ojlgj", &["line 2 of", "line 3001."]),
        ("ojl/omit", &["11000 lines omitted"]),
    ] {
        let text = frame(&mut running("a"), &log, keys, (80, 24)).join("\n");
        assert!(expected.iter().all(|part| text.contains(part)), "{text}");
    }
}

#[test]
fn a_noisy_server_leaves_room_in_the_feed() {
    let mut engine = running("a");
    for (id, lines) in [("a", 500), ("quiet", 1)] {
        let problems = excerpt(lines, 0, id).lines().into_iter().map(|(_, line)| line.clone()).collect();
        engine.activity.add(ActivityUpdate { id: id.into(), problems, ..ActivityUpdate::default() });
    }
    let text = frame(&mut engine, &LogExcerpt::default(), "g", (80, 24)).join("\n");
    assert!(text.contains("quiet 0.") && text.contains("a 499."), "{text}");
}

#[test]
fn invented_tool_names_are_counted_in_bounded_memory() {
    let mut engine = running("a");
    engine.log("a", (0..2_000).map(|n| CallRecord { tool: n.to_string(), ..record(1, [1, 0, 0]) }).collect());
    let own = &engine.activity.containers["a"];
    assert_eq!((own.tools.len(), own.counts(NOW).calls), (MAX_TOOLS + 1, 2_000));
}

#[test]
fn the_selection_and_a_question_stay_with_their_server() {
    let (mut engine, mut controls) = (running("a"), Controls::default());
    engine.deploy("b", ContainerState::Dead, 1);
    press(&mut controls, &engine.fleet(), "S");
    engine.deploy("a", ContainerState::Dead, 1);
    engine.deploy("b", ContainerState::Running, 1);
    let fleet = engine.fleet();
    controls.keep_selection(&fleet);
    assert_eq!(controls.rows(&fleet)[controls.cursor].unwrap().name, "b");
    engine.state.containers.remove("b");
    let effects = press(&mut controls, &engine.fleet(), "y");
    assert!(matches!(&effects[..], [Effect::Container(request)] if request.id == "b"), "{effects:?}");
}

#[test]
fn each_figure_sorts_all_servers_with_unknown_values_last() {
    let mut engine = TestEngine::default();
    engine.deploy("dead", ContainerState::Dead, 1);
    for (name, cpu, memory, counts) in
        [("x", 9.0, 0, [7, 0, 0]), ("y", 0.0, 2, [3, 1, 0]), ("z", 5.0, 1, [9, 2, 0])]
    {
        engine.deploy(name, ContainerState::Running, 10);
        engine.log(name, vec![record(1, counts)]);
        let usage = Usage { cpu_percent: Some(cpu), memory: Some(memory), ..Usage::default() };
        engine.state.containers.get_mut(name).unwrap().run.usage = Some(usage);
    }
    let (fleet, mut controls) = (engine.fleet(), Controls::default());
    for expected in ["x z y dead", "y z x dead", "z x y dead", "z y x dead", "dead (fold)"] {
        press(&mut controls, &fleet, "Gs");
        let names = controls.rows(&fleet).into_iter().map(|row| row.map_or("(fold)", |entry| &entry.name));
        assert_eq!((&*Vec::from_iter(names).join(" "), controls.cursor), (expected, 0));
    }
}

#[test]
fn an_alert_is_shown_on_the_server_that_it_names_or_in_its_own_row() {
    let mut engine = running("a");
    engine.deploy("b", ContainerState::Running, 10);
    engine.deploy("old", ContainerState::Created, 300);
    engine.fire("one", &[("deployment", "b"), ("template", "git"), ("severity", "critical")], false);
    engine.fire("all", &[("template", "git")], false);
    engine.fire("down", &[("deployment", "removed"), ("template", "git")], true);
    engine.fire("down", &[("deployment", "unselected"), ("template", "git")], false);
    engine.fire("quota", &[("user", "ann")], false);
    engine.fire("quota", &[("user", "bob")], false);
    let fleet = engine.fleet();
    let rows = fleet.entries.iter().map(|entry| {
        format!(
            "{}: {}",
            entry.name,
            Vec::from_iter(entry.alerts.iter().map(|one| one.alert.name())).join(" ")
        )
    });
    assert_eq!(
        Vec::from_iter(rows),
        ["b: one all", "a: all", "quota: quota quota", "removed: down", "old: "]
    );
    assert_eq!(fleet.alerts, 5);
    let effects = press(&mut Controls::default(), &fleet, "z\n");
    assert!(
        matches!(&effects[..], [Effect::Silence(target, _)] if target.to_string() == "b/one"),
        "{effects:?}"
    );
}

#[test]
fn the_alerts_of_a_stuck_monitor_are_not_current() {
    let (dir, mut engine) = (tempfile::tempdir().unwrap(), TestEngine::default());
    engine.fire("quota", &[], true);
    let (files, state) = MonitorFiles::open(&monitor_dir(dir.path(), "p")).unwrap();
    let firing = vec![engine.alerts.remove(0).0];
    files.save(&state, &MonitorStatus { updated_at: NOW, firing, ..MonitorStatus::default() }).unwrap();
    let read = |now| {
        let (alerts, notes) = monitors::read(dir.path(), now);
        (alerts.len(), notes.len())
    };
    assert_eq!([NOW + MINUTE, NOW + 9 * MINUTE].map(read), [(1, 0), (0, 1)]);
}

#[test]
fn nothing_changes_without_a_typed_yes() {
    let fleet = running("a").fleet();
    for (is_read_only, keys, effects) in
        [(false, "ojRySyz\n", 3), (true, "ojRySyz\n", 0), (false, "ojR\nySnyz0s\n", 0)]
    {
        assert_eq!(
            press(&mut Controls::new(is_read_only, SortOrder::Worst), &fleet, keys).len(),
            effects,
            "{keys}"
        );
    }
    let mut controls = Controls::default();
    press(&mut controls, &fleet, "ojS");
    assert_eq!(controls.handle(Event::Paste("y".into()), &fleet), None);
}

#[test]
fn characters_take_the_cells_that_terminals_give_them() {
    // A wide character is followed by its empty second cell.
    for (text, expected) in [
        ("🇩🇪ｶﾞe\u{301}", "🇩🇪ｶ\u{3099}e\u{301} 0."),
        ("⚠\u{fe0f}👩\u{1f3fd}\u{200d}💻", "⚠👩 💻  0."),
        (&*"漢".repeat(50), "漢 …"),
        (&*format!("a{}", "漢".repeat(50)), "漢 …"),
    ] {
        let screen = frame(&mut running("a"), &excerpt(1, 0, text), "oj\n", (80, 24)).join("\n");
        assert!(screen.contains(expected), "{screen}");
    }
}

#[test]
fn a_long_name_leaves_room_for_the_answer() {
    for (keys, expected) in [("ojS", "? [y/N]"), ("ojz30m", "for [1h]: 30m")] {
        let lines = frame(&mut running(&"n".repeat(90)), &LogExcerpt::default(), keys, (80, 24));
        assert!(lines[23].contains(expected), "{}", lines[23]);
    }
}

#[test]
fn an_error_of_the_next_run_does_not_explain_an_exit() {
    let line = |time, text: &str| LogLine { time, level: None, kind: LineKind::Record, text: text.into() };
    for later in ["unrelated", "fatal"] {
        let (mut activity, problems) =
            (EngineActivity::default(), vec![line(NOW, "fatal"), line(NOW + MINUTE, later)]);
        activity.add(ActivityUpdate { id: "a".into(), problems, ..ActivityUpdate::default() });
        assert_eq!(activity.containers["a"].exit_cause(NOW), Some("fatal"));
    }
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config { cases: 400, ..crate::lexer::seeded() })]

    #[test]
    fn any_keys_at_any_size_draw_only_text(keys in "[jkgG olstdzR/?\n]{1,5}", width in 0..170u16, height in 0..40u16) {
        let mut engine = running("a");
        engine.deploy(HOSTILE, ContainerState::Dead, 1);
        engine.fire(HOSTILE, &[], true);
        engine.log("a", vec![CallRecord { tool: HOSTILE.into(), reason: HOSTILE.repeat(9), ..record(1, [6, 6, 0]) }]);
        let text = frame(&mut engine, &excerpt(30, 9, HOSTILE), &keys, (width, height)).concat();
        assert!(!text.contains(|c: char| c.is_control() || c == '\u{202e}'));
    }
}
