//! The only way from commands and views to logs.

pub mod request;
pub mod s3;
