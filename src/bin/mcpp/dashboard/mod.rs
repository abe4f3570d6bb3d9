//! The two views of the [`fleet`](crate::watch::fleet): in the [`terminal`] and on the [`web`]. They use every wing but the
//! command line.

pub mod terminal;
pub mod web;
