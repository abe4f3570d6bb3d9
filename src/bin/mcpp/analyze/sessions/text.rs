//! Sessions as text for a terminal.

use unicode_width::UnicodeWidthStr as _;

use super::call::Outcome;
use super::{CallRow, SessionDetail, SessionRow};
use crate::analyze::text::{Clock, TextStyle, one_line};
use mcpp::base::event::Nanos;
use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::text::human::table::{Colour, TableCell, plain, truncate_end, truncate_middle, wrap};
use mcpp::base::text::human::{UNKNOWN, bytes, duration};
use mcpp::base::wording::{count, grouped};

const INFERRED: &str = "inferred: the calls of one client, user and address, until a pause of 30 minutes";

/// The most and the least columns of a name.
const WIDEST_NAME: usize = 32;
const NARROWEST_NAME: usize = 6;
/// A column is omitted before names get narrower than this.
const READABLE_NAME: usize = 12;

/// What stands under a call.
const INDENT: &str = "             ";

fn or_unknown(value: Option<u64>, format: fn(u64) -> String) -> String {
    value.map_or(UNKNOWN.to_owned(), format)
}

/// What views call a session's server. Two projects may have a service of one name.
fn name_among<'a>(row: &'a SessionRow, rows: &[SessionRow]) -> &'a String {
    let is_ambiguous =
        rows.iter().any(|one| one.short_name == row.short_name && one.deployment != row.deployment);
    match &row.short_name {
        Some(short) if !is_ambiguous && row.server == row.deployment => short,
        _ => &row.server,
    }
}

/// The list. To fit the terminal, names shrink, and then the least needed columns go.
pub fn list(rows: &[SessionRow], zone: DefaultZone, style: TextStyle) -> String {
    let period = rows.iter().map(|row| row.start.0).min().zip(rows.iter().map(|row| row.end.0).max());
    let clock = Clock(period, zone);
    let has_users = rows.iter().any(|row| row.user.is_some());
    let servers = Vec::from_iter(rows.iter().map(|row| name_among(row, rows)));

    let table = |name_width: usize, omitted: &[&str], colours: bool| {
        let name = |text: Option<&String>| {
            TableCell::or_unknown(text.map(|text| truncate_middle(&one_line(text), name_width)))
        };
        let header = ["id", "server", "client", "user", "when", "calls", "failed", "repeats", "results"];
        let mut cells = vec![Vec::from(header.map(|title| TableCell::coloured(title, Colour::Faint)))];
        for (row, server) in rows.iter().zip(&servers) {
            let when = clock.range(Some(row.start), Some(row.end)) + if row.inferred { "*" } else { "" };
            cells.push(vec![
                TableCell::new(&row.id[..row.shown_digits]),
                name(Some(server)),
                name(row.client.as_ref()),
                name(row.user.as_ref()),
                TableCell::new(&when),
                TableCell::new(&or_unknown(row.calls, grouped)),
                TableCell::coloured(
                    &or_unknown(row.failed, grouped),
                    if row.failed > Some(0) { Colour::Red } else { Colour::None },
                ),
                TableCell::new(&or_unknown(row.repeats, grouped)),
                TableCell::new(&or_unknown(row.response_bytes, bytes)),
            ]);
        }
        let is_shown = header.map(|title| !omitted.contains(&title) && (has_users || title != "user"));
        for row in &mut cells {
            let mut shown = is_shown.iter();
            row.retain(|_| shown.next() == Some(&true));
        }
        plain(&cells, is_shown[..5].iter().filter(|shown| **shown).count(), colours)
    };

    let fits = |(name_width, omitted): &(usize, &[&str])| {
        style
            .width
            .is_none_or(|width| table(*name_width, omitted, false).lines().all(|line| line.width() < width))
    };
    let optional: &[&str] = if has_users { &["results", "client"] } else { &["results"] };
    let layouts = (0..=optional.len()).flat_map(|omitted| {
        let narrowest = if omitted == optional.len() { NARROWEST_NAME } else { READABLE_NAME };
        (narrowest..=WIDEST_NAME).rev().map(move |name_width| (name_width, &optional[..omitted]))
    });
    let (name_width, omitted) = layouts.into_iter().find(fits).unwrap_or((NARROWEST_NAME, optional));
    let mut out =
        String::from_iter(table(name_width, omitted, style.colours).lines().map(|line| format!(" {line}\n")));
    if let Some((first, _)) = period {
        out += &format!("\nFrom {}, in {zone}\n", zone.show(first).format("%Y-%m-%d"));
    }
    if rows.iter().any(|row| row.inferred) {
        out += &wrap(&format!("* {INFERRED}"), style.width);
    }
    out
}

fn heading(session: &SessionRow, zone: DefaultZone) -> String {
    let caller = [&session.client, &session.user, &session.address];
    let mut parts = Vec::from_iter(caller.into_iter().flatten().cloned());
    parts.push(format!("{} {zone}", Clock(None, zone).range(Some(session.start), Some(session.end))));
    parts.extend(session.calls.map(|calls| count(calls, "call")));
    parts.extend(session.failed.map(|failed| format!("{} failed", grouped(failed))));
    parts.extend(session.repeats.map(|repeats| count(repeats, "repeat")));
    format!("Session {} of {}: {}", session.id, name_among(session, &[]), parts.join(", "))
}

/// The server's lines during equal calls, each once.
fn server_lines(calls: &[CallRow]) -> Vec<String> {
    const MAX_LINES: usize = 20;
    let mut lines: Vec<String> = Vec::new();
    let mut omitted: u64 = calls.iter().map(|call| call.omitted_lines).sum();
    for line in calls.iter().flat_map(|call| &call.lines) {
        let text = line.level.map_or(line.text.clone(), |level| format!("{level} {}", line.text));
        if lines.contains(&text) {
            continue;
        }
        if lines.len() < MAX_LINES { lines.push(text) } else { omitted += 1 }
    }

    if omitted > 0 {
        lines.push(format!("(and {})", count(omitted, "more line")));
    }
    if !lines.is_empty() && calls.iter().any(|call| call.overlapping_calls > 0) {
        lines.push("(other calls overlapped, so these lines may be theirs)".to_owned());
    }
    lines
}

/// One session. Equal calls in a row take one line.
pub fn detail(detail: &SessionDetail, zone: DefaultZone, style: TextStyle) -> String {
    let mut out = wrap(&one_line(&heading(&detail.session, zone)), style.width);
    if detail.session.inferred {
        out += &wrap(&format!("It is {INFERRED}."), style.width);
    }
    out.push('\n');

    let name_of = |call: &CallRow| {
        let tool = truncate_middle(&one_line(call.tool.as_deref().unwrap_or("(not named)")), WIDEST_NAME);
        match &call.user {
            Some(user) if detail.session.user.is_none() => {
                format!("{}: {tool}", truncate_middle(&one_line(user), WIDEST_NAME))
            }
            _ => tool,
        }
    };
    let name_width = detail.calls.iter().map(|call| name_of(call).width()).max().unwrap_or(0);
    let width = style.width.unwrap_or(usize::MAX);
    let room = width.saturating_sub(INDENT.len()).max(WIDEST_NAME);
    let mut day = zone.show(detail.session.start.0).date_naive();
    for equal in detail.calls.chunk_by(|_, next| next.same_as_previous) {
        let (call, start) = (&equal[0], zone.show(equal[0].start.0));
        if std::mem::replace(&mut day, start.date_naive()) != day {
            out += &format!(" {day}\n");
        }

        let mark = match call.outcome {
            Outcome::Ok => Colour::Green.paint("✓", style.colours),
            Outcome::Failed => Colour::Red.paint("✗", style.colours),
            Outcome::Open => Colour::Yellow.paint("…", style.colours),
            Outcome::Unknown => "·".to_owned(),
        };
        let took = call.duration_ms.map_or(UNKNOWN.to_owned(), |ms| duration((ms * 1e6) as Nanos));
        let name = name_of(call);
        let padding = " ".repeat(name_width - name.width());
        let mut text = format!("{name}{padding}  {took:>7}  {:>8}", or_unknown(call.response_bytes, bytes));
        if equal.len() > 1 {
            text += &format!("  ×{}, same arguments", grouped(equal.len() as u64));
        } else if call.repeat == Some(true) {
            text += "  repeat";
        }

        let mut below = Vec::new();
        let remark = match call.outcome {
            Outcome::Open => Some("no end in these logs".to_owned()),
            _ => call.texts.reason.clone().or(call.error.as_ref().map(|class| format!("error: {class}"))),
        };
        match remark.map(|remark| one_line(&remark)) {
            Some(remark) if text.width() + 2 + remark.width() <= room => text += &format!("  {remark}"),
            Some(remark) => below.push(wrap(&remark, Some(room))),
            None => {}
        }
        out += &format!(" {}  {mark} {text}\n", start.format("%H:%M:%S"));

        for (label, text) in [("arguments", &call.texts.arguments), ("result", &call.texts.result)] {
            if let Some(text) = text.as_ref().filter(|text| call.texts.reason.as_ref() != Some(text)) {
                below.push(
                    Colour::Faint
                        .paint(&truncate_end(&one_line(&format!("{label}: {text}")), room), style.colours),
                );
            }
        }
        below.extend(server_lines(equal).iter().map(|line| wrap(&one_line(line), Some(room))));
        out.extend(below.iter().flat_map(|text| text.lines()).map(|line| format!("{INDENT}{line}\n")));
    }

    if detail.omitted_calls > 0 {
        out += &format!("and {}; select them with --since\n", count(detail.omitted_calls, "later call"));
    }
    out
}
