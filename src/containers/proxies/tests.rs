use super::*;
use crate::containers::deployment::Details;
use crate::containers::select::Selection;

const OPEN: Nanos = Nanos::MAX;

fn server(id: &str, name: &str) -> Deployment {
    Deployment { id: id.into(), name: name.into(), state: ContainerState::Running, ..Deployment::default() }
}

fn proxy(id: &str, target: &str) -> Deployment {
    Deployment { proxy_for: Some(target.into()), created: Some(10), ..server(id, "side") }
}

fn in_service(project: &str, service: &str, one: Deployment) -> Deployment {
    Deployment { project: Some(project.into()), service: Some(service.into()), ..one }
}

fn select(target: &str) -> Selection {
    Selection { targets: vec![target.into()], ..Selection::default() }
}

fn linked(selection: &Selection, all: &[Deployment]) -> ProxyLinks {
    let mut links = ProxyLinks::new(selection.to_matcher());
    links.on_listed(all, 0);
    links.relink();
    links
}

/// Applies an event, and returns the ids that it affects.
fn apply(links: &mut ProxyLinks, action: &str, id: &str, name: &str, time: Nanos) -> String {
    let (id, name, action) = (id.into(), Some(name.into()), ContainerAction::parse(action));
    links.on_event(&ContainerEvent { id, name, action, time: Some(time), attributes: Vec::new() }, time);
    Vec::from_iter(links.relink()).join(" ")
}

/// The deployment and container id under which the log of `p` counts.
fn counts_as(links: &ProxyLinks) -> Option<(&str, &str)> {
    let origin = links.origin_of("p")?;
    origin.deployment.as_deref().zip(origin.container.as_deref())
}

fn periods(links: &ProxyLinks, id: &str) -> Vec<(Nanos, Nanos)> {
    links.observed(id).periods.iter().map(|period| (period.start, period.end)).collect()
}

#[test]
fn proxy_is_selected_with_its_target_or_on_its_own() {
    let all = [server("s", "shop"), proxy("p", "shop"), server("o", "other")];
    for (selection, is_selected) in [
        (select("shop"), true),
        (select("id:s"), true),
        (select("side"), true),
        (select("other"), false),
        (Selection { exclude: vec!["side".into()], ..select("shop") }, false),
    ] {
        let links = linked(&selection, &all);
        assert_eq!(counts_as(&links), is_selected.then_some(("shop", "s")), "{selection:?}");
        assert_eq!(links.observed("s").contains(10), is_selected, "{selection:?}");
        assert!(!links.observed("s").contains(9) && !links.observed("o").contains(10));
    }
}

#[test]
fn service_of_the_same_project_precedes_a_container_name() {
    let all = [
        server("s", "shop"),
        in_service("a", "shop", server("a", "a-shop-1")),
        in_service("b", "shop", server("b2", "b-shop-2")),
        in_service("b", "shop", server("b1", "b-shop-1")),
        in_service("b", "side", proxy("p", "shop")),
    ];
    let links = linked(&select("b-shop-2"), &all);
    assert_eq!(counts_as(&links), Some(("b-shop-1", "b1")));
    assert_eq!(["s", "a", "b1", "b2"].map(|id| links.observed(id).has_proxy), [false, false, true, true]);
}

#[test]
fn container_that_names_its_own_service_or_has_no_log_is_no_proxy() {
    let details = Details { log_driver: Some("none".into()), ..Details::default() };
    for one in [
        in_service("a", "shop", proxy("p", "shop")),
        Deployment { details: Some(Box::new(details)), ..proxy("p", "shop") },
    ] {
        let links = linked(&select("*"), &[in_service("a", "shop", server("s", "shop")), one]);
        assert_eq!((counts_as(&links), links.observed("s")), (None, ObservedElsewhere::default()));
    }
}

#[test]
fn log_follows_the_target_through_its_recreation() {
    let mut links = linked(&select("shop"), &[proxy("p", "shop")]);
    assert_eq!(counts_as(&links), Some(("shop", "p")));
    assert_eq!(apply(&mut links, "create", "s", "shop", 20), "p s");
    assert_eq!(apply(&mut links, "destroy", "s", "shop", 30), "p");
    assert_eq!(counts_as(&links), Some(("shop", "s")));
    assert_eq!(apply(&mut links, "create", "t", "temporary", 40), "");
    assert_eq!(apply(&mut links, "rename", "t", "shop", 50), "p t");
    assert_eq!((counts_as(&links), periods(&links, "t")), (Some(("shop", "t")), vec![(10, OPEN)]));
}

#[test]
fn proxy_observes_from_its_creation_to_its_latest_exit() {
    let mut links = linked(&select("shop"), &[server("s", "shop")]);
    let created = Deployment { state: ContainerState::Created, ..proxy("p", "shop") };
    apply(&mut links, "create", "p", "side", 11);
    links.on_inspected(&created);
    links.relink();
    assert_eq!(links.observed("s"), ObservedElsewhere::default());
    for (action, time, until) in
        [("start", 20, OPEN), ("die", 30, 30), ("start", 40, OPEN), ("destroy", 50, 50)]
    {
        assert_eq!(
            apply(&mut links, action, "p", "side", time),
            if action == "destroy" { "s" } else { "p s" }
        );
        // A late response must not undo the event.
        links.on_inspected(&created);
        links.relink();
        assert_eq!(periods(&links, "s"), [(10, until)], "{action}");
        assert_eq!(links.observed("s").has_proxy, action != "destroy");
    }
}

#[test]
fn periods_of_removed_proxies_are_bounded() {
    let mut links = linked(&select("shop"), &[]);
    for round in 0..100 {
        links.on_listed(&[server("s", "shop"), proxy(&format!("p{round}"), "shop")], 100 + round);
        links.relink();
    }
    let periods = periods(&links, "s");
    assert_eq!((periods.len(), periods[0], periods[MAX_PAST_PERIODS]), (9, (10, OPEN), (10, 199)));
}
