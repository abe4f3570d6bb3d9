//! The functions of the expression language. The parser, the type checker, the manual and a test share [`FUNCTIONS`].

mod constants;
mod number;
mod structured;
mod text;
mod time;

use std::cmp::Ordering;

use crate::base::event::{Event, FieldType, Value};
use Parameter::{Any, Constant, List, Number, Quantity, Sequence, Template, Text, Time};

pub(crate) use constants::{CompiledArguments, ConstantKind};

pub(super) const MAX_ARGUMENTS: usize = 3;

/// Computes a result, which may borrow the empty buffer.
type Implementation = for<'a> fn(&Invocation<'a>, &'a mut Vec<u8>) -> Option<Value<'a>>;

/// A built-in function.
#[derive(Debug)]
pub struct Function {
    pub(super) name: &'static str,
    pub(super) parameters: &'static [(&'static str, Parameter)],
    /// How many of the last parameters may be omitted.
    pub(super) optional: usize,
    pub(super) returns: Returns,
    pub(super) run: Implementation,
    /// Its description in the manual.
    pub summary: &'static str,
    /// An expression, and its result as JSON.
    pub example: (&'static str, &'static str),
}

impl Function {
    /// The name and parameters, with optional ones in brackets.
    pub fn signature(&self) -> String {
        let names: Vec<&str> = self.parameters.iter().map(|(name, _)| *name).collect();
        let (required, optional) = names.split_at(names.len() - self.optional);
        let optional: String = optional.iter().map(|name| format!("[, {name}]")).collect();
        format!("{}({}{optional})", self.name, required.join(", "))
    }
}

/// The values that a parameter accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Parameter {
    Any,
    /// A value whose type is unknown before the run is converted to text.
    Text,
    Number,
    /// A number, duration, size or time.
    Quantity,
    Time,
    List,
    /// Text or a list.
    Sequence,
    /// A text literal with fields in braces.
    Template,
    /// A literal that is compiled with the expression.
    Constant(ConstantKind),
}

/// The type of a function's result.
#[derive(Clone, Copy, Debug)]
pub(super) enum Returns {
    Type(FieldType),
    /// The type of the first argument.
    Argument,
    Unknown,
}

/// The input of one call.
pub(super) struct Invocation<'a> {
    /// Plain values; missing only for constants and omitted arguments.
    pub values: [Value<'a>; MAX_ARGUMENTS],
    pub compiled: &'a CompiledArguments,
    pub event: Event<'a>,
}

impl<'a> Invocation<'a> {
    /// A text argument; empty if omitted.
    fn text(&self, at: usize) -> &'a [u8] {
        match self.values[at] {
            Value::Text(text) => text,
            _ => b"",
        }
    }

    /// A whole number, or `default` if the argument is omitted.
    fn integer_or(&self, at: usize, default: i64) -> Option<i64> {
        if self.values[at] == Value::Missing {
            return Some(default);
        }
        let Value::Int(n) = number::to_whole(self.values[at], f64::trunc)? else { return None };
        Some(n)
    }
}

/// All functions, in the order of the manual.
pub static FUNCTIONS: &[Function] = &[
    Function {
        name: "lower",
        parameters: &[("text", Text)],
        optional: 0,
        returns: Returns::Type(FieldType::Text),
        run: text::lower,
        summary: "Converts to lower case.",
        example: (r#"lower("GET Ü")"#, r#""get ü""#),
    },
    Function {
        name: "upper",
        parameters: &[("text", Text)],
        optional: 0,
        returns: Returns::Type(FieldType::Text),
        run: text::upper,
        summary: "Converts to upper case.",
        example: (r#"upper("get")"#, r#""GET""#),
    },
    Function {
        name: "trim",
        parameters: &[("text", Text)],
        optional: 0,
        returns: Returns::Type(FieldType::Text),
        run: text::trim,
        summary: "Removes white space at both ends.",
        example: (r#"trim(" a b ")"#, r#""a b""#),
    },
    Function {
        name: "replace",
        parameters: &[("text", Text), ("old", Text), ("new", Text)],
        optional: 0,
        returns: Returns::Type(FieldType::Text),
        run: text::replace,
        summary: "Replaces every occurrence of a text.",
        example: (r#"replace("a.b.c", ".", "/")"#, r#""a/b/c""#),
    },
    Function {
        name: "replace_regex",
        parameters: &[
            ("text", Text),
            ("pattern", Constant(ConstantKind::Pattern)),
            ("new", Constant(ConstantKind::Replacement)),
        ],
        optional: 0,
        returns: Returns::Type(FieldType::Text),
        run: text::replace_regex,
        summary: "Replaces every match. `$1` and `$name` insert a group, `$$` a dollar sign.",
        example: (r#"replace_regex("/users/42", "(\w+)/\d+", "$1/:id")"#, r#""/users/:id""#),
    },
    Function {
        name: "pattern",
        parameters: &[("text", Text)],
        optional: 0,
        returns: Returns::Type(FieldType::Text),
        run: text::pattern,
        summary: "Masks the values in a text, as the field `pattern` does in the message.",
        example: (r#"pattern("no file /tmp/a after 3 tries")"#, r#""no file <*> after <*> tries""#),
    },
    Function {
        name: "split",
        parameters: &[("text", Text), ("separator", Text)],
        optional: 0,
        returns: Returns::Type(FieldType::Json),
        run: text::split,
        summary: "Splits text into a list.",
        example: (r#"split("a,b", ",")"#, r#"["a","b"]"#),
    },
    Function {
        name: "join",
        parameters: &[("list", List), ("separator", Text)],
        optional: 1,
        returns: Returns::Type(FieldType::Text),
        run: text::join,
        summary: "Joins the elements of a list.",
        example: (r#"join(["a", 1], "-")"#, r#""a-1""#),
    },
    Function {
        name: "slice",
        parameters: &[("value", Sequence), ("start", Number), ("end", Number)],
        optional: 1,
        returns: Returns::Argument,
        run: text::slice,
        summary: "Takes characters or elements from `start` up to `end`. Negative positions count from the end.",
        example: (r#"slice("größer", 1, -1)"#, r#""röße""#),
    },
    Function {
        name: "length",
        parameters: &[("value", Sequence)],
        optional: 0,
        returns: Returns::Type(FieldType::Int),
        run: text::length,
        summary: "Counts characters, elements or members.",
        example: (r#"length("größe")"#, "5"),
    },
    Function {
        name: "capture",
        parameters: &[
            ("text", Text),
            ("pattern", Constant(ConstantKind::Pattern)),
            ("group", Constant(ConstantKind::Group)),
        ],
        optional: 1,
        returns: Returns::Type(FieldType::Text),
        run: text::capture,
        summary: "Takes a group of the first match, by number or name. Default: group 1.",
        example: (r#"capture("user=ada id=7", "id=(\d+)")"#, r#""7""#),
    },
    Function {
        name: "format",
        parameters: &[("template", Template)],
        optional: 0,
        returns: Returns::Type(FieldType::Text),
        run: |call, _| Some(call.values[0]),
        summary: "Replaces fields in braces by their values, and missing ones by nothing. `{{` is a brace.",
        example: (r#"format("level {level}")"#, r#""level WARN""#),
    },
    Function {
        name: "int",
        parameters: &[("value", Any)],
        optional: 0,
        returns: Returns::Type(FieldType::Int),
        run: number::int,
        summary: "Converts like `float` and drops the fraction.",
        example: (r#"int("42.9")"#, "42"),
    },
    Function {
        name: "float",
        parameters: &[("value", Any)],
        optional: 0,
        returns: Returns::Type(FieldType::Float),
        run: number::float,
        summary: "Converts to a number. A duration gives milliseconds, a size bytes, a time Unix seconds.",
        example: ("float(1.5s)", "1500.0"),
    },
    Function {
        name: "text",
        parameters: &[("value", Any)],
        optional: 0,
        returns: Returns::Type(FieldType::Text),
        run: text::text,
        summary: "Converts to text. A list or object gives JSON.",
        example: ("text(404)", r#""404""#),
    },
    Function {
        name: "bool",
        parameters: &[("value", Any)],
        optional: 0,
        returns: Returns::Type(FieldType::Bool),
        run: number::bool,
        summary: "Converts `true`, `yes`, `on`, `false`, `no` and `off` in any case, and numbers.",
        example: (r#"bool("Yes")"#, "true"),
    },
    Function {
        name: "duration",
        parameters: &[("value", Any), ("unit", Constant(ConstantKind::Unit))],
        optional: 1,
        returns: Returns::Type(FieldType::Duration),
        run: number::duration,
        summary: "Converts text with a unit, or a number in `unit`. Sinks write durations as milliseconds.",
        example: (r#"duration("0.25", "s")"#, "250"),
    },
    Function {
        name: "time",
        parameters: &[
            ("value", Any),
            ("format", Constant(ConstantKind::TimeLayout)),
            ("zone", Constant(ConstantKind::Zone)),
        ],
        optional: 2,
        returns: Returns::Type(FieldType::Time),
        run: time::parse,
        summary: "Converts a timestamp or Unix time. `format` is `auto` (default), a time format, or the unit of a Unix time. A missing year is taken from the event.",
        example: (
            r#"time("27.01.2026 17:47", "%d.%m.%Y %H:%M", "Europe/Berlin")"#,
            r#""2026-01-27T16:47:00.000000000Z""#,
        ),
    },
    Function {
        name: "round",
        parameters: &[("number", Number), ("digits", Number)],
        optional: 1,
        returns: Returns::Type(FieldType::Float),
        run: number::round,
        summary: "Rounds half away from zero.",
        example: ("round(2.718, 2)", "2.72"),
    },
    Function {
        name: "floor",
        parameters: &[("number", Number)],
        optional: 0,
        returns: Returns::Type(FieldType::Int),
        run: |call, _| number::to_whole(call.values[0], f64::floor),
        summary: "Rounds down.",
        example: ("floor(404 / 100)", "4"),
    },
    Function {
        name: "ceil",
        parameters: &[("number", Number)],
        optional: 0,
        returns: Returns::Type(FieldType::Int),
        run: |call, _| number::to_whole(call.values[0], f64::ceil),
        summary: "Rounds up.",
        example: ("ceil(0.1)", "1"),
    },
    Function {
        name: "abs",
        parameters: &[("value", Quantity)],
        optional: 0,
        returns: Returns::Argument,
        run: number::abs,
        summary: "Removes the sign.",
        example: ("abs(3 - 5)", "2"),
    },
    Function {
        name: "min",
        parameters: &[("a", Quantity), ("b", Quantity)],
        optional: 0,
        returns: Returns::Argument,
        run: |call, _| number::extreme(call, Ordering::Less),
        summary: "Takes the smaller value.",
        example: ("min(3, 2.5)", "2.5"),
    },
    Function {
        name: "max",
        parameters: &[("a", Quantity), ("b", Quantity)],
        optional: 0,
        returns: Returns::Argument,
        run: |call, _| number::extreme(call, Ordering::Greater),
        summary: "Takes the larger value.",
        example: ("max(3, 2.5)", "3"),
    },
    Function {
        name: "parse_json",
        parameters: &[("text", Text)],
        optional: 0,
        returns: Returns::Unknown,
        run: structured::parse_json,
        summary: "Parses a JSON value.",
        example: (r#"parse_json('{"ids": [7, 8]}').ids[-1]"#, "8"),
    },
    Function {
        name: "type_of",
        parameters: &[("value", Any)],
        optional: 0,
        returns: Returns::Type(FieldType::Text),
        run: structured::type_of,
        summary: "Names the type that a value has in JSON: `text`, `number`, `bool`, `list` or `object`.",
        example: ("type_of([1])", r#""list""#),
    },
    Function {
        name: "object",
        parameters: &[("names", List), ("values", List), ("object", Any)],
        optional: 1,
        returns: Returns::Type(FieldType::Json),
        run: structured::object,
        summary: "Builds an object from a list of names and one of values, or sets these members in `object`.",
        example: (r#"object(["a", "b"], [1, "x"])"#, r#"{"a":1,"b":"x"}"#),
    },
    Function {
        name: "parse_url",
        parameters: &[("text", Text)],
        optional: 0,
        returns: Returns::Type(FieldType::Json),
        run: structured::parse_url,
        summary: "Splits a URL or request path into `scheme`, `host`, `port`, `path`, `query` and `fragment`.",
        example: (
            r#"parse_url("https://example.com/a?q=1")"#,
            r#"{"scheme":"https","host":"example.com","port":443,"path":"/a","query":{"q":"1"}}"#,
        ),
    },
    Function {
        name: "parse_query",
        parameters: &[("text", Text)],
        optional: 0,
        returns: Returns::Type(FieldType::Json),
        run: structured::parse_query,
        summary: "Decodes a query string. A repeated name gives a list.",
        example: (r#"parse_query("q=a+b&t=1&t=2")"#, r#"{"q":"a b","t":["1","2"]}"#),
    },
    Function {
        name: "format_time",
        parameters: &[
            ("time", Time),
            ("format", Constant(ConstantKind::TimeFormat)),
            ("zone", Constant(ConstantKind::Zone)),
        ],
        optional: 1,
        returns: Returns::Type(FieldType::Text),
        run: time::format,
        summary: "Writes a time in a time format.",
        example: (r#"format_time(2026-01-27T23:30Z, "%F %R", "+02:00")"#, r#""2026-01-28 01:30""#),
    },
    Function {
        name: "sha256",
        parameters: &[("text", Text)],
        optional: 0,
        returns: Returns::Type(FieldType::Text),
        run: text::sha256,
        summary: "Hashes text to 64 hexadecimal digits.",
        example: (r#"slice(sha256("abc"), 0, 12)"#, r#""ba7816bf8f01""#),
    },
    Function {
        name: "ip_in",
        parameters: &[("address", Text), ("networks", Constant(ConstantKind::Networks))],
        optional: 0,
        returns: Returns::Type(FieldType::Bool),
        run: structured::ip_in,
        summary: "Tests whether an IP address is in a network, or in one of a list. A port is ignored.",
        example: (r#"ip_in("10.1.2.3", ["10.0.0.0/8", "::1"])"#, "true"),
    },
];
