//! The result of the rules, and its words in each view.

use super::phrases::tool_name;
use mcpp::base::event::Nanos;
use mcpp::mcp::calls::counts::Service;

/// A rule that can find something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Rule {
    /// The container should serve and does not run.
    Down,
    /// The container has exited, and the engine is about to start it.
    Restarting,
    /// The container does not run, and has not failed.
    Stopped,
    /// The container keeps crashing.
    CrashLoop,
    /// The container has restarted recently, and is not in a crash loop.
    Restarted,
    /// One of its processes was recently killed for lack of memory, or it has crashed at its heap limit.
    OutOfMemory,
    /// The server does not answer probes, or fails them.
    NotAnswering,
    /// The engine's health check fails or is starting.
    HealthCheck,
    /// CPU or memory usage is near its limit.
    Usage,
    /// Many calls of the deployment fail, including those with the caller's mistakes.
    ToolErrors,
    /// One tool keeps failing, or serves no call.
    ToolFailing,
    /// Clients try, and the server serves none.
    RequestsRefused,
    /// The server does not start, or fails its handshake.
    StartFailing,
    /// The server offers other tools than before.
    ToolsChanged,
    /// One tool is slower than usual.
    Slower,
    /// A template lacks its usual calls.
    Silent,
    /// A redeployed template has stopped logging calls or durations.
    CoverageLost,
    /// A group has fewer live replicas in rotation than it should.
    ReplicasMissing,
    /// A canary was taken out of traffic.
    CanaryFailing,
    /// Logs fill their file system.
    LogDisk,
    /// The container engine is unreachable, or does not answer for one container.
    Blind,
    /// A monitor's alert fires, which the view has not found itself.
    Alert,
}

impl Rule {
    /// The name of the alert that reports it.
    pub fn alert_name(self) -> &'static str {
        match self {
            Rule::Restarting | Rule::Stopped => "down",
            Rule::HealthCheck => "health_critical",
            Rule::Restarted | Rule::Usage | Rule::ToolErrors => "health_warning",
            Rule::Blind => "mcpp_blind",
            other => other.into(),
        }
    }
}

/// The [incident](super::incidents) of a finding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incident {
    /// The same for all findings of one server and cause.
    pub id: String,
    /// The names of its tools; empty if it has only one.
    pub tools: String,
}

/// How bad a finding is, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// The state is unknown, because the container engine is unreachable.
    Lost,
    /// The server is broken.
    Down,
    /// The server runs but does not answer.
    Hung,
    /// The server runs, but one of its tools fails, or all its clients do.
    Failing,
    /// The server works, but was broken recently or may break soon.
    Warning,
    /// The server was stopped by request, against its restart policy or with an error code.
    Halted,
    /// The container does not run, and need not.
    Idle,
}

impl Severity {
    /// The health level, the dashboard's word, and the severity of an alert.
    fn words(self) -> (HealthLevel, &'static str, &'static str) {
        match self {
            Severity::Lost => (HealthLevel::Unknown, "LOST", "critical"),
            Severity::Down => (HealthLevel::Critical, "DOWN", "critical"),
            Severity::Hung => (HealthLevel::Critical, "HANG", "critical"),
            Severity::Failing => (HealthLevel::Warning, "WARN", "critical"),
            Severity::Warning => (HealthLevel::Warning, "WARN", "warning"),
            Severity::Halted => (HealthLevel::Critical, "stop", "warning"),
            Severity::Idle => (HealthLevel::Unknown, "stop", "warning"),
        }
    }

    /// The level in `mcpp status` and `mcp_deployment_status`.
    pub fn level(self) -> HealthLevel {
        self.words().0
    }

    /// The word in the dashboard. Upper case asks for attention, with or without colour.
    pub fn label(self) -> &'static str {
        self.words().1
    }

    /// The label `severity` of an alert.
    pub fn alert_severity(self) -> &'static str {
        self.words().2
    }
}

/// A deployment's health level, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HealthLevel {
    /// Running without problems.
    #[default]
    Healthy,
    /// Cannot be determined.
    Unknown,
    /// Needs attention.
    Warning,
    /// Down or about to go down.
    Critical,
}

impl HealthLevel {
    /// The word of `mcpp status`, and the value of `mcp_deployment_status`.
    fn words(self) -> (&'static str, f64) {
        match self {
            HealthLevel::Healthy => ("healthy", 1.0),
            HealthLevel::Unknown => ("unknown", -1.0),
            HealthLevel::Warning => ("warning", 0.5),
            HealthLevel::Critical => ("critical", 0.0),
        }
    }

    /// The name used in output.
    pub fn as_str(self) -> &'static str {
        self.words().0
    }

    /// The value of `mcp_deployment_status`.
    pub fn as_number(self) -> f64 {
        self.words().1
    }
}

/// The thing that a finding is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The deployment with this name.
    Deployment(String),
    /// The tool with this name in all deployments of the service. The name is empty if the log does not give it.
    Tool(String),
    /// All deployments of the service.
    Service,
    /// The file system at this mount point.
    Disk(String),
    /// A container engine.
    Engine,
}

/// Something that a rule has found.
#[derive(Clone, Debug, PartialEq)]
pub struct Finding {
    /// The rule.
    pub rule: Rule,
    /// How bad it is.
    pub severity: Severity,
    /// The template and team; empty for a disk or an engine.
    pub service: Service,
    /// The thing that it is about.
    pub subject: Subject,
    /// Its start, if the data shows it.
    pub since: Option<Nanos>,
    /// One line without the subject's deployment or template: `search fails, 6 of 6 since 03:05`.
    pub why: String,
    /// The causes in the log's words, one per line, most frequent first. Secrets are masked.
    pub cause: String,
    /// Why a logged line is taken for the cause; empty if none is.
    pub evidence: String,
    /// The incident that it is a part of.
    pub incident: Option<Incident>,
    /// The condition is too weak to report, but not over: it only keeps an alert firing.
    pub is_marginal: bool,
}

/// A finding about the tool `name`, whose message starts with that name.
pub(super) fn about_tool(
    rule: Rule,
    severity: Severity,
    service: &Service,
    name: &str,
    problem: &str,
) -> Finding {
    let why = format!("{} {problem}", tool_name(name));
    Finding::new(rule, severity, service, Subject::Tool(name.to_owned()), why)
}

impl Finding {
    /// Creates a finding without a start or cause.
    pub fn new(rule: Rule, severity: Severity, service: &Service, subject: Subject, why: String) -> Finding {
        let service = service.clone();
        Finding {
            rule,
            severity,
            service,
            subject,
            since: None,
            why,
            cause: String::new(),
            evidence: String::new(),
            incident: None,
            is_marginal: false,
        }
    }

    /// Whether its words are those of an incident of several tools.
    pub fn has_several_tools(&self) -> bool {
        self.incident.as_ref().is_some_and(|incident| !incident.tools.is_empty())
    }

    /// The tool, if it is about one.
    pub fn tool(&self) -> Option<&str> {
        if let Subject::Tool(name) = &self.subject { Some(name) } else { None }
    }
}

/// The findings about one deployment, worst first.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Health(pub Vec<Finding>);

impl Health {
    /// The worst level of all findings.
    pub fn level(&self) -> HealthLevel {
        self.0.iter().map(|finding| finding.severity.level()).max().unwrap_or_default()
    }

    /// Describes the findings of the worst level.
    pub fn reasons(&self) -> Vec<&str> {
        self.worst().map(|finding| finding.why.as_str()).collect()
    }

    /// The share of failed calls says nothing more than an incident.
    fn worst(&self) -> impl Iterator<Item = &Finding> {
        let has_incident = self.0.iter().any(|finding| finding.incident.is_some());
        self.0.iter().filter(move |finding| {
            finding.severity.level() == self.level() && !(has_incident && finding.rule == Rule::ToolErrors)
        })
    }

    /// The causes of those findings, without repetitions. Among several findings, a tool's cause starts with its name.
    pub fn causes(&self) -> Vec<String> {
        let worst = Vec::from_iter(self.worst());
        let mut causes = Vec::new();
        for finding in &worst {
            for line in finding.cause.lines().filter(|line| !line.is_empty()) {
                let cause = match &finding.subject {
                    Subject::Tool(name) if worst.len() > 1 && !finding.has_several_tools() => {
                        format!("{}: {line}", tool_name(name))
                    }
                    _ => line.to_owned(),
                };
                if !causes.contains(&cause) {
                    causes.push(cause);
                }
            }
        }
        causes
    }

    /// The finding of a rule.
    pub fn of(&self, rule: Rule) -> Option<&Finding> {
        self.0.iter().find(|finding| finding.rule == rule)
    }
}
