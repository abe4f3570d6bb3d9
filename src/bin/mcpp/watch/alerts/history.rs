//! The alerts that have ended, for `mcpp alerts --since`.
//!
//! A monitor appends them to a file of JSON lines, whose first line has the time from which it is complete. The file loses its
//! older half at [`MAX_BYTES`]. A kill may repeat or tear a line, which a reader skips.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::alert::{Alert, LAST_FAILURE, TOOLS};
use mcpp::base::event::{Nanos, time};
use mcpp::base::sorting::SharedSort as _;
use mcpp::pipeline::checkpoint::data_dir;

const FILE: &str = "history.ndjson";

/// About 10,000 alerts.
const MAX_BYTES: u64 = 8 << 20;

#[derive(Serialize, Deserialize)]
struct Head {
    version: u64,
    since: Nanos,
}

/// The content of one file.
pub struct AlertHistory {
    /// No alert that has ended since then is missing, apart from times in which the monitor did not run.
    pub since: Nanos,
    /// In the order of their ends.
    pub alerts: Vec<Alert>,
}

impl AlertHistory {
    /// Reads the history in a monitor's directory; `None` if it has none yet.
    pub fn read(dir: &Path) -> io::Result<Option<AlertHistory>> {
        let bytes = match fs::read(dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let mut lines = bytes.split(|byte| *byte == b'\n');
        let head = lines.next().and_then(|line| serde_json::from_slice::<Head>(line).ok());
        let alerts: Vec<Alert> = lines.filter_map(|line| serde_json::from_slice(line).ok()).collect();
        let since = head.map(|head| head.since).or_else(|| alerts.first()?.ends_at);
        Ok(since.map(|since| AlertHistory { since, alerts }))
    }

    fn write(&self, dir: &Path) -> io::Result<()> {
        let mut bytes = serde_json::to_vec(&Head { version: 1, since: self.since })?;
        append_lines(&self.alerts, &mut bytes)?;
        data_dir::replace(&dir.join(FILE), &bytes)
    }
}

/// Each line begins with its newline, so that a torn one spoils no other.
fn append_lines(alerts: &[Alert], out: &mut Vec<u8>) -> io::Result<()> {
    for alert in alerts {
        out.push(b'\n');
        serde_json::to_writer(&mut *out, alert)?;
    }
    Ok(())
}

/// Adds the alerts that have ended at `now`. The first call starts the history.
pub(super) fn append(dir: &Path, ended: &[Alert], now: Nanos) -> io::Result<()> {
    let path = dir.join(FILE);
    if !path.exists() {
        AlertHistory { since: now, alerts: Vec::new() }.write(dir)?;
    }
    if ended.is_empty() {
        return Ok(());
    }

    let (mut file, mut lines) = (File::options().append(true).open(&path)?, Vec::new());
    append_lines(ended, &mut lines)?;
    file.write_all(&lines)?;
    if file.metadata()?.len() > MAX_BYTES
        && let Some(AlertHistory { mut alerts, .. }) = AlertHistory::read(dir)?
    {
        let since = alerts.drain(..alerts.len() / 2).filter_map(|alert| alert.ends_at).max();
        AlertHistory { since: since.unwrap_or(now), alerts }.write(dir)?;
    }
    Ok(())
}

/// The alerts of one cause that have fired together, or any other alert.
pub struct PastIncident {
    /// The alert that describes it best.
    pub alert: Alert,
    /// Its start.
    pub start: Nanos,
    /// Its last failure, or else the end of its alerts; `None` while one fires.
    pub end: Option<Nanos>,
    /// The end of its last alert.
    resolved_at: Nanos,
}

/// Joins ended and firing alerts to incidents, oldest first.
pub fn to_incidents(mut alerts: Vec<Alert>) -> Vec<PastIncident> {
    alerts.shared_sort_by_key(|alert| alert.starts_at);
    let (mut all, mut latest) = (Vec::<PastIncident>::new(), BTreeMap::new());
    for alert in alerts {
        let last_failure =
            alert.annotation(LAST_FAILURE).and_then(|text| time::parse_rfc3339(text.as_bytes()));
        let end = alert
            .ends_at
            .map(|end| last_failure.unwrap_or(end).clamp(alert.starts_at, end.max(alert.starts_at)));
        let resolved_at = alert.ends_at.unwrap_or(Nanos::MAX);

        let mut labels = alert.labels.clone();
        labels.remove("severity");
        let key = alert.incident().map_or_else(|| format!("{labels:?}"), str::to_owned);
        let Some(known) = latest
            .get(&key)
            .map(|at: &usize| &mut all[*at])
            .filter(|known| alert.starts_at <= known.resolved_at)
        else {
            latest.insert(key, all.len());
            all.push(PastIncident { start: alert.starts_at, end, resolved_at, alert });
            continue;
        };

        known.end = known.end.zip(end).map(|(own, other)| own.max(other));
        known.resolved_at = known.resolved_at.max(resolved_at);
        let rank = |alert: &Alert| (alert.is_critical(), alert.annotation(TOOLS).map(str::len));
        if rank(&alert) > rank(&known.alert) {
            known.alert = alert;
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::super::alert::INCIDENT;
    use super::*;

    fn alert(tool: &str, incident: &str, starts_at: Nanos, ends_at: Option<Nanos>) -> Alert {
        let annotations = [(INCIDENT.to_owned(), incident.to_owned())].into();
        Alert {
            labels: [("tool".to_owned(), tool.to_owned())].into(),
            annotations,
            starts_at,
            ends_at,
            cause: None,
        }
    }

    #[test]
    fn alerts_of_one_cause_are_one_incident_while_they_overlap_and_a_torn_line_costs_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let first = [
            alert("a", "401", 10, Some(30)),
            alert("b", "401", 12, Some(40)),
            alert("c", "disk", 11, Some(20)),
        ];
        append(dir.path(), &first, 5).unwrap();
        File::options().append(true).open(dir.path().join(FILE)).unwrap().write_all(b"\n{\"lab").unwrap();
        append(dir.path(), &[first[2].clone(), alert("a", "401", 50, Some(60))], 60).unwrap();

        let AlertHistory { since, mut alerts } = AlertHistory::read(dir.path()).unwrap().unwrap();
        alerts.push(alert("b", "401", 55, None));
        let periods = Vec::from_iter(to_incidents(alerts).iter().map(|one| (one.start, one.end)));
        assert_eq!((since, periods), (5, vec![(10, Some(40)), (11, Some(20)), (50, None)]));
    }
}
