//! A report as text for a terminal, as Markdown, and its tools as CSV.

use std::collections::{BTreeMap, BTreeSet};

use super::report::{Comparison, DeploymentRow, ErrorGroup, Report, StartProblem, Timestamp, ToolRow};
use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::event::{DAY, Nanos};
use mcpp::base::sorting::SharedSort as _;
use mcpp::base::text::csv::text_cell;
use mcpp::base::text::human::table::{Colour, TableCell, plain, truncate_end, truncate_middle, wrap};
use mcpp::base::text::human::{BARS, UNKNOWN, blank_controls, bytes, clean, duration, percent, time_span};
use mcpp::base::wording::{self, grouped};

/// The most lines of stderr that are shown for a failed start.
const STDERR_LINES: usize = 8;

/// The most columns of the sparkline.
const SPARKLINE_COLUMNS: i128 = 30;
/// The widest name of a server or tool in a table.
const NAME_WIDTH: usize = 48;
/// The least width of a table's last column, even if the line then wraps.
const MIN_TEXT_WIDTH: usize = 24;

/// How a report is written.
#[derive(Clone, Copy, Debug)]
pub struct TextStyle {
    /// The most rows of a table.
    pub top: usize,
    /// The width of the terminal.
    pub width: Option<usize>,
    /// Whether to write colours.
    pub colours: bool,
}

/// A table with its title. The last column has free text.
struct Section {
    title: String,
    header: &'static [&'static str],
    /// The number of left-aligned columns before the figures.
    left: usize,
    rows: Vec<Vec<String>>,
}

fn section(title: &str, header: &'static [&'static str], left: usize, rows: Vec<Vec<String>>) -> Section {
    Section { title: title.to_owned(), header, left, rows }
}

/// Writes times with as much of the date as the period needs.
#[derive(Clone, Copy)]
pub(super) struct Clock(pub Option<(Nanos, Nanos)>, pub DefaultZone);

impl Clock {
    fn time(self, Timestamp(time): Timestamp) -> String {
        let day = |time: Nanos| self.1.to_local(time).div_euclid(DAY);
        let format = match self.0 {
            Some((first, last)) if day(first) == day(last) && day(time) == day(first) => "%H:%M",
            Some((first, _)) if day(time).abs_diff(day(first)) < 180 => "%m-%d %H:%M",
            _ => "%Y-%m-%d %H:%M",
        };
        self.1.show(time).format(format).to_string()
    }

    pub(super) fn range(self, first: Option<Timestamp>, last: Option<Timestamp>) -> String {
        let Some((first, last)) = first.zip(last) else { return UNKNOWN.to_owned() };
        let is_one_day = self.1.show(first.0).date_naive() == self.1.show(last.0).date_naive();
        let end = if is_one_day { Clock(Some((first.0, last.0)), self.1) } else { self }.time(last);
        let start = self.time(first);
        if start.ends_with(&end) { start } else { format!("{start}–{end}") }
    }
}

fn clock(report: &Report) -> Clock {
    Clock(
        report.first.zip(report.last).map(|(first, last)| (first.0, last.0)),
        report.zone.unwrap_or(DefaultZone::Fixed(0)),
    )
}

fn subject(server: &str, tool: Option<&str>) -> String {
    truncate_middle(&tool.map_or(server.to_owned(), |tool| format!("{server}/{tool}")), NAME_WIDTH)
}

fn milliseconds(ms: Option<f64>) -> String {
    ms.map_or(UNKNOWN.to_owned(), |ms| duration((ms * 1e6) as Nanos))
}

/// `1.8 → 1.9`, without the repository if both images have the same.
fn image_change(before: Option<&str>, after: Option<&str>) -> Option<String> {
    let (before, after) = before.zip(after).filter(|(before, after)| before != after)?;
    Some(match (before.rsplit_once(':'), after.rsplit_once(':')) {
        (Some((old, before)), Some((new, after))) if old == new => format!("{before} → {after}"),
        _ => format!("{before} → {after}"),
    })
}

fn start_problem(problem: &StartProblem, clock: Clock) -> String {
    let times = if problem.count > 1 { format!("{} times, ", grouped(problem.count)) } else { String::new() };
    let (when, outcome) = (
        clock.range(Some(problem.first), Some(problem.last)),
        if problem.is_over { "; it has worked since" } else { "" },
    );
    format!("{}: {} ({times}{when}{outcome})", subject(&problem.server, None), problem.cause)
}

/// The lines above the tables, with at most `top` failed starts.
fn headlines(report: &Report, top: usize) -> Vec<String> {
    let servers = |rows: &mut dyn Iterator<Item = &DeploymentRow>| {
        rows.map(|row| &row.server).collect::<BTreeSet<_>>().len() as u64
    };
    let all = servers(&mut report.deployments.iter());
    let mut parts = vec![wording::count(all, "server")];
    let zone = clock(report).1;
    parts.extend(
        report.first.map(|_| format!("{} {zone}", Clock(None, zone).range(report.first, report.last))),
    );
    parts.push(wording::count(report.records, "record"));
    let unknown = report.not_understood.len() as u64;
    parts.extend((unknown > 0).then(|| format!("{} NOT UNDERSTOOD", wording::count(unknown, "file"))));
    parts.extend(
        report.folded_errors.map(|errors| format!("{} folded", wording::count(errors, "rare error"))),
    );
    parts.extend((report.unparsed > 0).then(|| format!("{} damaged", grouped(report.unparsed))));
    parts.extend((report.outliers > 0).then(|| format!("{} with a distant time", grouped(report.outliers))));
    parts.push(match report.gaps {
        0 if report.whole => "no gaps".to_owned(),
        0 => "gaps unknown".to_owned(),
        gaps => wording::count(gaps, "gap"),
    });
    let partial = if report.partial { "PARTIAL, records are missing: " } else { "" };
    let mut lines = Vec::from_iter(
        report.start_problems.iter().take(top).map(|problem| start_problem(problem, clock(report))),
    );
    lines.extend(omitted(report.start_problems.len(), top));
    lines.push(format!("{partial}{}", parts.join(", ")));
    lines.extend(report.missing.iter().take(top).map(|part| part.text.clone()));
    lines.extend(omitted(report.missing.len(), top));
    let visible = servers(&mut report.deployments.iter().filter(|row| row.coverage.calls));
    if visible < all {
        lines.push(format!(
            "Tool calls visible on {visible} of {all}; {} unknown (mcpp doctor)",
            all - visible
        ));
    }
    for (tool, failures) in report.tools.iter().filter_map(|tool| Some((tool, tool.past_proxy?))).take(top) {
        let (name, failures) =
            (subject(&tool.server, tool.tool.as_deref()), wording::count(failures, "failure"));
        lines.push(format!(
            "{name}: {failures} of clients that go past the proxy; their successes are unknown"
        ));
    }
    lines.extend(report.loops_unknown.as_ref().map(|cause| format!("Loops are unknown: {cause}")));
    if let Some(bars) = sparkline(report) {
        lines.push(format!("failed {bars}{}", onset(report).unwrap_or_default()));
    }
    lines
}

/// The failed calls over the period; `None` if there are none.
fn sparkline(report: &Report) -> Option<String> {
    let (first, last) = clock(report).0?;
    let bucket = |time: Nanos| i128::from(time.div_euclid(report.step));
    let buckets = bucket(last) - bucket(first) + 1;
    let per_column = (buckets + SPARKLINE_COLUMNS - 1) / SPARKLINE_COLUMNS;
    let mut columns = vec![0; ((buckets + per_column - 1) / per_column) as usize];
    for part in report.tools.iter().flat_map(|tool| &tool.series) {
        let column = usize::try_from((bucket(part.start) - bucket(first)).div_euclid(per_column));
        if let Some(sum) = column.ok().and_then(|column| columns.get_mut(column)) {
            *sum += part.errors;
        }
    }
    let peak = columns.iter().copied().max().filter(|peak| *peak > 0)?;
    Some(columns.iter().map(|errors| BARS[1 + (errors * 7).div_ceil(peak) as usize]).collect())
}

fn onset(report: &Report) -> Option<String> {
    let onset = report.onset.as_ref()?;
    let mut text = format!(
        "  first: {} {}",
        clock(report).time(onset.timestamp),
        subject(&onset.server, onset.tool.as_deref())
    );
    let redeploy = report
        .changes
        .iter()
        .find(|change| change.server == onset.server && Some(change.timestamp) == onset.redeploy);
    if let Some(change) = redeploy {
        text += &format!(", {} after its redeploy", time_span(onset.timestamp.0 - change.timestamp.0));
        text.extend(
            image_change(change.image_before.as_deref(), change.image.as_deref())
                .map(|images| format!(" ({images})")),
        );
    }
    Some(text)
}

fn group_cells(group: &ErrorGroup, clock: Clock) -> Vec<String> {
    let frame = group.frame.as_ref().map(|frame| format!(" ({frame})")).unwrap_or_default();
    let tools = (!group.tools.is_empty()).then(|| format!("{} tools", group.tools.len()));
    let subject = subject(&group.server, group.tool.as_deref().or(tools.as_deref()));
    vec![
        subject,
        clock.range(group.first, group.last),
        grouped(group.count),
        format!("{}{frame}", group.pattern),
    ]
}

fn comparison(compare: &Comparison, clock: Clock, top: usize) -> Section {
    let name = if compare.against == "yesterday" { "YESTERDAY" } else { &compare.against };
    let groups = |kind: &str, groups: &Option<Vec<ErrorGroup>>| {
        Vec::from_iter(
            groups.iter().flatten().map(|group| [vec![kind.to_owned()], group_cells(group, clock)].concat()),
        )
    };
    let slower = compare.slower.iter().flatten().map(|tool| {
        let [before, after] = [tool.p95_ms_before, tool.p95_ms].map(|ms| milliseconds(Some(ms)));
        let text = format!("p95 {before} → {after}, {}", wording::count(tool.calls, "call"));
        vec![
            "SLOW".to_owned(),
            subject(&tool.server, tool.tool.as_deref()),
            String::new(),
            String::new(),
            text,
        ]
    });
    let mut kinds = [groups("NEW", &compare.new), slower.collect(), groups("GONE", &compare.gone)];
    // Many rows of one kind must not hide the other kinds.
    let rest: Vec<_> =
        kinds.iter_mut().flat_map(|rows| rows.split_off(top.div_ceil(3).min(rows.len()))).collect();
    let mut rows = [kinds.concat(), rest].concat();
    let shown = top.min(rows.len());
    rows[..shown].shared_sort_by_key(|row| ["NEW", "SLOW", "GONE"].iter().position(|kind| *kind == row[0]));
    let remark = match compare.records {
        0 => ": no records to compare with",
        _ if rows.is_empty() => ": nothing is new, slower or gone",
        _ => "",
    };
    section(&format!("AGAINST {name}{remark}"), &["", "where", "when", "count", "what"], 3, rows)
}

fn tools<'a>(title: &str, tools: impl IntoIterator<Item = &'a ToolRow>) -> Section {
    let row = |tool: &ToolRow| {
        let [calls, errors] =
            [tool.calls, tool.errors].map(|count| count.map_or(UNKNOWN.to_owned(), grouped));
        let rate = tool.error_rate.map_or(UNKNOWN.to_owned(), |rate| percent(100.0 * rate));
        let [p50, p95, max] = [tool.p50_ms, tool.p95_ms, tool.max_ms].map(milliseconds);
        let name = subject(&tool.server, Some(tool.tool.as_deref().unwrap_or("(not named)")));
        vec![name, calls, errors, rate, p50, p95, max, tool.last_error.clone().unwrap_or_default()]
    };
    let header = &["tool", "calls", "failed", "rate", "p50", "p95", "max", "last error"];
    section(title, header, 1, tools.into_iter().map(row).collect())
}

/// The tables that only a relay's lines fill.
fn relay_sections(report: &Report) -> [Section; 6] {
    let outputs = report.start_problems.iter().filter(|problem| !problem.is_over).flat_map(|problem| {
        let lines = Vec::from_iter(
            problem.stderr.iter().flat_map(|text| text.lines()).filter(|line| !line.trim().is_empty()),
        );
        // A single line is the cause itself.
        let start = if lines.len() > 1 { lines.len().saturating_sub(STDERR_LINES) } else { lines.len() };
        lines.into_iter().skip(start).map(|line| vec![subject(&problem.server, None), line.to_owned()])
    });
    let changes = report.tool_changes.iter().map(|row| {
        let context = match row.redeploy {
            Some(redeploy) => format!("{} after its redeploy", time_span(row.timestamp.0 - redeploy.0)),
            None => "with no redeploy in the logs".to_owned(),
        };
        vec![
            subject(&row.server, Some(&row.tool)),
            clock(report).time(row.timestamp),
            format!("{}, {context}", row.kind.as_str()),
        ]
    });
    let requests = report.requests.iter().map(|row| {
        let [p50, p95] = [row.p50_ms, row.p95_ms].map(milliseconds);
        vec![
            subject(&row.server, None),
            row.method.clone(),
            grouped(row.requests),
            grouped(row.errors),
            p50,
            p95,
            row.status.map(|status| format!("status {status} in its access log")).unwrap_or_default(),
        ]
    });
    let clients = report.clients.iter().map(|row| {
        let client = truncate_middle(row.client.as_deref().unwrap_or("(not named)"), NAME_WIDTH);
        vec![
            subject(&row.server, None),
            client,
            // It counts handshakes, which a period or a stateless client may lack.
            if row.sessions > 0 { grouped(row.sessions) } else { UNKNOWN.to_owned() },
            grouped(row.calls),
            grouped(row.errors),
            String::new(),
        ]
    });
    let lists = report.tool_lists.iter().map(|row| {
        let unused = match row.unused.len() {
            0 => String::new(),
            count => format!("{count}, {} tokens: {}", grouped(row.unused_tokens), row.unused.join(", ")),
        };
        vec![subject(&row.server, None), grouped(row.tools), bytes(row.bytes), grouped(row.tokens), unused]
    });
    let mut sized = Vec::from_iter(report.tools.iter().filter_map(|tool| Some((tool, tool.results?))));
    sized.shared_sort_by_key(|(_, cost)| std::cmp::Reverse(cost.tokens));
    let results = sized.into_iter().map(|(tool, cost)| {
        let name = subject(&tool.server, Some(tool.tool.as_deref().unwrap_or("(not named)")));
        vec![
            name,
            bytes(cost.mean_bytes),
            bytes(cost.max_bytes),
            grouped(cost.mean_tokens),
            grouped(cost.tokens),
            String::new(),
        ]
    });
    [
        section("LAST LINES OF FAILED STARTS", &["server", "stderr"], 1, outputs.collect()),
        section("CHANGED TOOLS", &["tool", "when", "change"], 2, changes.collect()),
        section(
            "OTHER REQUESTS",
            &["server", "method", "requests", "failed", "p50", "p95", ""],
            2,
            requests.collect(),
        ),
        section("CLIENTS", &["server", "client", "sessions", "calls", "failed", ""], 2, clients.collect()),
        section(
            "TOOL LISTS, at 4 bytes a token",
            &["server", "tools", "size", "tokens", "never called"],
            1,
            lists.collect(),
        ),
        section(
            "RESULTS, at 4 bytes a token",
            &["tool", "mean", "max", "mean tokens", "all tokens", ""],
            1,
            results.collect(),
        ),
    ]
}

fn sections(report: &Report, top: usize) -> Vec<Section> {
    let clock = clock(report);
    let groups = |with_frame: bool| {
        let groups = report.error_groups.iter().filter(|group| group.frame.is_some() == with_frame);
        groups.map(|group| group_cells(group, clock)).collect()
    };
    let loops = report.crash_loops.iter().map(|run| {
        let when = clock.range(Some(run.first), Some(run.last));
        vec![run.deployment.clone(), when, grouped(run.exits), run.cause.clone().unwrap_or_default()]
    });
    let mut alike = BTreeMap::<_, Vec<Timestamp>>::new();
    for exit in &report.exits {
        alike.entry((&exit.deployment, exit.code, &exit.cause)).or_default().push(exit.timestamp);
    }
    let mut alike = Vec::from_iter(alike);
    // Failures come first, because one-call containers exit all the time.
    alike.shared_sort_by_key(|((_, code, _), times)| (*code == Some(0), times[0]));
    let exits = alike.into_iter().map(|((deployment, code, cause), times)| {
        let when = clock.range(times.first().copied(), times.last().copied());
        let code = code.map_or(UNKNOWN.to_owned(), |code| code.to_string());
        vec![deployment.clone(), when, grouped(times.len() as u64), code, cause.clone().unwrap_or_default()]
    });
    let changes = report.changes.iter().map(|change| {
        let images = image_change(change.image_before.as_deref(), change.image.as_deref());
        vec![change.deployment.clone(), clock.time(change.timestamp), images.unwrap_or_default()]
    });
    // One line for each cause.
    let mut causes = BTreeMap::<_, Vec<&ToolRow>>::new();
    for (tool, logged) in report.tools.iter().filter_map(|tool| Some((tool, tool.logged.as_ref()?))) {
        causes.entry((&tool.server, &logged.text)).or_default().push(tool);
    }
    let logged = causes.into_iter().map(|((server, text), tools)| match tools[..] {
        [tool] => vec![subject(server, tool.tool.as_deref()), text.clone()],
        _ => vec![subject(server, Some(&format!("{} tools", tools.len()))), text.clone()],
    });
    let circles = report.loops.iter().map(|row| {
        let tokens = row.tokens.map_or(UNKNOWN.to_owned(), grouped);
        vec![
            subject(&row.server, Some(&row.tool)),
            grouped(row.sessions),
            grouped(row.repeats),
            tokens,
            row.session.clone(),
        ]
    });
    let [outputs, tool_changes, requests, clients, lists, results] = relay_sections(report);
    let tables = [
        outputs,
        tool_changes,
        tools("TOOLS, worst first", &report.tools),
        section("LOGGED DURING THE FAILED CALLS", &["tool", "line"], 1, logged.collect()),
        section(
            "LOOPS: repeated calls with the same outcome (mcpp sessions INPUT --id ID)",
            &["tool", "sessions", "repeats", "tokens", "worst session"],
            1,
            circles.collect(),
        ),
        section("ERRORS", &["where", "when", "count", "pattern"], 2, groups(false)),
        section("TRACEBACKS", &["where", "when", "count", "exception (last own frame)"], 2, groups(true)),
        section("CRASH LOOPS", &["deployment", "when", "exits", "cause"], 2, loops.collect()),
        section("EXITS", &["deployment", "when", "exits", "code", "cause"], 2, exits.collect()),
        section("REDEPLOYS", &["deployment", "when", "image"], 2, changes.collect()),
        requests,
        clients,
        lists,
        results,
    ];
    let compare = report.compare.as_ref().map(|compare| comparison(compare, clock, top));
    compare.into_iter().chain(tables.into_iter().filter(|section| !section.rows.is_empty())).collect()
}

/// Log text on one line, without control characters.
pub(super) fn one_line(text: &str) -> String {
    blank_controls(&clean(text.as_bytes(), true))
}

fn omitted(rows: usize, top: usize) -> Option<String> {
    let more = rows.checked_sub(top).filter(|more| *more > 0)?;
    Some(format!("and {} more; use --top N or --format json", grouped(more as u64)))
}

impl Section {
    fn to_table(&self, style: TextStyle) -> String {
        let mut out = one_line(&self.title) + "\n";
        if self.rows.is_empty() {
            return out;
        }
        let header = Vec::from_iter(self.header.iter().map(|title| (*title).to_owned()));
        let rows: Vec<_> = [&header].into_iter().chain(self.rows.iter().take(style.top)).collect();
        let cells = |(at, row): (usize, &&Vec<String>)| {
            let cell = |text: &String| match &**text {
                _ if at == 0 => TableCell::coloured(text, Colour::Faint),
                "NEW" if self.header[0].is_empty() => TableCell::coloured(text, Colour::Red),
                "SLOW" if self.header[0].is_empty() => TableCell::coloured(text, Colour::Yellow),
                "GONE" if self.header[0].is_empty() => TableCell::coloured(text, Colour::Green),
                _ => TableCell::new(&one_line(text)),
            };
            // The bar keeps the padding of the last cell, and marks the place of the text.
            Vec::from_iter(row[..row.len() - 1].iter().map(cell).chain([TableCell::new("|")]))
        };
        let cells: Vec<_> = rows.iter().enumerate().map(cells).collect();
        let used = plain(&cells, self.left, false).lines().next().map_or(0, str::len);
        let room = style.width.map_or(usize::MAX, |width| width.saturating_sub(used).max(MIN_TEXT_WIDTH));
        for (at, (line, row)) in plain(&cells, self.left, style.colours).lines().zip(&rows).enumerate() {
            let text = truncate_end(&one_line(&row[row.len() - 1]), room);
            let text = Colour::Faint.paint(&text, style.colours && at == 0);
            out.extend([format!(" {}{text}", line.trim_end_matches('|')).trim_end(), "\n"]);
        }
        out.extend(omitted(self.rows.len(), style.top).map(|more| format!(" {more}\n")));
        out
    }

    fn to_markdown(&self, top: usize) -> String {
        let mut out = format!("## {}\n", markdown_text(&self.title));
        if self.rows.is_empty() {
            return out;
        }
        let line = |cells: Vec<String>| format!("| {} |\n", cells.join(" | "));
        let is_figure = |at: usize| (self.left..self.header.len() - 1).contains(&at);
        out += "\n";
        out += &line(self.header.iter().map(|title| (*title).to_owned()).collect());
        out += &line(
            (0..self.header.len()).map(|at| if is_figure(at) { "--:" } else { "---" }.to_owned()).collect(),
        );
        out.extend(
            self.rows.iter().take(top).map(|row| line(row.iter().map(|cell| markdown_text(cell)).collect())),
        );
        out.extend(omitted(self.rows.len(), top).map(|more| format!("\n{more}\n")));
        out
    }
}

/// Escapes what Markdown would read as markup, a link, an image or a mention.
fn markdown_text(text: &str) -> String {
    let mut out = String::new();
    for c in one_line(text).chars() {
        let starts_link = c == '/' && out.ends_with(':') || c == '.' && out.ends_with("www");
        out.extend((starts_link || "\\`*_[]<>|~&@$".contains(c)).then_some('\\'));
        out.push(c);
    }
    out
}

/// The report for a terminal.
pub fn to_table(report: &Report, style: TextStyle) -> String {
    let mut out: String =
        headlines(report, style.top).iter().map(|line| wrap(&one_line(line), style.width)).collect();
    out.extend(sections(report, style.top).iter().map(|section| format!("\n{}", section.to_table(style))));
    out
}

/// Some rows of the tools table, under a title.
pub fn tools_table(title: &str, rows: &[&ToolRow], style: TextStyle) -> String {
    tools(title, rows.iter().copied()).to_table(style)
}

/// The report for an issue or a chat, with at most `top` rows per table.
pub fn to_markdown(report: &Report, top: usize) -> String {
    let mut out: String =
        headlines(report, top).iter().map(|line| format!("- {}\n", markdown_text(line))).collect();
    out.extend(sections(report, top).iter().map(|section| format!("\n{}", section.to_markdown(top))));
    out
}

/// The tools, with the keys of the JSON format as columns. Unknown values are empty.
pub fn to_csv(report: &Report) -> String {
    let mut out = "server,tool,calls,errors,error_rate,p50_ms,p95_ms,p99_ms,max_ms\n".to_owned();
    for row in &report.tools {
        let names = [&row.server, row.tool.as_deref().unwrap_or_default()]
            .map(|name| text_cell(&clean(name.as_bytes(), false)));
        let counts =
            [row.calls, row.errors].map(|count| count.map(|count| count.to_string()).unwrap_or_default());
        let numbers = [row.error_rate, row.p50_ms, row.p95_ms, row.p99_ms, row.max_ms];
        let numbers = numbers.map(|number| number.map(|number| number.to_string()).unwrap_or_default());
        out.extend([&[&names[..], &counts, &numbers].concat().join(","), "\n"]);
    }
    out
}
