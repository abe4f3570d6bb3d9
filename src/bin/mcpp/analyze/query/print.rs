//! Writes result rows as a table, JSON, CSV or bars. Only bars hold the whole result.

use std::io::{self, Write};

use chrono::SecondsFormat;
use unicode_width::UnicodeWidthStr;

use super::empty_buckets::EmptyRuns;
use super::rows::{ResultRow, WHOLE_RECORD};
use super::{Query, QueryError};
use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::event::{SECOND, Value, json};
use mcpp::base::lexer::controls::escape_bytes;
use mcpp::base::text::csv::text_cell;
use mcpp::base::text::human::table::{self, TableCell, truncate_middle};
use mcpp::base::text::human::{self, UNKNOWN};
use mcpp::base::text::ndjson;
use mcpp::base::text::template::write_value;
use mcpp::base::wording::truncate;
use mcpp::pipeline::expr::quantity;

/// A table is aligned in pages of this many rows. Bars have one page.
pub(super) const PAGE_ROWS: usize = 5_000;

/// A longer cell is cut, because every row of its page is padded to it.
const MAX_CELL_WIDTH: usize = 240;

/// Fitting a table to the terminal leaves text at least this wide.
const MIN_CELL_WIDTH: usize = 16;

/// The width of the longest bar.
const BAR_WIDTH: usize = 30;

/// The form of a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum QueryFormat {
    /// Aligned columns, for reading.
    #[value(alias = "table")]
    Text,
    /// One JSON object per line. Durations are in milliseconds.
    #[value(aliases = ["ndjson", "jsonl"])]
    Json,
    /// Comma-separated values with a header. Durations are in milliseconds.
    Csv,
    /// A table with a bar for the last column of numbers.
    Bars,
    /// The texts of a table, as one JSON array per row.
    #[value(skip)]
    Cells,
}

/// Prints the rows of one result.
pub(super) struct RowPrinter {
    out: Box<dyn Write + Send>,
    /// The width of the terminal, if the output is one.
    width: Option<usize>,
    format: QueryFormat,
    columns: Vec<String>,
    bar_column: usize,
    empty_runs: Option<EmptyRuns>,
    zone: Option<DefaultZone>,
    /// Whether a header was written.
    has_started: bool,
    /// The cells of the current page, and the length of each row's bar.
    page: Vec<(Vec<String>, f64)>,
    /// Whether each column has had a value that is not a number.
    has_text: Vec<bool>,
}

impl RowPrinter {
    pub fn new(query: &Query, out: Box<dyn Write + Send>, width: Option<usize>) -> RowPrinter {
        let (format, columns, bar_column) = (query.format, query.columns.clone(), query.bar_column);
        let has_text = vec![false; columns.len()];
        RowPrinter {
            out,
            width,
            format,
            columns,
            bar_column,
            empty_runs: query.empty_runs.clone(),
            zone: query.zone,
            has_started: false,
            page: Vec::new(),
            has_text,
        }
    }

    /// Prints and removes rows.
    pub fn print(&mut self, rows: &mut Vec<ResultRow>) -> Result<(), QueryError> {
        if let Some(runs) = &mut self.empty_runs {
            *rows = Vec::from_iter(rows.drain(..).flat_map(|row| runs.push(row)));
        }

        let mut text = Vec::new();
        for row in rows.drain(..) {
            match self.format {
                QueryFormat::Json => self.write_json(&row, &mut text),
                QueryFormat::Cells => {
                    let cells =
                        serde_json::Value::from_iter(row.values().map(|value| readable(value, self.zone)));
                    writeln!(text, "{cells}")?;
                }
                QueryFormat::Csv => {
                    self.write_csv_header(&mut text);
                    self.write_csv(row.values(), &mut text);
                }
                QueryFormat::Bars if self.page.len() == PAGE_ROWS => return Err(QueryError::TooManyBars),
                QueryFormat::Text | QueryFormat::Bars => {
                    if self.page.len() == PAGE_ROWS {
                        self.write_page(&mut text);
                    }
                    self.add_to_page(&row);
                }
            }
        }
        Ok(self.send(&text)?)
    }

    /// Prints the rest, or the header of an empty result.
    pub fn finish(&mut self) -> Result<(), QueryError> {
        if let Some(mut runs) = self.empty_runs.take() {
            self.print(&mut runs.end_run())?;
        }
        let mut text = Vec::new();
        match self.format {
            QueryFormat::Json | QueryFormat::Cells => {}
            QueryFormat::Csv => self.write_csv_header(&mut text),
            QueryFormat::Text | QueryFormat::Bars => self.write_page(&mut text),
        }
        Ok(self.send(&text)?)
    }

    fn send(&mut self, text: &[u8]) -> io::Result<()> {
        if text.is_empty() {
            return Ok(());
        }
        if self.width.is_some() {
            let _guard = mcpp::base::telemetry::follow_status::clear_status_line();
            self.out.write_all(&escape_bytes(text))?;
            return self.out.flush();
        }
        self.out.write_all(text)?;
        self.out.flush()
    }

    fn write_json(&self, row: &ResultRow, out: &mut Vec<u8>) {
        let start = out.len();
        // Every member starts with a comma; the first comma is replaced by the opening brace.
        for (name, value) in self.columns.iter().zip(row.values()) {
            match value {
                Value::Missing => {}
                Value::Json(record) if name == WHOLE_RECORD => {
                    json::members(record, |member| {
                        let key = &record[member.key.0..member.key.1];
                        if key.is_empty() || self.columns.iter().all(|name| name.as_bytes() != key) {
                            out.push(b',');
                            out.extend_from_slice(&record[member.key.0 - 1..member.value.1]);
                        }
                    });
                }
                value => {
                    out.push(b',');
                    ndjson::value(Value::Text(name.as_bytes()), out);
                    out.push(b':');
                    ndjson::value(value, out);
                }
            }
        }
        out.resize(out.len().max(start + 1), 0);
        out[start] = b'{';
        out.extend_from_slice(b"}\n");
    }

    fn write_csv_header(&mut self, out: &mut Vec<u8>) {
        if !std::mem::replace(&mut self.has_started, true) {
            self.write_csv(self.columns.iter().map(|name| Value::Text(name.as_bytes())), out);
        }
    }

    fn write_csv<'v>(&self, values: impl Iterator<Item = Value<'v>>, out: &mut Vec<u8>) {
        let start = out.len();
        for (at, value) in values.enumerate() {
            out.extend((at > 0).then_some(b','));
            match value {
                Value::Text(text) | Value::Json(text @ [b'[' | b'{', ..]) => {
                    out.extend_from_slice(text_cell(&String::from_utf8_lossy(text)).as_bytes());
                }
                Value::Time(time) if let Some(zone) = self.zone => {
                    out.extend_from_slice(
                        zone.show(time).to_rfc3339_opts(SecondsFormat::Nanos, true).as_bytes(),
                    );
                }
                other => write_value(other, out),
            }
        }
        // Readers of CSV skip an empty line.
        out.extend_from_slice(if out.len() == start { b"\"\"\n" } else { b"\n" });
    }

    fn add_to_page(&mut self, row: &ResultRow) {
        use Value::{Bytes, Duration, Float, Int, Missing};
        for (has_text, value) in self.has_text.iter_mut().zip(row.values()) {
            *has_text |= !matches!(value, Missing | Int(_) | Float(_) | Duration(_) | Bytes(_));
        }
        let length = match row.values().nth(self.bar_column).and_then(quantity) {
            Some(Int(n) | Duration(n)) => n as f64,
            Some(Bytes(n)) => n as f64,
            Some(Float(n)) => n,
            _ => 0.0,
        };
        self.page.push((row.values().map(|value| readable(value, self.zone)).collect(), length));
    }

    fn write_page(&mut self, out: &mut Vec<u8>) {
        out.extend(std::mem::replace(&mut self.has_started, true).then_some(b'\n'));
        let header = self.columns.iter().map(|name| readable(Value::Text(name.as_bytes()), None)).collect();
        let (rows, lengths): (Vec<Vec<String>>, Vec<f64>) =
            [(header, 0.0)].into_iter().chain(self.page.drain(..)).unzip();
        let has_bars = self.format == QueryFormat::Bars;
        let widths = self.fit(&rows, if has_bars { BAR_WIDTH } else { 0 });
        let to_cells = |row: Vec<String>| {
            row.iter()
                .zip(&widths)
                .map(|(text, width)| TableCell::new(&truncate_middle(text, *width)))
                .collect()
        };
        let left = self.has_text.iter().rposition(|has_text| *has_text).map_or(0, |at| at + 1);
        let text = table::plain(&Vec::from_iter(rows.into_iter().map(to_cells)), left, false);
        if !has_bars {
            return out.extend_from_slice(text.as_bytes());
        }
        let (widest, longest) =
            (text.lines().map(str::width).max(), lengths.iter().copied().fold(0.0, f64::max));
        for (line, length) in text.lines().zip(lengths) {
            let gap = " ".repeat(widest.unwrap_or(0) - line.width() + 2);
            out.extend(format!("{line}{gap}{}", bar(length / longest)).trim_end().bytes().chain(*b"\n"));
        }
    }

    /// The width of each column. The widest columns of text shrink until the terminal has `spare` columns left.
    fn fit(&self, rows: &[Vec<String>], spare: usize) -> Vec<usize> {
        let widest = |at: usize| rows.iter().map(|row| row[at].width()).max().unwrap_or(0);
        let mut widths: Vec<usize> = (0..self.columns.len()).map(widest).collect();
        let needed = widths.iter().map(|width| width + 2).sum::<usize>() + spare;
        for _ in self.width.unwrap_or(needed)..needed {
            let texts = widths.iter_mut().zip(&self.has_text).filter(|(_, has_text)| **has_text);
            let Some((width, _)) = texts.max().filter(|(width, _)| **width > MIN_CELL_WIDTH) else { break };
            *width -= 1;
        }
        widths
    }
}

/// Formats a value for a table, on one line.
fn readable(value: Value<'_>, zone: Option<DefaultZone>) -> String {
    match value {
        Value::Missing => UNKNOWN.to_owned(),
        Value::Json(list) if let Some(text) = counted_values(list) => {
            readable(Value::Text(text.as_bytes()), zone)
        }
        Value::Text(text) | Value::Escaped(text) | Value::Json(text) => {
            truncate(&human::clean(text, true).replace('\n', " "), MAX_CELL_WIDTH)
        }
        Value::Duration(nanos) => human::duration(nanos),
        Value::Bytes(count) => human::bytes(count),
        Value::Time(nanos) => {
            let digits = if nanos.rem_euclid(SECOND) < SECOND / 1000 {
                SecondsFormat::Secs
            } else {
                SecondsFormat::Millis
            };
            zone.unwrap_or(DefaultZone::Fixed(0)).show(nanos).to_rfc3339_opts(digits, true)
        }
        // Three decimals, or three significant digits if that is more.
        Value::Float(n) if n.abs() >= 0.1 => {
            format!("{n:.3}").trim_end_matches('0').trim_end_matches('.').to_owned()
        }
        Value::Float(n) => format!("{n:.2e}").parse().unwrap_or(n).to_string(),
        Value::Int(n) => n.to_string(),
        Value::Bool(yes) => yes.to_string(),
        Value::Level(level) => level.to_string(),
    }
}

/// The result of a function such as `top3`, as `search (5), pay (2)`.
fn counted_values(list: &[u8]) -> Option<String> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Counted {
        value: String,
        count: u64,
    }

    list.starts_with(b"[{\"value\":").then_some(())?;
    let all: Vec<Counted> = serde_json::from_slice(list).ok()?;
    Some(Vec::from_iter(all.iter().map(|one| format!("{} ({})", one.value, one.count))).join(", "))
}

/// Draws a share of the longest bar, in eighths of a character. Any share above zero is visible.
fn bar(share: f64) -> String {
    let eighths = (share * 8.0 * BAR_WIDTH as f64).ceil().min(8.0 * BAR_WIDTH as f64) as usize;
    let eighths = if share > 0.0 { eighths } else { 0 };
    "█".repeat(eighths / 8) + ["", "▏", "▎", "▍", "▌", "▋", "▊", "▉"][eighths % 8]
}
