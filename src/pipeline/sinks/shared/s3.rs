//! The parts of S3 that the sink `s3` and the reader of its archives share.

pub(crate) mod bucket;
pub(crate) mod object_name;
