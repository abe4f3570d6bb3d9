//! Containers for the tests of rules.

use mcpp::base::event::{DAY, Nanos};
use mcpp::containers::Deployment;
use mcpp::containers::deployment::{ContainerState, Details};
use mcpp::containers::events::{ContainerAction, ContainerEvent};
use mcpp::containers::status_collector::DeploymentStatus;

pub(crate) const NOW: Nanos = 20_000 * DAY;

/// A container of the template `github` that has run since it was created.
pub(crate) fn running(name: &str, image: &str, created: Nanos) -> DeploymentStatus {
    let deployment = Deployment {
        id: name.into(),
        name: name.into(),
        template: Some("github".into()),
        image: Some(image.into()),
        state: ContainerState::Running,
        created: Some(created),
        details: Some(Box::new(Details { started: Some(created), ..Details::default() })),
        ..Deployment::default()
    };
    DeploymentStatus { deployment, at: created, ..DeploymentStatus::default() }
}

/// Applies an event, such as `start`, `kill:SIGNAL` or `die:CODE`, as a container engine would report it.
pub(crate) fn event(status: &mut DeploymentStatus, time: Nanos, text: &str) {
    let (action, value) = text.split_once(':').unwrap_or((text, ""));
    let (action, one) = (ContainerAction::parse(action), &mut status.deployment);
    let details = one.details.as_mut().unwrap();
    match action {
        ContainerAction::Start => {
            (one.state, one.exit_code) = (ContainerState::Running, Some(0));
            (details.started, details.out_of_memory) = (Some(time), false);
        }
        ContainerAction::Die => {
            (one.state, one.exit_code, details.finished) =
                (ContainerState::Exited, value.parse().ok(), Some(time));
        }
        ContainerAction::OutOfMemory => details.out_of_memory = true,
        _ => {}
    }
    let attributes = ["signal", "exitCode"]
        .iter()
        .filter(|_| !value.is_empty())
        .map(|key| (key.to_string(), value.to_owned()))
        .collect();
    status.events.add(&ContainerEvent {
        id: one.id.clone(),
        name: None,
        action,
        time: Some(time),
        attributes,
    });
}
