use ratatui::buffer::Buffer;
use ratatui::crossterm::event::{Event, KeyCode};
use ratatui::layout::Rect;

use super::*;
use crate::watch::alerts::alert::Alert;
use crate::watch::alerts::status::{MonitorFiles, MonitorStatus, monitor_dir};
use crate::watch::fleet::monitors;
use crate::watch::fleet::snapshot::Fleet;
use crate::watch::fleet::snapshot::calls::{MAX_TOOL_ROWS, ToolReport};
use crate::watch::fleet::snapshot::feed::{EngineFeed, FeedUpdate, MAX_REMOVED_CONTAINERS};
use crate::watch::fleet::snapshot::log_excerpt::{LogExcerpt, PART_LINES};
use crate::watch::fleet::snapshot::log_line::{LineKind, LogLine, LogStore as _};
use crate::watch::health::testing::{self as testing, NOW};
use crate::watch::health::{EnginePoll, HealthSettings, HealthState};
use crate::watch::polls::EngineState;
use mcpp::base::event::pod::NAMESPACE_LABEL;
use mcpp::base::event::{DAY, MINUTE, Nanos, SECOND};
use mcpp::containers::deployment::ContainerState;
use mcpp::containers::resource_usage::Usage;
use mcpp::containers::status_collector::DeploymentStatus;
use mcpp::mcp::calls::counts::{Emitter, MAX_TOOLS, Occurrences, OpenCalls, Service, ToolCounts, add_cause};
use mcpp::mcp::calls::log_counts::LogCounts;

const HOSTILE: &str = "漢字\x1b]0;title\x07\u{202e}\n e\u{301}";

/// An engine whose containers all have the template `github`.
#[derive(Default)]
struct TestEngine {
    poll: EnginePoll,
    health: HealthState,
    feed: EngineFeed,
    /// Each with whether the user has selected its server.
    alerts: Vec<(Alert, bool)>,
}

impl TestEngine {
    fn deploy(&mut self, name: &str, state: ContainerState, minutes_ago: i64) -> &mut DeploymentStatus {
        let mut status = testing::running(name, "image", NOW - minutes_ago * MINUTE);
        (status.deployment.state, status.at) = (state, NOW);
        self.poll.statuses.retain(|one| one.deployment.name != name);
        self.poll.statuses.insert(0, status);
        &mut self.poll.statuses[0]
    }

    /// Logs the calls of a tool, whose failures have the text `reason`.
    fn log_tool(
        &mut self,
        name: &str,
        (tool, reason): (&str, &str),
        minutes_ago: i64,
        [calls, failures]: [u64; 2],
    ) {
        let (time, mut all) = (NOW - minutes_ago * MINUTE + SECOND, LogCounts::default());
        let mut counts = ToolCounts { calls, failures, ..ToolCounts::default() };
        if failures > 0 {
            add_cause(
                &mut counts.causes,
                String::new(),
                Occurrences { count: failures, latest: (time, reason.into()) },
            );
        }
        let emitter = Emitter { deployment: name.into(), service: Service::new(name, "github", "") };
        all.tools.add(time, (emitter, tool.into()), counts);
        self.health.add_counts(all, NOW);
    }

    fn log(&mut self, name: &str, minutes_ago: i64, counts: [u64; 2]) {
        self.log_tool(name, ("push", "403"), minutes_ago, counts);
    }

    fn fleet_at(&mut self, now: Nanos) -> Fleet {
        let mut fleet = Fleet { now, ..Fleet::new(HealthSettings::default()) };
        let state = EngineState { listed_at: Some(now), ..EngineState::default() };
        let poll = EnginePoll { began: Some(now), ..self.poll.clone() };
        fleet.add_engine(None, &state, poll, &mut self.health, &mut self.feed);
        self.alerts
            .iter()
            .for_each(|(alert, is_selected)| fleet.add_alert(alert.clone().into(), *is_selected));
        fleet.finish(&Fleet::default(), &[]);
        fleet
    }

    fn fleet(&mut self) -> Fleet {
        self.fleet_at(NOW)
    }

    fn report(&self) -> ToolReport {
        ToolReport::new(&self.feed.lineage("a"), &self.health.activity, NOW)
    }

    fn fire(&mut self, rule: &str, labels: &[(&str, &str)], is_selected: bool) {
        let labels =
            labels.iter().copied().chain([("alertname", rule)]).map(|(k, v)| (k.into(), v.into())).collect();
        self.alerts.push((
            Alert { labels, annotations: [].into(), starts_at: NOW, ends_at: None, cause: None },
            is_selected,
        ));
    }

    /// Asserts that the screen after `keys` matches `pattern`, and returns it.
    #[track_caller]
    fn expect(&mut self, keys: &str, width: u16, pattern: &str) -> String {
        let screen = frame(self, &LogExcerpt::default(), keys, (width, 30)).join("\n");
        assert!(regex::Regex::new(pattern).unwrap().is_match(&screen), "{pattern}\n{screen}");
        screen
    }
}

fn running(name: &str) -> TestEngine {
    let mut engine = TestEngine::default();
    engine.deploy(name, ContainerState::Running, 10);
    engine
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
    let scene = view::Scene { fleet: &fleet, tools: engine.report(), log: Some(log), refresh: TICK };
    let mut buffer = Buffer::empty(Rect::new(0, 0, width, height));
    for key in keys.chars() {
        press(&mut controls, &fleet, &key.to_string());
        buffer.reset();
        view::draw(&scene, &mut controls, &mut buffer);
    }
    (0..height).map(|y| (0..width).map(|x| buffer[(x, y)].symbol()).collect()).collect()
}

#[test]
fn calls_and_failures_are_each_unknown_unless_the_log_shows_them() {
    let mut engine = TestEngine::default();
    for (name, counts, shows) in [
        ("a", [3, 0], [true, false, false]),
        ("both", [2, 0], [true, true, false]),
        ("failures", [0, 1], [false, true, false]),
    ] {
        engine.deploy(name, ContainerState::Running, 10);
        engine.log(name, 1, counts);
        engine.health.activity.touch(&name.into(), NOW).unwrap().log.coverage = Some(shows.into());
    }
    engine.expect("sss", 80, r"ok +a .* 3 +– *\n.* both .* 2 +0 *\n.* failures .* – +1 ");
    engine.expect("ssss", 80, r"up +failures .*\n.* both .*\n ok +a ");
    engine.expect("go", 160, r"(?s)Busiest servers.* a +3 +– .* both +2 +0 .* failures +– +1 ");
    engine.expect("ggt", 80, "push +3 +– ");
}

#[test]
fn open_calls_and_old_errors_are_on_the_page_of_their_server() {
    let mut engine = running("a");
    engine.log("a", 40, [1, 1]);
    let open = [("push".to_owned(), OpenCalls::new(vec![NOW - 3 * MINUTE; 2]))];
    engine.health.activity.touch(&"a".into(), NOW).unwrap().log.in_flight = Some(open.into());
    engine.expect("gg\n", 100, r"2 calls running, the oldest for 3 ?m.*\n.*\n push .* 403");
}

#[test]
fn a_pod_has_its_tool_table_and_chart() {
    let mut engine = running("a");
    engine.poll.statuses[0].deployment.labels.push((NAMESPACE_LABEL.into(), "prod".into()));
    let id = engine.poll.id_of(&engine.poll.statuses[0].deployment);
    engine.log(&id.to_key(), 1, [3, 1]);
    engine.fleet();
    let report = engine.report();
    let rows = Vec::from_iter(report.rows.iter().map(|row| (row.name.as_str(), row.calls.counts.calls)));
    assert_eq!((rows, report.chart.oldest()), (vec![("push", 3)], Some(1)));
}

#[test]
fn a_crashed_server_keeps_a_row_after_its_removal() {
    let mut engine = running("a");
    engine.poll.statuses[0].deployment.details.as_mut().unwrap().auto_remove = true;
    engine.fleet();
    let mut status = engine.poll.statuses.remove(0);
    testing::event(&mut status, NOW, "die:3");
    engine.poll.removed.insert("a".into(), status.events);
    engine.fire("down", &[("deployment", "a")], true);
    let row = r"(?s)1 server: 1 down.*>DOWN +a .*\[firing\] ended with exit code 3 and was removed";
    assert!(!engine.expect("g", 100, row).contains("ALERT"));
}

#[test]
fn disks_and_large_logs_belong_to_the_row_of_the_host() {
    let mut engine = running("a");
    engine.poll.disks = [("/almost".into(), 84.5), ("/full".into(), 96.0)].into();
    engine.poll.log_bytes.insert("a".into(), 2 << 30);
    engine.fire("log_disk", &[("mountpoint", "/full")], true);
    engine.fire("log_disk", &[("deployment", "a")], true);
    engine.expect(
        "g",
        120,
        r">WARN +engine .*\[firing\] log disk /full is 96 % full: Largest log: a.*\(\+1\)",
    );
    let page = engine.expect("\n", 120, r"(?s)1 server: 1 up.*\[firing\] a: its log has grown to");
    assert!(!page.contains("almost") && !page.contains("ALERT"), "{page}");
}

#[test]
fn an_alert_that_repeats_a_finding_only_marks_it() {
    let mut engine = running("a");
    engine.log("a", 1, [6, 6]);
    engine.fire("tool_failing", &[("template", "github"), ("tool", "push")], true);
    engine.fire("tool_failing", &[("template", "github"), ("tool", "pull")], true);
    for keys in ["g", "\n"] {
        let screen =
            engine.expect(keys, 120, r"(?s)\[firing\] push fails, 6 of 6 since \S+ 403.*pull: tool_failing");
        assert!(!screen.contains("push: tool_failing"), "{screen}");
    }
}

#[test]
fn the_chart_spans_a_redeployment_and_marks_it() {
    let mut engine = running("a");
    engine.deploy("old", ContainerState::Exited, 300);
    engine.log("old", 11, [4, 0]);
    engine.log("a", 10, [8, 8]);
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
        ("gg\n", &["line 4999.", "▸line 5000.", "line 19999."][..]),
        ("ggl", &["line 4990.", "▸line 5000."]),
        ("gglG", &["line 19999."]),
        ("gglgj", &["line 2 of", "line 3001."]),
        ("ggl/omit", &["11000 lines omitted"]),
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
        engine.feed.add(FeedUpdate { id: id.into(), problems, ..FeedUpdate::default() });
    }
    let text = frame(&mut engine, &LogExcerpt::default(), "g", (80, 24)).join("\n");
    assert!(text.contains("quiet 0.") && text.contains("a 499."), "{text}");
}

#[test]
fn invented_tool_names_are_counted_in_bounded_memory() {
    let (mut engine, names) = (running("a"), MAX_TOOLS + 1_000);
    (0..names).for_each(|n| engine.log_tool("a", (&n.to_string(), ""), 1, [1, 0]));
    let calls = engine.fleet().entries[0].server.as_ref().unwrap().status.calls.calls();
    assert_eq!((calls, engine.report().rows.len()), (Some(names as u64), MAX_TOOL_ROWS + 1));
    assert_eq!(engine.health.activity.deployments[&"a".into()].totals.len(), MAX_TOOLS + 1);
}

#[test]
fn containers_that_come_and_go_are_forgotten() {
    let mut engine = TestEngine::default();
    for day in 0..2 * MAX_REMOVED_CONTAINERS as Nanos {
        engine.poll.statuses.clear();
        engine.deploy(&day.to_string(), ContainerState::Running, 1);
        engine.fleet_at(NOW + day * DAY);
    }
    assert_eq!((engine.health.containers.len(), engine.health.activity.deployments.len()), (1, 1));
    assert_eq!(engine.feed.containers.len(), MAX_REMOVED_CONTAINERS + 1);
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
    engine.poll.statuses.retain(|one| one.deployment.name != "b");
    let effects = press(&mut controls, &engine.fleet(), "y");
    assert!(matches!(&effects[..], [Effect::Container(request)] if request.id == "b"), "{effects:?}");
}

#[test]
fn each_figure_sorts_all_servers_with_unknown_values_last() {
    let mut engine = TestEngine::default();
    engine.deploy("dead", ContainerState::Dead, 1);
    for (name, cpu, memory, counts) in [("x", 9.0, 0, [7, 0]), ("y", 0.0, 2, [3, 1]), ("z", 5.0, 1, [9, 2])] {
        engine.log(name, 9, counts);
        let usage = Usage { cpu_percent: Some(cpu), memory: Some(memory), ..Usage::default() };
        engine.deploy(name, ContainerState::Running, 10).usage = Some(usage);
    }
    let (fleet, mut controls) = (engine.fleet(), Controls::default());
    for expected in ["x z y dead", "y z x dead", "z x y dead", "z y dead x", "dead (fold)"] {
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
    engine.fire("one", &[("deployment", "b"), ("template", "github"), ("severity", "critical")], false);
    engine.fire("all", &[("template", "github")], false);
    engine.fire("down", &[("deployment", "removed"), ("template", "github")], true);
    engine.fire("down", &[("deployment", "unselected"), ("template", "github")], false);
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
    files.save(&state, &MonitorStatus { updated_at: NOW, firing, ..MonitorStatus::default() }, &[]).unwrap();
    let read = |now| {
        let monitors::Monitors { alerts, notes, .. } = monitors::read(dir.path(), now);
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
        let screen = frame(&mut running("a"), &excerpt(1, 0, text), "gg\n", (80, 24)).join("\n");
        assert!(screen.contains(expected), "{screen}");
    }
}

#[test]
fn a_long_name_leaves_room_for_the_answer() {
    for (keys, expected) in [("ggS", "? [y/N]"), ("ggz30m", "for [1h]: 30m")] {
        let lines = frame(&mut running(&"n".repeat(90)), &LogExcerpt::default(), keys, (80, 24));
        assert!(lines[23].contains(expected), "{}", lines[23]);
    }
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config { cases: 400, failure_persistence: None, ..Default::default() })]

    #[test]
    fn any_keys_at_any_size_draw_only_text(keys in "[jkgG olstdzR/?\n]{1,5}", width in 0..170u16, height in 0..40u16) {
        let mut engine = running("a");
        engine.deploy(HOSTILE, ContainerState::Dead, 1);
        engine.fire(HOSTILE, &[], true);
        engine.log_tool("a", (HOSTILE, &HOSTILE.repeat(9)), 1, [6, 6]);
        let text = frame(&mut engine, &excerpt(30, 9, HOSTILE), &keys, (width, height)).concat();
        assert!(!text.contains(|c: char| c.is_control() || c == '\u{202e}'));
    }
}

#[test]
fn healthy_servers_are_folded_only_if_they_do_not_fit() {
    let mut engine = running("a");
    engine.expect("g", 80, r"WHY *\n>up +a .*CPU");
    engine.expect("gd", 80, "Container");
    engine.expect("go", 80, r">up +1 server.*open");
    for number in 0..30 {
        engine.deploy(&format!("b{number}"), ContainerState::Running, 10);
    }
    engine.expect("g", 80, r">up +31 servers.*open");
}
