//! The results of the API's routes.

use std::fmt::Display;

use hyper::StatusCode;
use hyper::body::Bytes;
use serde::Serialize;

/// A body of JSON, or the reason why there is none.
pub(super) type ApiResult = Result<Bytes, Problem>;

/// A failed request, or a warning about a search.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
pub(super) struct Problem {
    #[serde(skip)]
    pub(super) status: StatusCode,
    pub(super) error: String,
    /// The place in the search, in UTF-16 units.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) span: Option<[usize; 2]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) help: Option<String>,
    /// Whether a warning matters only if the search finds nothing, because the text may be pasted from a line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) is_hint: Option<bool>,
}

impl Problem {
    pub(super) fn new(status: StatusCode, error: impl Display) -> Problem {
        Problem { status, error: error.to_string(), span: None, help: None, is_hint: None }
    }

    /// A mistake in the request.
    pub(super) fn invalid(error: impl Display) -> Problem {
        Problem::new(StatusCode::BAD_REQUEST, error)
    }

    /// A failure that a later attempt may not have.
    pub(super) fn unavailable(error: impl Display) -> Problem {
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, error)
    }

    pub(super) fn with_help(self, help: impl Display) -> Problem {
        Problem { help: Some(help.to_string()), ..self }
    }
}

/// Serialises a body.
pub(super) fn to_body(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("all map keys are text").into()
}
