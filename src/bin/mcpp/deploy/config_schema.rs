//! Validates a deployment's variables against its template's JSON Schema. No message quotes a value.

use std::collections::BTreeMap;

use boon::{Compiler, Draft, ErrorKind, InstanceToken, Schemas, SchemeUrlLoader, ValidationError};
use serde_json::Value;

use super::spec::texts;
use super::template::{Property, Template};
use mcpp::base::sorting::IntoMap as _;

const LOCATION: &str = "file:///config_schema";

/// Returns a message for each rule that the variables break.
pub(super) fn validate(template: &Template, variables: &BTreeMap<String, String>) -> Vec<String> {
    if template.schema.is_null() {
        return Vec::new();
    }
    let (mut schemas, mut compiler) = (Schemas::new(), Compiler::new());
    compiler.set_default_draft(Draft::V7);
    // Without a loader, `$ref` reads no file.
    compiler.use_loader(Box::new(SchemeUrlLoader::new()));
    compiler
        .add_resource(LOCATION, to_standard(template.schema.clone()))
        .expect("the location is a valid URL");
    let schema = match compiler.compile(LOCATION, &mut schemas) {
        Ok(schema) => schema,
        Err(error) => {
            return vec![format!(
                "the template's `config_schema` is invalid: {}",
                format!("{error:#}").replace('\n', " ")
            )];
        }
    };
    let values = template.properties().filter_map(|(name, property)| {
        Some((name.to_owned(), to_typed(variables.get(&property.variable(name))?, property)))
    });
    // `required` may name a setting that has no property.
    let undeclared = texts(&template.schema["required"]).into_iter().filter_map(|name| {
        let value = variables.get(&name).or_else(|| variables.get(&name.to_uppercase()))?;
        template.properties().all(|(declared, _)| declared != name).then(|| (name, value.as_str().into()))
    });
    let instance = Value::Object(values.chain(undeclared).into_members());
    let Err(error) = schemas.validate(&instance, schema) else { return Vec::new() };
    describe(&error)
        .into_iter()
        .map(|problem| format!("{problem}; set values with --config NAME=VALUE"))
        .collect()
}

/// Rewrites what the platform reads differently from the standard.
fn to_standard(mut schema: Value) -> Value {
    let properties = schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten();
    for property in properties.filter_map(|(_, property)| property.as_object_mut()) {
        property.retain(|key, value| key != "required" || value.is_array());
    }
    // The platform applies every conditional rule of an `anyOf`.
    let is_conditional = |rules: &Vec<Value>| rules.iter().all(|rule| rule.get("if").is_some());
    if schema["anyOf"].as_array().is_some_and(is_conditional)
        && let Some(root) = schema.as_object_mut().filter(|root| !root.contains_key("allOf"))
        && let Some(rules) = root.remove("anyOf")
    {
        root.insert("allOf".to_owned(), rules);
    }
    schema
}

/// Reads a variable as the property's type. Text that does not fit stays text, which the schema then refuses.
fn to_typed(text: &str, property: &Property) -> Value {
    let parsed = serde_json::from_str::<Value>(text).ok();
    match parsed {
        _ if property.has_type("boolean")
            && let Some(flag) = parse_bool(text) =>
        {
            flag.into()
        }
        Some(number @ Value::Number(_)) if property.has_type("integer") || property.has_type("number") => {
            number
        }
        Some(object @ Value::Object(_)) if property.has_type("object") => object,
        Some(choice) if property.choices.contains(&choice) && !choice.is_string() => choice,
        // Objects have commas of their own.
        _ if property.has_type("array")
            && text.starts_with('{')
            && let Ok(objects) = serde_json::from_str(&format!("[{text}]")) =>
        {
            objects
        }
        _ if property.has_type("array") => {
            let item = Property { types: property.items["type"].clone(), ..Property::default() };
            text.split(property.separator())
                .filter(|_| !text.is_empty())
                .map(|one| to_typed(one, &item))
                .collect()
        }
        _ => text.into(),
    }
}

pub(super) fn parse_bool(text: &str) -> Option<bool> {
    match text.to_lowercase().as_str() {
        "true" | "1" | "yes" => Some(true),
        "false" | "0" | "no" => Some(false),
        _ => None,
    }
}

fn describe(error: &ValidationError<'_, '_>) -> Vec<String> {
    let name = match error.instance_location.tokens.first() {
        Some(InstanceToken::Prop(name)) => format!("`{name}`"),
        _ => "the configuration".to_owned(),
    };
    let problem = match &error.kind {
        ErrorKind::AnyOf | ErrorKind::OneOf(None) => {
            let ways: Vec<String> = error.causes.iter().map(|cause| describe(cause).join(" and ")).collect();
            format!("one of these has to be corrected: ({})", ways.join(") or ("))
        }
        _ if !error.causes.is_empty() => return error.causes.iter().flat_map(describe).collect(),
        ErrorKind::Required { want } => {
            return want.iter().map(|name| format!("`{name}` is missing")).collect();
        }
        ErrorKind::OneOf(Some((first, second))) => {
            format!(
                "{name} meets both alternative {} and {} of the template, which allows only one",
                first + 1,
                second + 1
            )
        }
        ErrorKind::Type { want, .. } => {
            format!(
                "{name} must be of type {}",
                want.iter().map(|one| one.to_string()).collect::<Vec<_>>().join(" or ")
            )
        }
        ErrorKind::Enum { want } => {
            format!(
                "{name} must be one of {}",
                want.iter().map(Value::to_string).collect::<Vec<_>>().join(", ")
            )
        }
        ErrorKind::Const { want } => format!("{name} must be {want}"),
        ErrorKind::Minimum { want, .. } => format!("{name} must be at least {want}"),
        ErrorKind::Maximum { want, .. } => format!("{name} must be at most {want}"),
        ErrorKind::MinLength { want, .. } => format!("{name} must have at least {want} characters"),
        ErrorKind::MaxLength { want, .. } => format!("{name} must have at most {want} characters"),
        ErrorKind::Pattern { want, .. } => format!("{name} must match {want}"),
        ErrorKind::Format { want, .. } => format!("{name} must have the format {want}"),
        other => format!(
            "{name} breaks the template's rule `{}`",
            other.keyword_path().map_or("false", |path| path.keyword)
        ),
    };
    vec![problem]
}
