use super::*;

fn deployment(id: &str, name: &str, template: Option<&str>, labels: &[(&str, &str)]) -> Deployment {
    let labels = labels.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
    Deployment {
        id: id.to_owned(),
        name: name.to_owned(),
        template: template.map(str::to_owned),
        labels,
        state: ContainerState::Running,
        project: (name == "web").then(|| "shop".to_owned()),
        ..Deployment::default()
    }
}

fn deployments() -> Vec<Deployment> {
    let managed = ("managed-by", "mcp-template");
    vec![
        deployment(
            "aa11bb22cc33dd",
            "mcp-filesystem-1",
            Some("filesystem"),
            &[("template", "filesystem"), managed],
        ),
        deployment("aa11ff22cc33dd", "mcp-filesystem-10", Some("filesystem"), &[("template", "filesystem")]),
        deployment("bb", "github", Some("tools"), &[managed]),
        deployment("cc", "x", Some("github"), &[("mcpp.collect", "true")]),
        deployment("dd", "web", None, &[("note", "a,b\nc=d")]),
    ]
}

fn chosen(selection: &Selection) -> Vec<String> {
    let all = deployments();
    let choice = selection.resolve(&all).unwrap();
    all.iter().filter(|one| choice.matches(one)).map(|one| one.name.clone()).collect()
}

fn targets(words: &[&str]) -> Selection {
    Selection { targets: words.iter().map(|word| (*word).to_owned()).collect(), ..Selection::default() }
}

#[test]
fn a_target_is_a_name_an_id_or_a_template() {
    for (target, expected) in [
        ("mcp-filesystem-1", &["mcp-filesystem-1"] as &[&str]),
        ("filesystem", &["mcp-filesystem-1", "mcp-filesystem-10"]),
        // A name takes precedence over an identical template.
        ("github", &["github"]),
        ("aa11bb", &["mcp-filesystem-1"]),
        ("AA11BB22CC33DD", &["mcp-filesystem-1"]),
        ("web", &["web"]),
        ("mcp-*-1", &["mcp-filesystem-1"]),
        ("template:github", &["x"]),
        ("name:github", &["github"]),
        ("id:AA11BB", &["mcp-filesystem-1"]),
        // The abbreviated names that `logs` prints.
        ("filesystem-10", &["mcp-filesystem-10"]),
        ("filesy…-10", &["mcp-filesystem-10"]),
    ] {
        assert_eq!(chosen(&targets(&[target])), expected, "{target}");
    }
}

#[test]
fn a_service_is_all_its_replicas_beside_a_proxy_and_an_id_that_starts_alike() {
    let replica = |id, name| Deployment { service: Some("db".into()), ..deployment(id, name, None, &[]) };
    let proxy = Deployment { proxy_for: Some("db".into()), ..deployment("db01", "proxy", None, &[]) };
    let all = [replica("01", "shop-db-1"), replica("02", "shop-db-2"), proxy];

    for candidates in [&all[..], &[all[0].clone(), all[1].clone(), deployment("db02", "other", None, &[])]] {
        let choice = targets(&["db"]).resolve(candidates).unwrap();
        assert_eq!(Vec::from_iter(candidates.iter().map(|one| choice.matches(one))), [true, true, false]);
    }

    let elsewhere = Deployment { project: Some("other".into()), ..all[2].clone() };
    let all = [all[0].clone(), elsewhere];
    let choice = targets(&["db"]).resolve(&all).unwrap();
    assert_eq!(all.map(|one| choice.matches(&one)), [false, true]);
}

#[test]
fn an_exact_selection_takes_no_abbreviation() {
    let is_found =
        |target| Selection { is_exact: true, ..targets(&[target]) }.resolve(&deployments()).is_ok();
    for target in ["mcp-filesystem-1", "filesystem", "aa11bb22cc33", "id:aa11bb22cc33", "mcp-*-1"] {
        assert!(is_found(target), "{target}");
    }
    for target in ["aa11bb", "id:a", "filesystem-10", "filesy…-10"] {
        assert!(!is_found(target), "{target}");
    }
}

#[test]
fn unknown_target_suggests_a_similar_name() {
    for (target, expected) in [
        ("filesytem", "no deployment 'filesytem'; did you mean 'filesystem' (2 running)?"),
        ("gihtub", "no deployment 'gihtub'; did you mean 'github' (running)?"),
        ("mcp-filesystem-", "no deployment 'mcp-filesystem-'; did you mean 'filesystem' (2 running)?"),
        ("quite-another", "no deployment 'quite-another'; `mcpp list` shows the available deployments"),
        ("aa11", "'aa11' is a prefix of 2 ids: mcp-filesystem-1, mcp-filesystem-10"),
    ] {
        let misses = targets(&[target]).resolve(&deployments()).unwrap_err();
        let output = misses[0].to_string();
        if target == "mcp-filesystem-" {
            assert!(output.contains("did you mean 'mcp-filesystem-1' (running)?"), "{output}");
        } else {
            assert_eq!(output, expected);
        }
    }
    // A glob may match containers that appear later.
    let later = |word| Selection { allow_unmatched_globs: true, ..targets(&[word]) }.resolve(&deployments());
    assert!(later("next-*").unwrap().matches(&deployment("ee", "next-1", None, &[])));
    assert!(later("next-1").is_err() && targets(&["next-*"]).resolve(&deployments()).is_err());
    assert_eq!(targets(&["nope-1", "web", "nope-2"]).resolve(&deployments()).unwrap_err().len(), 2);
}

#[test]
fn all_selects_platform_and_opted_in_containers() {
    let all = Selection { all: true, ..Selection::default() };
    assert_eq!(chosen(&all), ["mcp-filesystem-1", "mcp-filesystem-10", "github", "x"]);
    let more = Selection { all: true, ..targets(&["web"]) };
    assert_eq!(chosen(&more).len(), 5);
    let less = Selection { exclude: vec!["filesystem".into(), "x".into()], ..all };
    assert_eq!(chosen(&less), ["github"]);
}

#[test]
fn resolved_targets_round_trip() {
    let all = deployments();
    for target in ["github", "filesystem", "aa11bb", "mcp-*-1", "template:github"] {
        let looked_up = targets(&[target]).resolve(&all).unwrap();
        let passed_on = Selection { targets: looked_up.to_targets(), ..Selection::default() }.to_matcher();
        let names = |choice: &ResolvedSelection| -> Vec<String> {
            all.iter().filter(|one| choice.matches(one)).map(|one| one.name.clone()).collect()
        };
        assert_eq!(names(&passed_on), names(&looked_up), "{target}");
    }
}

#[test]
fn labels_and_projects_filter_or_select() {
    let label = |text: &str| Selection { labels: vec![LabelFilter::parse(text)], ..Selection::default() };
    assert_eq!(chosen(&label("note=a,b\nc=d")), ["web"]);
    assert_eq!(chosen(&label("template")), ["mcp-filesystem-1", "mcp-filesystem-10"]);
    assert_eq!(chosen(&label("template=x")), [""; 0]);
    let both = Selection { labels: vec![LabelFilter::parse("managed-by")], ..targets(&["filesystem"]) };
    assert_eq!(chosen(&both), ["mcp-filesystem-1"]);
    let project = Selection { projects: vec!["shop".into(), "other".into()], ..Selection::default() };
    assert_eq!(chosen(&project), ["web"]);
    assert_eq!(chosen(&Selection::default()), [""; 0]);
}

#[test]
fn unresolved_targets_match_future_containers() {
    let choice = targets(&["filesystem", "aa11bb22cc33"]).to_matcher();
    let fitting = deployments().iter().filter(|one| choice.matches(one)).count();
    assert_eq!(fitting, 2);
    // A short hex string is an id prefix only when resolved.
    let choice = targets(&["aa11"]).to_matcher();
    assert!(!deployments().iter().any(|one| choice.matches(one)));
}

#[test]
fn unmatched_selection_lists_running_containers_by_similarity() {
    let mut all = deployments();
    for (selection, expected) in [
        (targets(&["mcp-filesystem-1", "mcp-*", "tools"]), None),
        (Selection { all: true, ..Selection::default() }, None),
        (
            targets(&["gihtub"]),
            Some(
                "no container matches 'gihtub'; running: github, mcp-filesystem-1, mcp-filesystem-10, web, x",
            ),
        ),
        (
            targets(&["web", "filesystem-*"]),
            Some(
                "no container matches 'filesystem-*'; running: mcp-filesystem-1, mcp-filesystem-10, github, web, x",
            ),
        ),
        (
            Selection { labels: vec![LabelFilter::parse("team=a")], ..Selection::default() },
            Some("no container matches; running: github, mcp-filesystem-1, mcp-filesystem-10, web, x"),
        ),
        // An excluded container does not count as a match.
        (
            Selection { exclude: vec!["web".to_owned()], ..targets(&["web"]) },
            Some("no container matches 'web'; running: web, github, mcp-filesystem-1, mcp-filesystem-10, x"),
        ),
    ] {
        let output = selection.unmatched(&all).map(|unmatched| unmatched.to_string());
        assert_eq!(output.as_deref(), expected, "{selection:?}");
    }
    all.iter_mut().for_each(|one| one.labels.clear());
    all.truncate(2);
    (all[0].name, all[1].state) = ("a\x1b[2J".to_owned(), ContainerState::Exited);
    let nothing = Selection { all: true, ..Selection::default() }.unmatched(&all).unwrap().to_string();
    assert!(
        nothing.starts_with("no container matches; running: a\\u{1b}[2J; without `targets`"),
        "{nothing}"
    );
    all.clear();
    assert_eq!(
        targets(&["a"]).unmatched(&all).unwrap().to_string(),
        "no container matches 'a'; none is running"
    );
}
