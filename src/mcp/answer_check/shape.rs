//! Describes the form of a JSON value, and finds the first place at which a value lacks it.

use serde_json::Value;

/// Why clients reject an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The place and the rule, without any value of the answer.
    pub text: String,
    /// Whether one of the official clients may accept the answer.
    pub is_tolerated: bool,
}

/// What the protocol demands of a value.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    Text,
    Base64,
    Boolean,
    Integer,
    /// An integer that is not negative.
    Count,
    /// A number from 0 to 1.
    Share,
    OneOf(&'static [&'static str]),
    List(&'static Shape),
    /// An object with these members, and any others.
    Object(&'static [Member]),
    /// An object whose content decides its members.
    Variants(fn(&Value) -> &'static [Member]),
}

pub(super) type Member = (&'static str, Need, Shape);

/// Whether an object must have a member.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// Python also accepts null for it.
    Optional,
    Required,
    /// It is required, but one of the clients does without a valid one.
    Expected,
}

/// A violation whose place is being collected, from the inside.
struct Mismatch {
    place: String,
    problem: String,
    is_tolerated: bool,
}

impl Mismatch {
    fn within(mut self, step: &str, is_tolerated: bool) -> Mismatch {
        self.place.insert_str(0, step);
        self.is_tolerated |= is_tolerated;
        self
    }
}

/// Checks the members of an object.
pub(super) fn find_violation(object: &Value, members: &[Member]) -> Option<Violation> {
    let Mismatch { place, problem, is_tolerated } = check_members(object, members)?;
    Some(Violation { text: format!("`{}` {problem}", place.trim_start_matches('.')), is_tolerated })
}

fn check_members(object: &Value, members: &[Member]) -> Option<Mismatch> {
    members.iter().find_map(|&(key, need, shape)| {
        let mismatch = match object.get(key) {
            Some(value) => check(value, shape)?,
            None if need == Need::Optional => return None,
            None => Mismatch { place: String::new(), problem: "is missing".to_owned(), is_tolerated: false },
        };
        let is_tolerated = match need {
            Need::Optional => object[key].is_null(),
            Need::Required => false,
            Need::Expected => mismatch.place.is_empty(),
        };
        Some(mismatch.within(&format!(".{key}"), is_tolerated))
    })
}

fn check(value: &Value, shape: Shape) -> Option<Mismatch> {
    let number = value.as_f64().unwrap_or(f64::NAN);
    let fits = match (shape, value) {
        (Shape::Object(members), Value::Object(_)) => return check_members(value, members),
        (Shape::Variants(members_of), Value::Object(_)) => return check_members(value, members_of(value)),
        (Shape::List(shape), Value::Array(items)) => {
            return items
                .iter()
                .enumerate()
                .find_map(|(at, item)| Some(check(item, *shape)?.within(&format!("[{at}]"), false)));
        }
        (Shape::Text, Value::String(_)) | (Shape::Boolean, Value::Bool(_)) => true,
        (Shape::Base64, Value::String(text)) => text.bytes().all(|byte| {
            byte.is_ascii_alphanumeric() || byte.is_ascii_whitespace() || matches!(byte, b'+' | b'/' | b'=')
        }),
        (Shape::OneOf(words), Value::String(text)) => words.contains(&text.as_str()),
        (Shape::Integer, _) => number.fract() == 0.0,
        (Shape::Count, _) => number.fract() == 0.0 && number >= 0.0,
        (Shape::Share, _) => (0.0..=1.0).contains(&number),
        _ => false,
    };
    if fits {
        return None;
    }

    // Python converts texts to numbers and booleans, and decodes no Base64.
    let is_tolerated =
        matches!(shape, Shape::Base64 | Shape::Boolean | Shape::Integer | Shape::Count | Shape::Share);
    Some(Mismatch { place: String::new(), problem: describe(value, shape), is_tolerated })
}

fn describe(value: &Value, shape: Shape) -> String {
    let expected = match shape {
        Shape::Text => "a text",
        Shape::Base64 => "Base64",
        Shape::Boolean => "true or false",
        Shape::Integer => "an integer",
        Shape::Count => "an integer from 0",
        Shape::Share => "from 0 to 1",
        Shape::OneOf(words) => return format!("is not \"{}\"", words.join("\" or \"")),
        Shape::List(_) => "a list",
        Shape::Object(_) | Shape::Variants(_) => "an object",
    };
    let found = match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a text",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    };
    format!("is {found}, not {expected}")
}
