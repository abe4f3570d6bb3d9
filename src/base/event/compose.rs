//! The project and the service of a container that Compose has created: in its labels, and in its events.

use std::sync::LazyLock;

use super::Field;

/// The field with the project of an event's container. Logs often have a `project` and a `service` of their own.
pub const PROJECT_FIELD: &str = "compose_project";
/// The field with the service of an event's container.
pub const SERVICE_FIELD: &str = "compose_service";

const PROJECT_LABEL: &str = "com.docker.compose.project";
const SERVICE_LABEL: &str = "com.docker.compose.service";

/// [`PROJECT_FIELD`] and [`SERVICE_FIELD`], interned.
pub fn compose_fields() -> [Field; 2] {
    static FIELDS: LazyLock<[Field; 2]> = LazyLock::new(|| [PROJECT_FIELD, SERVICE_FIELD].map(Field::named));
    *FIELDS
}

/// The values of [`compose_fields`] for a container.
pub fn field_values(labels: &[(String, String)]) -> [Option<&str>; 2] {
    [project_of(labels), service_of(labels)]
}

fn first_label<'a>(labels: &'a [(String, String)], keys: [&str; 2]) -> Option<&'a str> {
    let (_, value) = keys.iter().find_map(|key| labels.iter().find(|(own, _)| own == key))?;
    Some(value.as_str()).filter(|value| !value.is_empty())
}

/// A container's project.
pub fn project_of(labels: &[(String, String)]) -> Option<&str> {
    first_label(labels, [PROJECT_LABEL, "io.podman.compose.project"])
}

/// A container's service.
pub fn service_of(labels: &[(String, String)]) -> Option<&str> {
    first_label(labels, [SERVICE_LABEL, "io.podman.compose.service"])
}

/// The labels of a container with this project and service.
pub fn to_labels(project: String, service: String) -> [(String, String); 2] {
    [(PROJECT_LABEL.to_owned(), project), (SERVICE_LABEL.to_owned(), service)]
}

/// The name of a container or an image after `PROJECT-`. Older versions of Compose write `PROJECT_`.
pub fn without_project<'a>(name: &'a str, project: &str) -> Option<&'a str> {
    name.strip_prefix(project)?.strip_prefix(['-', '_'])
}

/// The name that views show for `PROJECT-SERVICE-NUMBER`: the service, with the number from the second replica on. A
/// container with a name of its own has none.
pub fn short_name<'a>(name: &'a str, labels: &'a [(String, String)]) -> Option<&'a str> {
    let service = service_of(labels)?;
    let numbered = without_project(name, project_of(labels)?)?;
    let number = numbered.strip_prefix(service)?.strip_prefix(['-', '_'])?;
    Some(if number == "1" { service } else { numbered })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_names_lose_their_project() {
        let labels = [(PROJECT_LABEL.into(), "home-lab".into()), (SERVICE_LABEL.into(), "git-1".into())];
        for (name, short) in [
            ("home-lab-git-1-1", Some("git-1")),
            ("home-lab_git-1_1", Some("git-1")),
            ("home-lab-git-1-11", Some("git-1-11")),
            ("home-lab-git-1-run-3f4e", Some("git-1-run-3f4e")),
            ("home-lab-git-1", None),
            ("my-git", None),
        ] {
            assert_eq!(short_name(name, &labels), short, "{name}");
        }
    }
}
