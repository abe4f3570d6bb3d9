//! `mcpp alerts send-test`: sends a test alert to receivers, regardless of routes and silences.

use clap::Args;

use crate::cli::alert_files::AlertFiles;
use crate::cli::{CommandResult, DONE, fail, print};
use mcpp::base::config::suggest;

const EXAMPLES: &str = "\
Examples:
  mcpp alerts send-test slack
  mcpp alerts send-test oncall heartbeat --alerts alerts.yaml

The test alert is critical. In PagerDuty it pages, and stays open until you resolve it.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct SendTestArgs {
    /// Receiver names, as listed by `mcpp alerts check`, or `heartbeat`.
    #[arg(value_name = "RECEIVER", required = true)]
    receivers: Vec<String>,
    #[command(flatten)]
    files: AlertFiles,
}

pub(super) fn run(args: &SendTestArgs) -> CommandResult {
    let config = args.files.load()?.notify;
    let mut code = DONE;
    for name in &args.receivers {
        code = code.max(match config.send_test(name) {
            Some(Ok(())) => print(&format!("{name}: sent\n")),
            Some(Err(cause)) => fail(format!("{name}: {cause}")).print(),
            None => {
                let help = suggest::help(name, config.destination_names());
                let help =
                    help.as_deref().unwrap_or("name its file with --alerts, --config or --alert-config");
                fail(format!("unknown receiver `{name}`; {help}")).print()
            }
        });
    }
    Ok(code)
}
