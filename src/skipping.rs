//! Decides which text a run need not parse. Nothing here performs I/O.
//!
//! * A decision only saves work. The stages still select the events, so a reader may always pass more text.
//! * A count or a check never relies on the order of a file that the user has named.
//! * `--no-seek` leaves only the prefilter, and `mcpp tap` turns that off.
//!
//! A condition or a pattern is analysed once, into a [`Requirement`]. The prefilter reads that as [`RequiredLiterals`],
//! and the readers of files as [`SearchTerms`]. A command states the rest of its needs as a [`RecordNeed`].
//!
//! # The decisions
//!
//! **The prefilter** (`plan/pushdown.rs`) drops a line that has no required literal, and a record whose level is not
//! wanted. It is exact: no encoder escapes the literals, and a line with colours or escaped letters is parsed. So are
//! the lines from which later ones take their date or the scale of their levels. It can miss only a scale that a stream
//! first shows after a hundred JSON records without digits for levels; later levels are then guesses.
//!
//! **An archive's index** (`input/block_index.rs`) rules out a block by its times and its search terms. It is exact in
//! any order of the lines, because it has seen them all, and an exported line depends on no other. Blocks with other
//! lines are read. For lines without extracted calls, it can miss a request that is over an hour before the period.
//!
//! **The names of S3 objects** (`reading/s3.rs`) have the times of their events, so a download by them is exact. The
//! listing jumps over folders of other days, and can miss an object that another program has put into one of those.
//!
//! **The search for words** ([`block_search`]) rules out a block of raw text. It is exact for the selected records,
//! because it sees through escapes, colours, and wrapped or split lines, and `input/file_reader/read_plan.rs` adds
//! whole records around each hit. It can miss the facts of far earlier lines that the [`Dependence`] does not ask for.
//!
//! **The search by time** ([`TimeSearch`], run by `input/file_reader/start_search.rs`) is a binary search that samples
//! confirm. It is exact if times go back by less than its lead, as in the log that a container engine writes. In any
//! other file it can miss a stretch of the period's records, so there it only finds the start of a view.
//!
//! **The search by count** (`input/backlog_limit.rs`) runs the stages over ever more of a log's end, in a file or through
//! an API, until two trials agree on the last events. It serves only `--tail`, and can miss facts from before the trials.
//!
//! **A backend's own `since`** leaves out records by the time at which it received them. A period selects by the same
//! time, so no record is missed. A call that began before the period can lack its name or its duration.

pub mod block_search;
mod record_need;
mod required_literals;
mod requirement;
mod search_terms;
mod time_search;

pub use record_need::{Dependence, Purpose, RecordNeed};
pub use required_literals::{PushdownHint, RequiredLiterals, StageLiterals};
pub use requirement::{Requirement, Spelling};
pub use search_terms::{SearchTerm, SearchTerms, Word};
pub use time_search::{LogOrder, TEXT_DISORDER, TimeSearch};
