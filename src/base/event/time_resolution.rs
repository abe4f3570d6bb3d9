//! Resolves an event's timestamp: the line's own if plausible, otherwise the engine time.
//!
//! * Events are always ordered by engine time, never by the line's timestamp.
//! * A zoneless timestamp uses the `timezone:` setting, or else UTC or the offset inferred from lines that arrive
//!   promptly. The offset is remembered because a server may buffer its output for hours. It is discarded if it would
//!   put a line in the future.
//! * Without an engine time, it uses the setting or else the [`LogZone`] that the decoder has found.
//! * A missing year or date is chosen to be nearest to the engine time, or else to the stream's last full timestamp. If
//!   neither is known, the latest candidate before the read time is used.
//! * The order of day and month follows the engine time, or else the other dates of the log. A guess is reported.
//! * A timestamp more than a day from the engine time is replaced by it and counted.
//! * A shipper's time is when it read the line. Any earlier timestamp is plausible, and one line's age shows no offset.
//! * A whole-second timestamp is replaced by the engine time if that is in the same second, which preserves the order
//!   relative to lines without timestamps. If the engine time is just after that second, the end of the second is used.

use std::sync::LazyLock;

use chrono::{DateTime, Datelike, LocalResult, Offset, TimeZone};
use serde::{Deserialize, Serialize};

use crate::base::event::log_zone::{LogZone, assumes_local_times};
use crate::base::event::{Batch, DAY, MINUTE, NO_TIME, Nanos, OutputStream, Row, SECOND};
use crate::base::lexer::date_order::DateOrders;
use crate::base::lexer::timestamp::{LineTime, NumericDate, midnight};
use crate::base::lexer::zone_name;

const QUARTER: Nanos = 15 * MINUTE;

/// Maximum delay of a line used to infer the offset. A larger value mistakes more late UTC lines for another zone; a
/// smaller one infers nothing on a busy machine.
const MAX_INFERENCE_DELAY: Nanos = 30 * SECOND;

/// Consecutive UTC lines required to replace another inferred offset.
const UTC_CONFIRMATIONS: u8 = 5;

/// Maximum time for an unbuffered line to reach the container engine.
const MAX_TRANSIT: Nanos = SECOND / 4;

/// How far a line may be ahead of the engine time, to allow for clock skew.
const MAX_SKEW: Nanos = 5 * MINUTE;

/// The daylight saving shift, in quarter hours.
const DST_SHIFT: i16 = 4;

/// UTC offsets in use that are not whole hours, in quarter hours (tz database, 2026).
const FRACTIONAL_OFFSETS: [i16; 13] = [-38, -14, -10, 14, 18, 22, 23, 26, 35, 38, 42, 51, 55];

/// How far a time of day may be ahead of the read time, to allow for clock skew.
const MAX_READ_SKEW: Nanos = QUARTER;

/// Number of leading bytes searched for a line's timestamp.
const HEADER_BYTES: usize = 80;

/// 2001-01-01. An earlier time in a shipper's backlog is from a clock that was never set.
const EARLIEST_SHIPPED: Nanos = 978_307_200 * SECOND;

/// The zone of this machine.
pub static LOCAL_ZONE: LazyLock<DefaultZone> = LazyLock::new(DefaultZone::local);

/// Zone and date information inferred from a stream's timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct ZoneState {
    /// Inferred UTC offset of zoneless timestamps, in quarter hours.
    pub offset: Option<i16>,
    /// A competing offset and the number of consecutive lines that indicated it.
    #[serde(default)]
    pub other: (i16, u8),
    /// The last full time.
    pub last: Nanos,
    /// Rich: the time of the last header that had one.
    #[serde(with = "line_time")]
    pub rich: Option<LineTime>,
    /// A line has been parsed, so the prefilter may start skipping lines.
    pub warm: bool,
    /// No line may be skipped: timestamps depend on earlier ones, or the prefilter cannot see all text.
    pub partial: bool,
    /// The orders of day and month that the log's dates allow.
    #[serde(default)]
    pub date_orders: DateOrders,
    /// The order of day and month was guessed for some line.
    #[serde(default)]
    pub guessed_order: bool,
    /// Whether the times with and without a zone agree, in a log that has no other clock.
    #[serde(skip)]
    pub zone_use: ZoneUse,
    /// The stream's engine times only say when a shipper read its lines.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_shipped: bool,
    /// The same may be true of the times of its envelopes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_shipped: bool,
    /// A smaller offset that a shipper's latest lines all indicate, and the shipper's time of the first of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub smaller_offset: Option<(i16, Nanos)>,
    /// The zone of the log, for lines without an engine time.
    #[serde(default, skip_serializing_if = "LogZone::is_unknown")]
    pub log_zone: LogZone,
    /// A time has got a zone although none fits the log.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub guessed_zone: bool,
}

impl LogZone {
    /// The zone in which to read the times, unless that is UTC.
    #[inline]
    pub fn to_zone(self) -> Option<DefaultZone> {
        match self {
            LogZone::Local => Some(*LOCAL_ZONE),
            LogZone::Neither | LogZone::Either if assumes_local_times() => Some(*LOCAL_ZONE),
            _ => None,
        }
    }
}

/// Where the last time of a stream has its zone from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ZoneUse {
    /// There was no time yet.
    #[default]
    Unknown,
    /// From its line.
    Stated,
    /// It is taken for UTC.
    Assumed,
    /// The time has gone back between lines of the two kinds, so the assumption is doubtful.
    Contradicted,
}

impl ZoneState {
    /// Takes over what the source knows about the times of a row. The stream keeps it for a record that a flush ends.
    #[inline]
    pub fn adopt(&mut self, batch: &Batch, row: &Row) {
        if !batch.log_zone.is_unknown() {
            self.log_zone = batch.log_zone;
        }
        if batch.is_shipped {
            // A shipper passes on the container engine's time together with the stream.
            let origin = batch.origins.get(usize::from(row.origin));
            let has_container = origin.is_some_and(|shared| shared.origin.container.is_some());
            self.is_shipped = !has_container || row.stream == OutputStream::None;
        }
    }

    /// Notes the kind of the time that follows `last`.
    #[inline]
    fn note_zone_use(&mut self, now: ZoneUse, time: Nanos) {
        if self.zone_use != now && self.zone_use != ZoneUse::Contradicted {
            let goes_back =
                self.zone_use != ZoneUse::Unknown && (QUARTER..DAY).contains(&self.last.saturating_sub(time));
            self.zone_use = if goes_back { ZoneUse::Contradicted } else { now };
        }
    }
}

impl Default for ZoneState {
    fn default() -> ZoneState {
        ZoneState {
            offset: None,
            other: (0, 0),
            last: NO_TIME,
            rich: None,
            warm: false,
            partial: false,
            date_orders: DateOrders::ANY,
            guessed_order: false,
            zone_use: ZoneUse::Unknown,
            is_shipped: false,
            may_be_shipped: false,
            smaller_offset: None,
            log_zone: LogZone::Unknown,
            guessed_zone: false,
        }
    }
}

/// The zone for timestamps without one.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum DefaultZone {
    /// A fixed offset, in seconds east of UTC.
    Fixed(i32),
    /// A zone from the tz database.
    Named(chrono_tz::Tz),
}

impl std::fmt::Display for DefaultZone {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            DefaultZone::Fixed(0) => f.write_str("UTC"),
            DefaultZone::Fixed(_) => self.show(0).offset().fmt(f),
            DefaultZone::Named(zone) => zone.fmt(f),
        }
    }
}

impl DefaultZone {
    /// A time with the offset that the zone has then.
    pub fn show(self, time: Nanos) -> DateTime<chrono::FixedOffset> {
        let time = DateTime::from_timestamp_nanos(time);
        match self {
            DefaultZone::Fixed(offset) => {
                time.with_timezone(&chrono::FixedOffset::east_opt(offset).unwrap_or(chrono::Utc.fix()))
            }
            DefaultZone::Named(zone) => time.with_timezone(&zone).fixed_offset(),
        }
    }

    /// Converts a time to the zone's local time, given as if it were UTC.
    pub fn to_local(self, time: Nanos) -> Nanos {
        time.saturating_add(i64::from(self.show(time).offset().local_minus_utc()) * SECOND)
    }

    /// `UTC`, `+02:00`, `-0530`, a name such as `Europe/Berlin`, or `Local` for the zone of this machine.
    pub fn parse(text: &str) -> Option<DefaultZone> {
        if text.eq_ignore_ascii_case("local") {
            return Some(DefaultZone::local());
        }
        if let Some((sign, rest)) =
            text.strip_prefix('+').map(|r| (1, r)).or_else(|| text.strip_prefix('-').map(|r| (-1, r)))
        {
            let digits: String = rest.chars().filter(|c| *c != ':').collect();
            if !matches!(digits.len(), 2 | 4) || !digits.bytes().all(|b| b.is_ascii_digit()) {
                return None;
            }
            let number: i32 = digits.parse().ok()?;
            let (hours, minutes) = if digits.len() == 4 { (number / 100, number % 100) } else { (number, 0) };
            return (hours <= 15 && minutes < 60)
                .then_some(DefaultZone::Fixed(sign * (hours * 3_600 + minutes * 60)));
        }
        if text.eq_ignore_ascii_case("utc") || text == "Z" {
            return Some(DefaultZone::Fixed(0));
        }
        text.parse().ok().map(DefaultZone::Named)
    }

    /// The zone that `TZ` or else the system names. A `TZ` with rules of its own gives its current offset.
    pub fn local() -> DefaultZone {
        match crate::base::lexer::local_zone::local_zone() {
            Some(chrono_tz::UTC | chrono_tz::Etc::UTC) => DefaultZone::Fixed(0),
            Some(zone) => DefaultZone::Named(zone),
            None => DefaultZone::Fixed(super::time::local_offset()),
        }
    }

    /// The zone that a log names after the local time `local`. An abbreviation of the `configured` zone takes precedence
    /// over its usual meaning. A name that is unknown or, like `CST`, ambiguous gives the configured zone.
    pub fn from_name(name: &str, configured: Option<DefaultZone>, local: Nanos) -> Option<DefaultZone> {
        if let Some(DefaultZone::Named(zone)) = configured {
            // Half a year on, the zone has its other abbreviation.
            let offsets = [local, local.saturating_add(182 * DAY)]
                .map(|time| zone.offset_from_utc_datetime(&DateTime::from_timestamp_nanos(time).naive_utc()));
            if let Some(offset) = offsets.iter().find(|offset| offset.to_string() == name) {
                return Some(DefaultZone::Fixed(offset.fix().local_minus_utc()));
            }
        }
        if let Some(minutes) = zone_name::offset_minutes(name.as_bytes()) {
            return Some(DefaultZone::Fixed(minutes as i32 * 60));
        }
        let named = match name.strip_prefix("GMT").or(name.strip_prefix("UTC")).unwrap_or(name) {
            short if short.len() == 2 && short.starts_with(['+', '-']) => {
                DefaultZone::parse(&format!("{}0{}", &short[..1], &short[1..]))
            }
            rest => DefaultZone::parse(rest),
        };
        named.or(configured)
    }

    /// Converts a local time that a user has typed, given as if it were UTC. A repeated hour is the later one.
    pub fn typed_time(self, local: Nanos) -> Option<Nanos> {
        local.checked_abs()?.checked_add(DAY).map(|_| self.to_utc(local, Nanos::MAX))
    }

    /// Converts a local time (given as if it were UTC) to UTC. The arrival time `engine` resolves ambiguous times.
    pub fn to_utc(self, local: Nanos, engine: Nanos) -> Nanos {
        let zone = match self {
            DefaultZone::Fixed(offset) => return local - i64::from(offset) * SECOND,
            DefaultZone::Named(zone) => zone,
        };
        let naive = DateTime::from_timestamp_nanos(local).naive_utc();
        let time = match zone.from_local_datetime(&naive) {
            LocalResult::Single(time) => time,
            LocalResult::Ambiguous(first, second) => {
                let is_past = second.timestamp_nanos_opt().is_some_and(|second| second <= engine);
                if is_past { second } else { first }
            }
            // This time was skipped by daylight saving, but the one an hour earlier exists.
            LocalResult::None => {
                match zone.from_local_datetime(&(naive - chrono::Duration::hours(1))).earliest() {
                    Some(time) => time + chrono::Duration::hours(1),
                    None => return local,
                }
            }
        };
        time.timestamp_nanos_opt().unwrap_or(local)
    }
}

/// Sets the event time from the line's timestamp. Returns whether it is plausible.
#[inline(always)]
pub fn set_time(
    batch: &mut Batch,
    row: &mut Row,
    time: Option<LineTime>,
    zone_state: &mut ZoneState,
    zone: Option<DefaultZone>,
) -> bool {
    zone_state.warm = true;
    let Some(time) = time else { return true };
    zone_state.adopt(batch, row);
    let is_partial = match time {
        LineTime::Known(_) | LineTime::Local(_) => false,
        LineTime::Unordered(..) => !zone_state.date_orders.is_decided(),
        LineTime::NoYear { .. } | LineTime::OfDay(_) => true,
    };
    if is_partial && row.engine_time == NO_TIME {
        batch.counts.partial_times += 1;
        batch.counts.inherited_dates += u64::from(zone_state.last != NO_TIME);
    }

    let (found, implausible) = resolve(time, row.engine_time, batch.read_at, zone, zone_state);
    batch.counts.implausible_times += u64::from(implausible);
    if let Some(found) = found {
        row.timestamp = found;
    } else if row.engine_time == NO_TIME {
        row.timestamp = NO_TIME;
    }
    !implausible
}

/// Returns the event time, if it can be determined, and whether the line's own timestamp was implausible.
///
/// `zone` is the configured time zone.
#[inline(always)]
pub fn resolve(
    time: LineTime,
    engine: Nanos,
    read_at: Nanos,
    zone: Option<DefaultZone>,
    state: &mut ZoneState,
) -> (Option<Nanos>, bool) {
    state.warm = true;
    let is_complete = matches!(time, LineTime::Known(_) | LineTime::Local(_) | LineTime::Unordered(..));
    state.partial |= !is_complete;
    let needs_log_zone = engine == NO_TIME && zone.is_none();
    let zone = if needs_log_zone { state.log_zone.to_zone() } else { zone };
    state.guessed_zone |=
        needs_log_zone && state.log_zone == LogZone::Neither && !matches!(time, LineTime::Known(_));
    let found = match time {
        LineTime::Known(t) => Some(t),
        LineTime::Local(local) => Some(to_utc(local, engine, zone, state)),
        LineTime::Unordered(date, of_day) => order_date(date, of_day, engine, read_at, state).map(|local| {
            date.offset().map_or_else(|| to_utc(local, engine, zone, state), |offset| local - offset)
        }),
        // The date may be from a zone that is already a day ahead.
        LineTime::NoYear { month, day, of_day } => reference(engine, read_at, DAY, zone, state)
            .and_then(|near| with_year(month, day, of_day, near))
            .map(|local| to_utc(local, engine, zone, state)),
        LineTime::OfDay(of_day) => reference(engine, read_at, MAX_READ_SKEW, zone, state)
            .map(|near| to_utc(with_date(of_day, near), engine, zone, state)),
    };
    let Some(found) = found else { return (None, false) };
    if engine == NO_TIME {
        match time {
            LineTime::Known(_) => state.note_zone_use(ZoneUse::Stated, found),
            LineTime::Local(_) if zone.is_none() => state.note_zone_use(ZoneUse::Assumed, found),
            _ => {}
        }
        // A timestamp completed from the read time must not be the reference for other lines.
        if is_complete || state.last != NO_TIME {
            state.last = found;
        }
        return (Some(found), false);
    }
    if (found.saturating_sub(engine)).saturating_abs() > DAY {
        let is_backlog =
            (state.is_shipped || state.may_be_shipped) && (EARLIEST_SHIPPED..engine).contains(&found);
        if !is_backlog {
            return (Some(engine), true);
        }
    }
    state.last = found;
    (Some(found), false)
}

/// Chooses the order of a date's parts and returns the local time.
#[inline(never)]
fn order_date(
    date: NumericDate,
    of_day: Nanos,
    engine: Nanos,
    read_at: Nanos,
    state: &mut ZoneState,
) -> Option<Nanos> {
    if engine != NO_TIME {
        return date.readings(of_day).map(|(_, local)| local).min_by_key(|local| local.abs_diff(engine));
    }
    // A date that contradicts the log is read on its own.
    let common = state.date_orders.common(date.orders());
    state.date_orders = common.unwrap_or(state.date_orders);
    // Any later line may decide the order.
    state.partial |= !state.date_orders.is_decided();
    let allowed = common.unwrap_or(DateOrders::ANY);
    let times = || date.readings(of_day).filter_map(|(order, local)| allowed.common(order).map(|_| local));
    let usual = times().next()?;
    // A log that is being written has today's date. After a guess, consistency matters more.
    let today = times().find(|local| !state.guessed_order && local.abs_diff(read_at) < DAY as u64);
    state.guessed_order |= today.is_none() && times().any(|local| local != usual);
    today.or(Some(usual))
}

/// Refines a whole-second timestamp at the start of a line with the engine time.
pub fn refine(row: &mut Row, line: &[u8]) {
    let later = row.engine_time.saturating_sub(row.timestamp);
    if !(1..SECOND + MAX_TRANSIT).contains(&later) || row.timestamp % SECOND != 0 {
        return;
    }
    // A precise timestamp occasionally falls exactly on a second.
    let header = &line[..line.len().min(HEADER_BYTES)];
    let exact = |at: usize| at > 0 && header[at - 1].is_ascii_digit() && header[at + 1..].starts_with(b"000");
    if !memchr::memchr2_iter(b'.', b',', header).any(exact) {
        row.timestamp = row.engine_time.min(row.timestamp.saturating_add(SECOND - 1));
    }
}

/// The reference for completing a partial timestamp. Times are local, represented as if they were UTC.
#[derive(Clone, Copy)]
struct TimeReference {
    /// The candidate nearest to this time is chosen.
    target: Nanos,
    /// Upper bound for candidates.
    until: Nanos,
    /// The offset is not known yet.
    offset_unknown: bool,
}

fn reference(
    engine: Nanos,
    read_at: Nanos,
    ahead: Nanos,
    zone: Option<DefaultZone>,
    state: &ZoneState,
) -> Option<TimeReference> {
    if engine != NO_TIME {
        let target = match zone {
            Some(zone) => zone.to_local(engine),
            None => engine.saturating_add(i64::from(state.offset.unwrap_or(0)) * QUARTER),
        };
        return Some(TimeReference {
            target,
            until: Nanos::MAX,
            offset_unknown: zone.is_none() && state.offset.is_none(),
        });
    }
    let zone = zone.unwrap_or(DefaultZone::Fixed(0));
    let until = if read_at == NO_TIME { Nanos::MAX } else { zone.to_local(read_at).saturating_add(ahead) };
    if state.last != NO_TIME {
        return Some(TimeReference {
            target: zone.to_local(state.last).min(until),
            until,
            offset_unknown: false,
        });
    }
    (read_at != NO_TIME).then_some(TimeReference { target: until, until, offset_unknown: false })
}

fn to_utc(local: Nanos, engine: Nanos, zone: Option<DefaultZone>, state: &mut ZoneState) -> Nanos {
    match zone {
        Some(zone) => zone.to_utc(local, engine),
        None if engine == NO_TIME => local,
        None if state.is_shipped => {
            local.saturating_sub(i64::from(shipped_offset(local, engine, state)) * QUARTER)
        }
        None => local.saturating_sub(i64::from(infer_offset(local.saturating_sub(engine), state)) * QUARTER),
    }
}

/// The UTC offsets in quarter hours, from west to east.
fn offsets_in_use() -> impl Iterator<Item = i16> {
    (-48_i16..=56).filter(|offset| *offset % 4 == 0 || FRACTIONAL_OFFSETS.contains(offset))
}

/// Infers the UTC offset, in quarter hours, of a timestamp that a shipper read at `read`.
///
/// A line that is five hours old looks like a prompt one from UTC-5. A backlog passes through that age, whereas the lines
/// from that zone stay at it. So a smaller offset counts once it has lasted, or if it is this machine's
/// at the first line or at the end of daylight saving.
#[inline(never)]
fn shipped_offset(local: Nanos, read: Nanos, state: &mut ZoneState) -> i16 {
    let ahead = local.saturating_sub(read);
    let late = |offset: i16| (i64::from(offset) * QUARTER).saturating_sub(ahead);
    let known = state.offset.unwrap_or(0);
    let candidate = state.smaller_offset.take();
    // No delay puts a line in the future.
    if late(known) < -MAX_SKEW {
        return infer_offset(ahead, state);
    }

    state.other = (0, 0);
    let is_prompt = |offset: &i16| (-SECOND..MAX_INFERENCE_DELAY).contains(&late(*offset));
    let Some(offset) = offsets_in_use().find(is_prompt) else { return known };
    let since = candidate.filter(|(earlier, _)| *earlier == offset).map_or(read, |(_, since)| since);
    let has_lasted = read.saturating_sub(since) >= 2 * MAX_INFERENCE_DELAY;
    let may_be_local = state.last == NO_TIME || (known != 0 && offset != 0 && offset == known - DST_SHIFT);
    let is_local =
        may_be_local && LOCAL_ZONE.to_local(read).saturating_sub(read) == i64::from(offset) * QUARTER;
    if offset == known || has_lasted || is_local {
        state.offset = Some(offset);
        return offset;
    }
    state.smaller_offset = Some((offset, since));
    known
}

/// Infers the UTC offset, in quarter hours, of a timestamp that is `ahead` of the engine time.
fn infer_offset(ahead: Nanos, state: &mut ZoneState) -> i16 {
    let late = |offset: i16| (i64::from(offset) * QUARTER).saturating_sub(ahead);
    let least = |late_by: Nanos| offsets_in_use().find(|&offset| late(offset) >= late_by);
    // Some programs round the second up.
    if let Some(known) = state.offset.filter(|&known| late(known) >= -SECOND) {
        let summer_ended = (-SECOND..MAX_INFERENCE_DELAY).contains(&late(known - DST_SHIFT));
        // Most containers use UTC, which has no daylight saving.
        if known == 0 || !summer_ended {
            // A future-dated first line produced a false offset if the following lines are all on time in UTC.
            let is_utc = known != 0
                && late(known) >= MAX_INFERENCE_DELAY
                && (-SECOND..MAX_INFERENCE_DELAY).contains(&late(0));
            if !is_utc {
                state.other = (0, 0);
            } else if confirm_offset(state, 0, UTC_CONFIRMATIONS) {
                state.offset = Some(0);
                return 0;
            }
            return known;
        }
    }
    let mut inferred = least(-SECOND).filter(|&inferred| late(inferred) < MAX_INFERENCE_DELAY);
    if inferred.is_none() && late(0) < -MAX_SKEW {
        inferred = least(-MAX_SKEW);
    }
    // A single line may just mention a future time.
    if state.offset.is_none() || confirm_offset(state, inferred.unwrap_or(0), 2) {
        state.offset = inferred;
    }
    inferred.unwrap_or(0)
}

/// Counts a line for `offset`. Returns whether `lines` consecutive lines have indicated it.
fn confirm_offset(state: &mut ZoneState, offset: i16, lines: u8) -> bool {
    let before = if state.other.0 == offset { state.other.1 } else { 0 };
    state.other = (offset, before.saturating_add(1));
    state.other.1 >= lines
}

/// Completes a date with the year nearest to the reference.
fn with_year(month: u8, day: u8, of_day: Nanos, near: TimeReference) -> Option<Nanos> {
    let year = DateTime::from_timestamp_nanos(near.target).year();
    [year, year - 1, year + 1]
        .into_iter()
        .filter_map(|year| midnight(year.into(), month.into(), day.into())?.checked_add(of_day))
        .filter(|time| *time <= near.until)
        .min_by_key(|time| time.abs_diff(near.target))
}

/// Completes a time of day with the date nearest to the reference.
fn with_date(of_day: Nanos, near: TimeReference) -> Nanos {
    let mut distance = (of_day - near.target.rem_euclid(DAY)).rem_euclid(DAY);
    if distance > DAY / 2 {
        distance -= DAY;
    }
    // Offsets reach +14 hours, and the day is unknown.
    if near.offset_unknown && distance < -(DAY / 2) + 2 * QUARTER {
        distance += DAY;
    }
    let time = near.target.saturating_add(distance);
    if time > near.until { time - DAY } else { time }
}

mod line_time {
    //! [`LineTime`] as `[kind, a, b, c]`.
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::base::lexer::timestamp::LineTime;

    pub fn serialize<S: Serializer>(time: &Option<LineTime>, to: S) -> Result<S::Ok, S::Error> {
        time.map(|time| match time.in_usual_order() {
            LineTime::Known(t) => (0u8, 0u8, 0u8, t),
            LineTime::Local(t) => (1, 0, 0, t),
            LineTime::NoYear { month, day, of_day } => (2, month, day, of_day),
            LineTime::OfDay(t) | LineTime::Unordered(_, t) => (3, 0, 0, t),
        })
        .serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<LineTime>, D::Error> {
        let saved = Option::<(u8, u8, u8, i64)>::deserialize(from)?;
        Ok(saved.map(|(kind, month, day, t)| match kind {
            0 => LineTime::Known(t),
            1 => LineTime::Local(t),
            2 => LineTime::NoYear { month, day, of_day: t },
            _ => LineTime::OfDay(t),
        }))
    }
}

#[cfg(test)]
mod tests;
