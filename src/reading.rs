//! The only way from commands and views to logs.

pub mod request;
