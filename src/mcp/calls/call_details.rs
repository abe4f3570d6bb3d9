//! The facts about a tool's failures that decide how serious they are.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// Further users of failed calls are not told apart.
pub const MAX_USERS: usize = 100;

/// The details of one window.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CallDetails {
    /// The failures that the caller has caused by its input.
    pub about_input: u64,
    /// Those that it has caused by leaving.
    pub early: u64,
    /// Those that only the words of a result show.
    pub error_texts: u64,
    /// The rejected answers that one of the official clients may accept.
    pub tolerated: u64,
    /// The users whose calls have failed.
    #[serde(skip_serializing_if = "Users::is_empty")]
    pub users: Users,
}

impl CallDetails {
    pub(super) fn add(&mut self, other: &CallDetails) {
        self.about_input += other.about_input;
        self.early += other.early;
        self.error_texts += other.error_texts;
        self.tolerated += other.tolerated;
        self.users.add(&other.users);
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == CallDetails::default()
    }
}

/// Counts different users by short hashes of their names, up to [`MAX_USERS`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Users(BTreeSet<u32>);

impl Users {
    /// One user.
    pub fn named(name: &[u8]) -> Users {
        Users([xxhash_rust::xxh3::xxh3_64(name) as u32].into())
    }

    /// Adds other users.
    pub fn add(&mut self, other: &Users) {
        for user in &other.0 {
            if self.0.len() < MAX_USERS {
                self.0.insert(*user);
            }
        }
    }

    /// Their number.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether none is known.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
