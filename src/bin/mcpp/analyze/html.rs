//! The report as one self-contained web page.
//!
//! * Log text enters the page only as JSON in which every `<` is escaped, so it cannot end its element.
//! * The page's Content-Security-Policy allows its own script and styles, and no request.
//!
//! `web/check --write` builds `html/page.html` from `web/report/`. `web/shared/data.ts` describes the same data.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Number;

use super::report::{CallBucket, Report};
use mcpp::base::event::{MILLISECOND, Nanos, SECOND};

const PAGE: &str = include_str!("html/page.html");
const PLACEHOLDER: &str = "{{data}}";

/// A bucket's number since 1970, its calls, its failed calls, and each duration followed by its count.
type CallCell = (i64, u64, u64, Vec<Number>);

#[derive(Serialize)]
struct PageData<'a> {
    title: &'a str,
    report: &'a Report,
    step_ms: i64,
    short_names: &'a BTreeMap<String, String>,
    /// In the order of `report.tools`.
    tool_series: Vec<Vec<CallCell>>,
    /// The number and count of each bucket, in the order of `report.error_groups`.
    group_series: Vec<Vec<(i64, u64)>>,
}

/// Renders the page. `title` names the inputs.
pub fn render(report: &Report, title: &str) -> String {
    let json = serde_json::to_string(&page_data(report, title)).expect("a report has only text keys");
    PAGE.replacen(PLACEHOLDER, &json.replace('<', "\\u003c"), 1)
}

/// The data from which a page draws a report.
pub fn page_data<'a>(report: &'a Report, title: &'a str) -> impl Serialize + 'a {
    // The page selects whole seconds. It adds up the cells that share a number.
    let step = report.step.max(SECOND);
    let number = |start: Nanos| start.div_euclid(step);
    let cell = |bucket: &CallBucket| -> CallCell {
        let durations = bucket.durations.iter().flat_map(|&(ns, count)| [short_millis(ns), count.into()]);
        (number(bucket.start), bucket.calls, bucket.errors, durations.collect())
    };
    PageData {
        title,
        report,
        step_ms: step / MILLISECOND,
        short_names: &report.short_names,
        tool_series: report.tools.iter().map(|tool| tool.series.iter().map(cell).collect()).collect(),
        group_series: (report.error_groups.iter())
            .map(|group| group.series.iter().map(|&(start, count)| (number(start), count)).collect())
            .collect(),
    }
}

/// A duration in milliseconds with three significant digits. Durations make up most of a large page.
fn short_millis(ns: Nanos) -> Number {
    let unit = 10_i64.pow(ns.checked_ilog10().unwrap_or(0).saturating_sub(2));
    let rounded = ns.saturating_add(unit / 2) / unit * unit;
    if rounded % MILLISECOND == 0 {
        return (rounded / MILLISECOND).into();
    }
    Number::from_f64(rounded as f64 / MILLISECOND as f64).expect("an integer is finite")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::report::ToolRow;
    use super::*;
    use mcpp::base::event::MINUTE;

    /// The text that a browser takes as the content of the data element.
    fn embedded(page: &str) -> &str {
        let start = PAGE.find(PLACEHOLDER).unwrap();
        page[start..].split('<').next().unwrap()
    }

    #[test]
    fn series_have_bucket_numbers_and_short_durations() {
        let durations = vec![(0, 1), (310_400, 2), (12_460_000, 3), (1_234_567_890, 4)];
        let series = vec![CallBucket { start: -2 * MINUTE, calls: 10, errors: 5, durations }];
        let tools = vec![ToolRow { series, ..ToolRow::default() }];
        let page = render(&Report { tools, step: MINUTE, ..Report::default() }, "");
        let data: Value = serde_json::from_str(embedded(&page)).unwrap();
        assert_eq!(data["step_ms"], 60_000);
        assert_eq!(data["tool_series"], json!([[[-2, 10, 5, [0, 1, 0.31, 2, 12.5, 3, 1230, 4]]]]));
    }

    proptest::proptest! {
        #[test]
        fn text_stays_inside_the_data(text in r#"(</script>|<!--|<script>|\{\{data\}\}|\\|"|.){0,12}"#) {
            let tools = vec![ToolRow { tool: Some(text.clone()), ..ToolRow::default() }];
            let page = render(&Report { tools, ..Report::default() }, &text);
            let data: Value = serde_json::from_str(embedded(&page)).unwrap();
            assert_eq!([&data["title"], &data["report"]["tools"][0]["tool"]], [&text; 2]);
        }
    }
}
