use proptest::prelude::*;

use super::*;

pub fn pairs(pairs: &[(&str, &str)]) -> Labels {
    pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

pub fn silence(target: &str, until_second: i64) -> Silence {
    Silence { target: target.parse().unwrap(), ends_at: until_second * SECOND, comment: None }
}

pub fn down(deployment: &str) -> Alert {
    let labels = pairs(&[("alertname", "down"), ("severity", "critical"), ("deployment", deployment)]);
    Alert { labels, annotations: Labels::new(), starts_at: 0, ends_at: None, cause: None }
}

fn dispatcher(settings: &str) -> Dispatcher {
    Dispatcher::new(
        "chat",
        Grouping::new(&serde_json::from_str(settings).unwrap()),
        DispatcherState::default(),
    )
}

fn update(dispatcher: &mut Dispatcher, second: i64, firing: &str) {
    dispatcher.update(second * SECOND, firing.split_whitespace().map(down).collect::<Vec<_>>().iter());
}

/// Evaluates every ten seconds for five hours. Each change is a time and the deployments that are down from then on.
fn timeline(settings: &str, changes: &[(i64, &str)], silences: &[(i64, Silence)]) -> Vec<String> {
    let (mut dispatcher, mut sent) = (dispatcher(settings), Vec::new());
    for second in (0..5 * 3600).step_by(10) {
        update(&mut dispatcher, second, changes.iter().rfind(|(at, _)| *at <= second).unwrap().1);
        let added: Vec<_> =
            silences.iter().filter(|(at, _)| *at <= second).map(|(_, one)| one.clone()).collect();
        dispatcher.silence(second * SECOND, &added);
        while let Some(notification) = dispatcher.poll(second * SECOND) {
            sent.push(format!("{second} {}", notification.title()));
            dispatcher.delivered(second * SECOND);
        }
    }
    sent
}

#[test]
fn an_alert_is_announced_recalled_and_resolved() {
    let changes = [(0, "a"), (15_000, "")];
    assert_eq!(
        timeline("{}", &changes, &[]),
        [
            "30 🔴 a: down",
            "14430 🔴 still firing after 4 h: a: down",
            "15030 ✅ resolved after 4 h 10 min: a: down"
        ]
    );
    assert_eq!(
        timeline(r#"{"repeat_interval": "0s", "send_resolved": false}"#, &changes, &[]),
        ["30 🔴 a: down"]
    );
}

#[test]
fn a_problem_that_joins_a_group_leads_the_next_message() {
    assert_eq!(
        timeline("{}", &[(0, "a"), (20, "a b"), (40, "a b c"), (600, "")], &[]),
        [
            "30 🔴 2 alerts, first: a: down",
            "90 🔴 c: down",
            "630 ✅ resolved after 10 min: 3 alerts, first: a: down"
        ]
    );
}

#[test]
fn a_brief_alert_is_reported_and_a_brief_recovery_is_not() {
    assert_eq!(
        timeline("{}", &[(0, "a"), (10, "")], &[]),
        ["30 🔴 a: down", "90 ✅ resolved after 10 s: a: down"]
    );
    assert_eq!(timeline("{}", &[(0, "a"), (100, ""), (120, "a"), (600, "")], &[]).len(), 2);
}

/// Evaluates once a minute. Each step is the alert's start and `update`; returns the steps that cause a message.
fn announcements(mut dispatcher: Dispatcher, steps: &[(i64, &str)]) -> Vec<usize> {
    let is_sent = |index: &usize| {
        let (now, (start, update)) = (*index as i64 * MINUTE, steps[*index]);
        let alert = Alert { starts_at: start, annotations: pairs(&[("update", update)]), ..down("a") };
        dispatcher.update(now, [&alert].into_iter());
        let kind = dispatcher.poll(now).map(|notification| notification.kind);
        dispatcher.delivered(now);
        kind == Some(NotificationKind::Firing)
    };
    (0..steps.len()).filter(is_sent).collect()
}

#[test]
fn a_new_update_or_a_later_start_is_announced_again() {
    let sent = |steps| announcements(dispatcher(r#"{"group_wait": "0s", "group_interval": "2m"}"#), steps);
    assert_eq!(sent(&[(0, ""), (0, "x"), (0, "x"), (0, ""), (0, "x"), (0, "y")]), [0, 2, 5]);
    // The clock is set back before the third step.
    assert_eq!(sent(&[(0, ""), (0, ""), (-9, ""), (-9, ""), (-5, "")]), [0, 4]);
}

/// Version 1 of the state, in which two servers share an incident.
fn released_state() -> DispatcherState {
    let tracked = |name| serde_json::json!({ "alert": down(name), "incident": "0123456789abcdef", "changed_at": 0, "sent_at": 0 });
    serde_json::from_value(serde_json::json!({ "alerts": [tracked("a"), tracked("b")], "intent": null }))
        .unwrap()
}

#[test]
fn released_state_repeats_no_announcement() {
    let grouping = dispatcher(r#"{"group_wait": "0s"}"#).grouping;
    let resumed = Dispatcher::new("chat", grouping, released_state());
    assert_eq!(announcements(resumed, &[(5, "x"), (5, "x"), (5, "x"), (5, "y")]), [3]);
}

#[test]
fn a_silence_defers_announcements_and_reminders_but_not_resolutions() {
    let changes = [(0, "a"), (15_000, "")];
    let resolved = "15030 ✅ resolved after 4 h 10 min: a: down";
    assert_eq!(timeline("{}", &changes, &[(10, silence("a", 3600))]), ["3600 🔴 a: down", resolved]);
    assert_eq!(timeline("{}", &changes, &[(60, silence("a", 16_000))]), ["30 🔴 a: down", resolved]);
    assert_eq!(timeline("{}", &changes, &[(0, silence("a", 16_000))]), [""; 0]);
}

#[test]
fn ten_thousand_alerts_are_one_short_message_however_they_are_grouped() {
    let names: String = (0..10_000).map(|number| format!("web-{number} ")).collect();
    for settings in ["{}", r#"{"group_by": ["deployment"]}"#] {
        let mut dispatcher = dispatcher(settings);
        update(&mut dispatcher, 0, &names);
        let text = dispatcher.poll(MINUTE).unwrap().text();
        assert!(
            text.starts_with("🔴 10000 alerts") && text.contains("and 9990 more") && text.len() < 500,
            "{text}"
        );
        dispatcher.delivered(MINUTE);
        assert_eq!(dispatcher.poll(60 * MINUTE), None);
    }
}

#[test]
fn a_clock_that_is_set_back_delays_nothing() {
    let mut dispatcher = dispatcher("{}");
    update(&mut dispatcher, 86_400, "a");
    dispatcher.poll(86_430 * SECOND).unwrap();
    dispatcher.delivered(86_430 * SECOND);
    update(&mut dispatcher, 86_440, "a b");
    update(&mut dispatcher, 0, "a b");
    assert_eq!(dispatcher.poll(MINUTE).unwrap().title(), "🔴 b: down");
}

#[test]
fn a_rejected_message_blocks_no_other_group_and_is_tried_again() {
    let mut dispatcher = dispatcher(r#"{"group_by": ["deployment"], "group_wait": "0s"}"#);
    update(&mut dispatcher, 0, "a b");
    assert_eq!(dispatcher.poll(0).unwrap().title(), "🔴 a: down");
    dispatcher.rejected(0);
    assert_eq!(dispatcher.poll(0).unwrap().title(), "🔴 b: down");
    dispatcher.delivered(0);
    assert_eq!(dispatcher.due_at(), Some(REJECTION_PAUSE));
    update(&mut dispatcher, 1, "b");
    assert_eq!(dispatcher.poll(20 * MINUTE).unwrap().title(), "🔴 a: down");
    dispatcher.rejected(20 * MINUTE);
    assert_eq!(dispatcher.poll(30 * MINUTE), None);
}

fn pager(state: DispatcherState) -> Dispatcher {
    Dispatcher::new(
        "pager",
        Grouping { pages: true, wait: 0, interval: 0, ..dispatcher("{}").grouping },
        state,
    )
}

#[test]
fn each_server_has_one_incident_that_is_named_after_a_firing_alert() {
    let mut dispatcher = pager(released_state());
    let mut open = BTreeMap::from([("0123456789abcdef".to_owned(), "released".to_owned())]);
    for (firing, expected) in [
        ("a/down b/down", "released"),
        ("b/down c/slow d/down", "b: down, c: slow, d: down"),
        ("c/slow c/down", "c: down"),
        ("c/slow c/down c/crash", "c: down"),
        ("c/slow c/crash", "c: crash"),
        // `t` is the template of `x` and `y`.
        ("t/fails", "t: fails"),
        ("t/fails x/down", "t: fails"),
        ("t/fails x/down y/down", "t: fails, y: down"),
        ("x/down y/down", "x: down, y: down"),
        ("", ""),
    ] {
        let alerts = Vec::from_iter(firing.split_whitespace().map(|text| {
            let (name, severity) = (&text[2..], if text.ends_with("slow") { "warning" } else { "critical" });
            let mut labels =
                pairs(&[("deployment", &text[..1]), ("alertname", name), ("severity", severity)]);
            labels.extend((text > "t").then(|| ("template".to_owned(), "t".to_owned())));
            labels.retain(|name, value| name != "deployment" || value != "t");
            Alert { labels, ..down("") }
        }));
        dispatcher.update(0, alerts.iter());
        while let Some(sent) = dispatcher.poll(0) {
            for entry in sent.alerts.iter().filter(|entry| entry.is_firing() && entry.names_incident()) {
                open.entry(entry.incident.clone()).or_insert(entry.alert.summary());
            }
            open.retain(|key, _| !sent.closed_incidents.contains(key));
            dispatcher.delivered(0);
        }
        assert_eq!(Vec::from_iter(BTreeSet::from_iter(open.values().cloned())).join(", "), expected);
    }
}

#[test]
fn a_rejected_page_waits_for_the_reminder() {
    let mut dispatcher = pager(DispatcherState::default());
    update(&mut dispatcher, 0, "a");
    dispatcher.poll(0).unwrap();
    dispatcher.rejected(0);
    assert_eq!(dispatcher.due_at(), Some(240 * MINUTE));
    update(&mut dispatcher, 1, "");
    assert_eq!(dispatcher.due_at(), None);
}

/// A receiver's view: the incident of each firing alert, and the open incidents.
#[derive(Default)]
struct ReceiverModel {
    firing: BTreeMap<Labels, String>,
    open: BTreeSet<String>,
    last_id: String,
}

impl ReceiverModel {
    fn receive(&mut self, notification: &Notification) {
        if std::mem::replace(&mut self.last_id, notification.id()) == self.last_id {
            return;
        }
        for NotifiedAlert { alert, kind, incident } in notification.alerts.clone() {
            assert_eq!(self.firing.remove(&alert.labels).is_none(), kind == NotificationKind::Firing);
            if kind != NotificationKind::Resolved {
                self.open.insert(incident.clone());
                self.firing.insert(alert.labels, incident);
            }
        }
        self.open.retain(|key| !notification.closed_incidents.contains(key));
        assert_eq!(self.open, self.firing.values().cloned().collect());
    }
}

proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(2_000))]

    #[test]
    fn kills_and_lost_responses_cause_only_exact_repeats(steps in prop::collection::vec(("(a )?(b )?(c )?", 0..4), 1..30)) {
        let (mut live, mut model) = (dispatcher("{}"), ReceiverModel::default());
        let mut disk = serde_json::to_string(&DispatcherState::default()).unwrap();
        let calm = std::iter::repeat_n((String::new(), 3), 8);
        let (mut fired, mut announced) = (BTreeSet::new(), BTreeSet::new());
        for ((firing, fate), second) in steps.into_iter().chain(calm).zip((0..).step_by(40)) {
            update(&mut live, second, &firing);
            fired.extend(firing.split_whitespace().map(|name| down(name).labels));
            let notification = live.poll(second * SECOND);
            disk = live.unsaved_state().map_or(disk, |state| serde_json::to_string(&state).unwrap());
            notification.iter().filter(|_| fate > 0).for_each(|notification| model.receive(notification));
            announced.extend(model.firing.keys().cloned());
            match fate {
                // Killed before or after the request.
                0 | 1 => live = Dispatcher::new("chat", live.grouping, serde_json::from_str(&disk).unwrap()),
                // The response is lost.
                2 => {}
                _ => live.delivered(second * SECOND),
            }
        }
        assert_eq!(announced, fired);
        assert!(model.firing.is_empty() && live.alerts.is_empty());
    }
}
