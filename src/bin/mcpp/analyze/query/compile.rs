//! Checks the steps of a query, and turns them into segments.
//!
//! Until `fields`, `stats`, `sort` or `head`, a name is a field of the record. Afterwards it is a column. A computed
//! column is stored in a hidden field, and expressions are rewritten to read that. A column can therefore have any name
//! and type, even `level` or `id`, and never uncovers a field of the record.

use std::ops::Range;

use super::empty_buckets::{EmptyRuns, IfEmpty};
use super::print::QueryFormat;
use super::rows::{Buckets, ValueSource, WHOLE_RECORD};
use super::sort::Sort;
use super::stats::Stats;
use super::syntax::{Item, Piece, Step};
use super::{Collector, Query, RowStage, Segment};
use mcpp::base::config::diagnostic::Finding;
use mcpp::base::config::units::Interval;
use mcpp::base::config::{Diags, suggest};
use mcpp::base::event::field::{KNOWN, PATTERN, root_name};
use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::event::{Field, FieldType, Presence, Schema, nanos};
use mcpp::pipeline::expr::{Expr, ExprError, ValueExpr};
use mcpp::pipeline::stages::aggregate::{AccumulatorKind, AggregateFunction};
use mcpp::pipeline::stages::read_only_reason;
use mcpp::pipeline::stages::set;

/// The columns of a whole record in a table and in CSV.
const RECORD_COLUMNS: [Field; 4] = [Field::TIMESTAMP, Field::LEVEL, Field::DEPLOYMENT, Field::MESSAGE];

#[derive(Clone, Debug)]
struct Column {
    name: String,
    /// The expression or call as it was written, by which `sort` also finds the column.
    text: String,
    /// The field that holds the values.
    storage: String,
    /// [`FieldType::Json`] if it is unknown.
    ty: FieldType,
    /// `false` if the column only carries a field of the record to later steps.
    is_printed: bool,
}

impl Column {
    fn from_field(name: &str, ty: FieldType, is_printed: bool) -> Column {
        Column { name: name.to_owned(), text: name.to_owned(), storage: name.to_owned(), ty, is_printed }
    }

    fn to_source(&self) -> ValueSource {
        match self.storage.as_str() {
            WHOLE_RECORD => ValueSource::Record,
            name => Field::named(name).into(),
        }
    }
}

/// A checked expression that reads the fields in which the columns are stored.
struct Bound {
    expr: Expr,
    ty: FieldType,
    /// The field, if the expression as written is only a name.
    field: Option<Field>,
}

impl Bound {
    fn into_source(self) -> ValueSource {
        ValueExpr::from(self.expr).into()
    }
}

struct Compiler<'d> {
    diags: &'d mut Diags,
    format: QueryFormat,
    segments: Vec<Segment>,
    /// The stages of the unfinished segment.
    stages: Vec<RowStage>,
    columns: Vec<Column>,
    /// The last step that replaced the columns; `None` while rows are whole records.
    replaced_by: Option<&'static str>,
    hidden_fields: usize,
    zone: Option<DefaultZone>,
    /// The names that are read from records.
    record_fields: Vec<String>,
    /// The names that steps have given values.
    assigned: Vec<String>,
}

/// Compiles the steps. The result is meaningful only if `diags` has no errors.
pub(super) fn compile(
    steps: &[Step<'_>],
    format: QueryFormat,
    zone: Option<DefaultZone>,
    diags: &mut Diags,
) -> Query {
    let columns = match format {
        QueryFormat::Json => vec![Column::from_field(WHOLE_RECORD, FieldType::Json, true)],
        _ => RECORD_COLUMNS
            .iter()
            .filter_map(|field| field.known())
            .map(|known| Column::from_field(known.name, known.ty, true))
            .collect(),
    };
    let (segments, stages, record_fields, assigned) = Default::default();
    let mut compiler = Compiler {
        diags,
        format,
        segments,
        stages,
        columns,
        replaced_by: None,
        hidden_fields: 0,
        zone,
        record_fields,
        assigned,
    };
    for (at, step) in steps.iter().enumerate() {
        let later = &steps[at + 1..];
        match step {
            Step::Where(condition) => compiler.filter(*condition),
            Step::Set(assignments) => {
                assignments.iter().for_each(|(name, value)| compiler.set(*name, *value))
            }
            Step::Fields(items) => compiler.fields(items),
            Step::Stats { calls, keys } => compiler.stats("stats", calls, keys),
            Step::Top(limit, keys) => compiler.top(*limit, keys),
            Step::Sort(keys) => {
                let keys =
                    keys.iter().filter_map(|(key, descends)| Some((compiler.sort_key(*key)?, *descends)));
                let keys = keys.collect();
                compiler.sort(keys, usize::MAX, later);
            }
            Step::Unnest(item) => compiler.unnest(item),
            Step::Head(limit) => compiler.head(*limit, later),
        }
    }
    compiler.finish()
}

impl Compiler<'_> {
    /// Whether names are the fields of the record in the batch.
    fn reads_records(&self) -> bool {
        self.replaced_by.is_none() && self.segments.is_empty()
    }

    /// The types of the names that an expression can use.
    fn schema(&self) -> Schema {
        let mut schema = Schema::default();
        schema.open = true;
        if self.replaced_by.is_none() {
            schema.set_labels("source");
            KNOWN
                .iter()
                .for_each(|known| schema.set_known(Field::named(known.name), Presence::Maybe, known.from));
            schema.set_known(Field::MESSAGE, Presence::Always, "source");
        }
        for column in self.columns.iter().filter(|column| column.name != WHOLE_RECORD) {
            let field = Field::named(&column.name);
            if schema.get(field).is_none_or(|known| known.ty != column.ty) {
                schema.set(field, column.ty, Presence::Maybe, "set");
            }
        }
        schema
    }

    fn report(&mut self, place: Piece<'_>, problems: Vec<ExprError>) {
        for ExprError { severity, range, message, label, help } in problems {
            let range = place.start + range.start..place.start + range.end;
            self.diags.findings.push(Finding { severity, message, range, label, help });
        }
    }

    fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// The field that stores a column, or a member of one.
    fn storage_of(&self, name: &str) -> Option<String> {
        if self.reads_records() {
            return Some(name.to_owned());
        }
        let mut ends = std::iter::once(name.len()).chain(name.rmatch_indices('.').map(|(dot, _)| dot));
        ends.find_map(|end| {
            Some(format!("{}{}", self.column(&name[..end]).filter(|_| end > 0)?.storage, &name[end..]))
        })
    }

    fn report_unknown_column(&mut self, name: &str, range: Range<usize>) {
        let step = self.replaced_by.unwrap_or("sort");
        let names: Vec<&str> = self.columns.iter().map(|column| column.name.as_str()).collect();
        let help = match suggest::near_miss(name, names.iter().copied()) {
            Some(near) => format!("did you mean `{near}`?"),
            None => {
                format!("use `{}`; or add `{name}` to `{step}`, or move this before it", names.join("`, `"))
            }
        };
        self.diags.error(range, format!("there is no `{name}` after `{step}`"), "not a column", Some(help));
    }

    /// Rewrites an expression so that it reads the fields in which the columns are stored.
    fn rewrite(&mut self, place: Piece<'_>, expr: &Expr) -> Option<Expr> {
        let (mut text, mut copied, mut is_valid) = (String::new(), 0, true);
        for (name, range) in expr.field_names() {
            if self.replaced_by.is_none()
                && !self.assigned.iter().any(|own| root_name(own) == root_name(name))
            {
                self.record_fields.push(name.to_owned());
            }
            let (before, written) = (&place.text[..range.start], &place.text[range.clone()]);
            let in_query = place.start + range.start..place.start + range.end;
            let is_in_template = before.trim_end().ends_with('{') || written.starts_with(['"', '\'']);
            let replacement = match (self.storage_of(name), self.storage_of("message")) {
                (Some(storage), _) if storage == name => continue,
                (Some(storage), _) if !is_in_template => format!("`{storage}`"),
                (Some(storage), _) if written.trim() == name => storage,
                (Some(_), _) => {
                    let help = Some("join the parts with `+`".to_owned());
                    self.diags.error(in_query, "a template with escapes cannot read columns", "here", help);
                    return None;
                }
                (None, Some(message)) if name == PATTERN && !is_in_template => {
                    format!("pattern(`{message}`)")
                }
                (None, _) => {
                    self.report_unknown_column(name, in_query);
                    is_valid = false;
                    continue;
                }
            };
            text.extend([&place.text[copied..range.start], &replacement]);
            copied = range.end;
        }
        text += &place.text[copied..];
        let rewritten = Expr::parse(text.as_str()).map_err(|problems| {
            self.diags.error(place.range(), &problems[0].message, "here", problems[0].help.clone());
        });
        rewritten.ok().filter(|_| is_valid)
    }

    /// Parses an expression; returns it as written and as rewritten.
    fn parse(&mut self, place: Piece<'_>) -> Option<(Expr, Expr)> {
        let written = Expr::parse(place.text).map_err(|problems| self.report(place, problems)).ok()?;
        let rewritten = self.rewrite(place, &written)?;
        Some((written, rewritten))
    }

    fn value(&mut self, place: Piece<'_>) -> Option<Bound> {
        let (written, expr) = self.parse(place)?;
        let written = ValueExpr::from(written);
        let (ty, problems) = written.check(&self.schema());
        self.report(place, problems);
        Some(Bound { expr, ty: ty.unwrap_or(FieldType::Json), field: written.as_field() })
    }

    fn new_storage(&mut self) -> String {
        self.hidden_fields += 1;
        format!("$column{}", self.hidden_fields)
    }

    fn filter(&mut self, place: Piece<'_>) {
        let Some((written, expr)) = self.parse(place) else { return };
        self.report(place, written.check(&self.schema()));
        self.stages.push(RowStage::Filter(expr));
    }

    fn set(&mut self, name: Piece<'_>, place: Piece<'_>) {
        let value = self.value(place);
        let mut column =
            Column::from_field(name.text, value.as_ref().map_or(FieldType::Json, |value| value.ty), true);
        if self.reads_records() {
            if let Some(reason) = read_only_reason(name.text) {
                let (message, help) =
                    (format!("`{}` cannot be set: {reason}", name.text), "choose another name");
                self.diags.error(name.range(), message, "protected field", Some(help.to_owned()));
            }
            let found = Some(column.ty).filter(|ty| *ty != FieldType::Json);
            match set::stored_type(Field::named(name.text), found) {
                Ok(ty) => column.ty = ty,
                Err((message, help)) => self.diags.error(place.range(), message, "type mismatch", Some(help)),
            }
            // In JSON, the whole record has the field.
            column.is_printed = self.format != QueryFormat::Json;
        } else {
            column.storage = self.new_storage();
            // As in a record, a missing result leaves the old value.
            let old = self.column(name.text).and_then(|old| Expr::parse(&*format!("`{}`", old.storage)).ok());
            self.stages.extend(old.map(|old| RowStage::Set(column.storage.clone(), old)));
        }
        self.stages.extend(value.map(|value| RowStage::Set(column.storage.clone(), value.expr)));
        self.add_column(column);
    }

    fn unnest(&mut self, item: &Item<'_>) {
        let (listed, list) = self.item(item);
        let name = item.name.map_or(listed.name.rsplit('.').next().unwrap_or_default(), |name| name.text);
        let mut column = Column::from_field(name, FieldType::Json, true);
        if !self.reads_records() {
            column.storage = self.new_storage();
        } else if Field::named(name).known().is_some() {
            let help = Some("choose another name with `as`".to_owned());
            self.diags.error(
                item.name.unwrap_or(item.value).range(),
                format!("`{name}` is a built-in field"),
                "here",
                help,
            );
        } else {
            column.is_printed = self.format != QueryFormat::Json;
        }
        self.stages.extend(list.map(|list| RowStage::Unnest(column.storage.clone(), list.expr)));
        self.add_column(column);
    }

    /// Adds a column, or replaces the one of its name.
    fn add_column(&mut self, column: Column) {
        self.assigned.push(column.name.clone());
        let is_member =
            |other: &Column| other.name.strip_prefix(&column.name).is_some_and(|rest| rest.starts_with('.'));
        self.columns.retain(|other| other.is_printed || !is_member(other));
        match self.columns.iter_mut().find(|old| old.name == column.name) {
            Some(old) => *old = column,
            None => self.columns.push(column),
        }
    }

    /// Replaces the columns. Each comes with its item, and is named after its field or function so far.
    fn replace_columns(&mut self, step: &'static str, mut columns: Vec<(Item<'_>, Column)>) {
        for (item, column) in &mut columns {
            column.text = item.value.text.to_owned();
            item.name.inspect(|name| name.text.clone_into(&mut column.name));
        }
        let names: Vec<String> = columns.iter().map(|(_, column)| column.name.clone()).collect();
        self.columns.clear();
        for (item, mut column) in columns {
            if item.name.is_none() && names.iter().filter(|name| **name == column.name).count() > 1 {
                column.name.clone_from(&column.text);
            }
            if self.column(&column.name).is_some() {
                let (message, help) =
                    (format!("two columns are named `{}`", column.name), "name one with `as`");
                let range = item.name.unwrap_or(item.value).range();
                self.diags.error(range, message, "the second", Some(help.to_owned()));
            }
            self.columns.push(column);
        }
        self.replaced_by = Some(step);
    }

    /// Checks an item. Returns its column, which has no storage yet.
    fn item(&mut self, item: &Item<'_>) -> (Column, Option<Bound>) {
        let value = self.value(item.value);
        let name = match (value.as_ref().and_then(|value| value.field), item.call) {
            (Some(field), _) => field.name(),
            (None, Some((function, _))) => function.text,
            (None, None) => item.value.text,
        };
        (Column::from_field(name, value.as_ref().map_or(FieldType::Json, |value| value.ty), true), value)
    }

    fn fields(&mut self, items: &[Item<'_>]) {
        let mut columns = Vec::new();
        for item in items {
            let (mut column, value) = self.item(item);
            match value.as_ref().and_then(|value| self.storage_of(value.field?.name())) {
                Some(storage) => column.storage = storage,
                None => {
                    column.storage = self.new_storage();
                    self.stages.extend(value.map(|value| RowStage::Set(column.storage.clone(), value.expr)));
                }
            }
            columns.push((*item, column));
        }
        self.replace_columns("fields", columns);
    }

    /// The source of the rows' times, if they have any.
    fn time(&self) -> Option<ValueSource> {
        self.storage_of("timestamp").map(|storage| Field::named(&storage).into())
    }

    fn key(&mut self, item: &Item<'_>) -> (Column, Option<ValueSource>) {
        let Ok(Interval(length)) = Interval::parse(item.value.text) else {
            let (column, value) = self.item(item);
            return (column, value.map(Bound::into_source));
        };
        if length.is_zero() {
            self.diags.error(
                item.value.range(),
                "a time bucket cannot be empty",
                "here",
                Some("write 5m".into()),
            );
        }
        if self.time().is_none() {
            self.report_unknown_column("timestamp", item.value.range());
        }
        let source = self.time().map(|time| {
            ValueSource::Bucket(Box::new(time), Buckets { length: nanos(length), zone: self.zone })
        });
        (Column::from_field("timestamp", FieldType::Time, true), source)
    }

    /// Checks a call; returns its function, its input and the type of its result.
    fn call(
        &mut self,
        name: Piece<'_>,
        argument: Piece<'_>,
    ) -> Option<(AggregateFunction, Option<ValueSource>, FieldType)> {
        let has_argument = !argument.text.is_empty();
        let form = if has_argument { format!("{}(input)", name.text) } else { name.text.to_owned() };
        let function = AggregateFunction::parse(name.text, &form);
        let mut function =
            function.map_err(|(message, help)| self.diags.error(name.range(), message, "here", help)).ok()?;
        if argument.text == "*" {
            let help = Some("write count() to count rows, or name a field".to_owned());
            self.diags.error(argument.range(), "`*` is not a field", "here", help);
            return None;
        }
        let input = if has_argument { Some(self.value(argument)?) } else { None };
        let wants_numbers = function.accumulator.wants_numbers();
        // Text that is not a built-in field may be a number, like the result of `capture`.
        let input_type = input.as_ref().map(|input| match input.ty {
            FieldType::Text if wants_numbers && input.field.and_then(Field::known).is_none() => {
                FieldType::Json
            }
            ty => ty,
        });
        function.field = has_argument.then(|| argument.text.to_owned());
        let ty = function.result_type(input_type).map_err(|message| {
            let help = Some("use a number, such as `tool.duration`, or count with count(…)".to_owned());
            self.diags.error(argument.range(), message, "not numeric", help);
        });
        let is_unknown = wants_numbers && input_type == Some(FieldType::Json);
        Some((function, input.map(Bound::into_source), if is_unknown { FieldType::Json } else { ty.ok()? }))
    }

    fn stats(&mut self, step: &'static str, calls: &[Item<'_>], keys: &[Item<'_>]) {
        let (mut stats, mut columns, mut inputs) = (Stats::default(), Vec::new(), Vec::new());
        for item in keys {
            let (column, source) = self.key(item);
            stats.keys.extend(source);
            columns.push((*item, column));
        }
        for item in calls {
            let (name, argument) = item.call.expect("the parser accepts only calls");
            let mut column = Column::from_field(name.text, FieldType::Json, true);
            if let Some((function, input, ty)) = self.call(name, argument) {
                // Several percentiles of one input share their accumulator.
                let wanted = (function.accumulator, argument.text);
                let at = inputs.iter().position(|input| *input == wanted).unwrap_or_else(|| {
                    inputs.push(wanted);
                    stats.inputs.push((function.accumulator, input));
                    inputs.len() - 1
                });
                stats.functions.push((function, at));
                column.ty = ty;
            }
            if name.text == "rate" {
                stats.time = self.time();
            }
            columns.push((*item, column));
        }
        self.replace_columns(step, columns);
        if let Some(Segment { collector: Collector::Stats(previous), .. }) = self.segments.last_mut() {
            previous.is_unordered = stats.ignores_order();
        }
        self.end_segment(Collector::Stats(stats));
    }

    fn top(&mut self, limit: usize, keys: &[Item<'_>]) {
        let piece = |text| Piece { text, start: keys[0].value.start };
        let count = Item { value: piece("count()"), call: Some((piece("count"), piece(""))), name: None };
        self.stats("top", &[count], keys);
        let by_count = self.columns.last().map(|count| (count.to_source(), true));
        self.sort(Vec::from_iter(by_count), limit, &[]);
    }

    fn sort_key(&mut self, place: Piece<'_>) -> Option<ValueSource> {
        let is_call = place.text.ends_with(')');
        match self.columns.iter().find(|column| is_call && column.text == place.text) {
            Some(column) => Some(column.to_source()),
            None => self.value(place).map(Bound::into_source),
        }
    }

    fn head(&mut self, limit: usize, later: &[Step<'_>]) {
        let changes_rows = self.stages.iter().any(|stage| !matches!(stage, RowStage::Set(..)));
        match self.segments.last_mut().map(|segment| &mut segment.collector) {
            Some(Collector::Sort(sort)) if !changes_rows => sort.limit = sort.limit.min(limit),
            _ => self.sort(Vec::new(), limit, later),
        }
    }

    fn sort(&mut self, keys: Vec<(ValueSource, bool)>, limit: usize, later: &[Step<'_>]) {
        if self.reads_records() {
            self.carry_fields(later);
        }
        let keeps_input_order = keys.is_empty() || !self.segments.is_empty();
        let values = self.columns.iter().map(Column::to_source).collect();
        self.end_segment(Collector::Sort(Sort { keys, keeps_input_order, limit, values }));
    }

    /// Makes columns of the record's fields that later steps read, and removes the columns that they discard.
    fn carry_fields(&mut self, later: &[Step<'_>]) {
        let (schema, mut places, mut names) = (self.schema(), Vec::new(), Vec::new());
        for step in later {
            match step {
                Step::Where(condition) => places.push(*condition),
                Step::Set(assignments) => {
                    places.extend(assignments.iter().map(|(_, value)| *value));
                    names.extend(assignments.iter().map(|(name, _)| name.text.to_owned()));
                }
                Step::Sort(keys) => places.extend(keys.iter().map(|(key, _)| *key)),
                Step::Unnest(item) => places.push(item.value),
                Step::Head(_) => {}
                Step::Fields(items) | Step::Top(_, items) | Step::Stats { keys: items, .. } => {
                    places.extend(items.iter().map(|item| item.value));
                    if let Step::Stats { calls, .. } = step {
                        places.extend(calls.iter().filter_map(|call| Some(call.call?.1)));
                    }
                    self.columns.clear();
                    names.push("timestamp".to_owned());
                    break;
                }
            }
        }
        for expr in places.iter().filter_map(|place| Expr::parse(place.text).ok()) {
            names.extend(expr.field_names().into_iter().map(|(name, _)| name.to_owned()));
        }
        for name in names {
            if self.column(&name).is_none() {
                let ty = schema.get(Field::named(&name)).map_or(FieldType::Json, |field| field.ty);
                self.columns.push(Column::from_field(&name, ty, false));
            }
        }
    }

    /// Ends the segment with a collector that has one value per column.
    fn end_segment(&mut self, collector: Collector) {
        let outputs: Vec<String> = (0..self.columns.len()).map(|_| self.new_storage()).collect();
        self.columns
            .iter_mut()
            .zip(&outputs)
            .for_each(|(column, storage)| column.storage.clone_from(storage));
        self.segments.push(Segment { stages: std::mem::take(&mut self.stages), collector, outputs });
    }

    /// For people, if the printed rows are all groups of a `stats` by time.
    fn empty_runs(&self) -> Option<EmptyRuns> {
        let Segment { collector: Collector::Stats(stats), outputs, .. } = self.segments.last()? else {
            return None;
        };
        let has_all_rows = self.stages.iter().all(|stage| matches!(stage, RowStage::Set(..)));
        if !has_all_rows || matches!(self.format, QueryFormat::Json | QueryFormat::Csv) {
            return None;
        }

        let (_, storage) = stats.keys.iter().zip(outputs).find(|(key, _)| key.buckets().is_some())?;
        let column = self.columns.iter().position(|column| column.storage == *storage)?;
        let if_empty = |column: &Column| {
            let at = outputs.iter().position(|storage| *storage == column.storage);
            match at.map(|at| at.checked_sub(stats.keys.len()).map(|at| stats.functions[at].0.accumulator)) {
                Some(None) => IfEmpty::Key,
                Some(Some(AccumulatorKind::Count | AccumulatorKind::Different)) => IfEmpty::Zero,
                _ => IfEmpty::Missing,
            }
        };
        let has_results = !self.diags.has_errors() && self.columns.len() > stats.keys.len();
        has_results.then(|| EmptyRuns::new(column, self.columns.iter().map(if_empty).collect()))
    }

    fn finish(mut self) -> Query {
        use FieldType::{Bool, Level, Text, Time};
        self.columns.retain(|column| column.is_printed);
        let bar = self.columns.iter().rposition(|column| !matches!(column.ty, Text | Time | Level | Bool));
        if self.format == QueryFormat::Bars && bar.is_none() && !self.diags.has_errors() {
            let help = Some("count something, as in: stats count() by level".to_owned());
            self.diags.error(0..0, "bars need a column of numbers", "this query has none", help);
        }
        let empty_runs = self.empty_runs();
        self.end_segment(Collector::Print(self.columns.iter().map(Column::to_source).collect()));
        let columns = self.columns.into_iter().map(|column| column.name).collect();
        Query {
            segments: self.segments,
            zone: self.zone,
            record_fields: self.record_fields,
            format: self.format,
            columns,
            bar_column: bar.unwrap_or(0),
            empty_runs,
        }
    }
}
