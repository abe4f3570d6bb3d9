//! Forwards librdkafka's log to mcpp's own.

use rdkafka::config::RDKafkaLogLevel;

/// Logs one librdkafka line. Errors and warnings are lowered to debug, because the affected source or sink reports
/// broker failures itself, with their consequences.
pub fn log(level: RDKafkaLogLevel, facility: &str, text: &str) {
    match level {
        RDKafkaLogLevel::Emerg | RDKafkaLogLevel::Alert | RDKafkaLogLevel::Critical => {
            tracing::error!(target: "mcpp::librdkafka", facility, "{text}");
        }
        RDKafkaLogLevel::Error | RDKafkaLogLevel::Warning => {
            tracing::debug!(target: "mcpp::librdkafka", facility, "{text}");
        }
        _ => tracing::trace!(target: "mcpp::librdkafka", facility, "{text}"),
    }
}
