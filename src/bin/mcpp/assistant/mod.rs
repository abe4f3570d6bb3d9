//! `mcpp mcp`: the commands that answer questions, as the tools of an MCP server.
//!
//! * Each call runs in a process of its own, with the server's command line. It can thus be killed, holds up no other call, and has
//!   its command's output as data and its notices as mcpp's words.
//! * A call reaches that process only as a [`question::Question`], which has no place for a file, an address or an engine.
//!
//! [`server`] speaks the protocol, and [`answer`] fits the output into an assistant's context. `cli/mcp.rs` calls the commands.

mod answer;
pub mod question;
pub mod server;
pub mod server_name;
