//! The Model Context Protocol. It uses only [`base`](crate::base).
//!
//! * [`client`] lists and calls a server's tools, and [`answer_check`] judges an answer as the official clients do.
//! * [`relay`] stands between a client and its server, and logs their calls. [`bundle`] and [`own_program`] bring it into
//!   a server's container, and [`desktop`] finds the servers of desktop clients.
//! * [`calls`] counts the calls that logs show.

pub mod answer_check;
pub mod bundle;
pub mod calls;
pub mod client;
pub mod desktop;
pub mod own_program;
pub mod relay;
