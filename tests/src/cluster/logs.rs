//! Collects the logs of simulated nodes, with the simulated time and the node's name
//! (`simulate --log`).
//!
//! Always true: logging does not affect a simulation.

use std::fmt;
use std::sync::Arc;

use minikv_sim::outside_scopes;
use parking_lot::Mutex;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::FmtContext;
use tracing_subscriber::fmt::format::{FormatEvent, FormatFields, Writer};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

use super::trace::{now, seconds};

#[derive(Clone, Debug, Default)]
pub struct Logs {
    written: Arc<Mutex<Vec<u8>>>,
}

struct SimLogFormat;

impl<S, N> FormatEvent<S, N> for SimLogFormat
where
    S: tracing::Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &tracing::Event<'_>,
    ) -> fmt::Result {
        outside_scopes(|who| {
            let (level, target) = (event.metadata().level(), event.metadata().target());
            write!(writer, "[{:>11}] {who}: {level} {target}: ", seconds(now()))
        })?;
        context.format_fields(writer.by_ref(), event)?;
        writeln!(writer)
    }
}

impl std::io::Write for Logs {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.written.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Logs {
    /// Starts collecting in this process. `filter` is as in `RUST_LOG`, for example
    /// `minikv_cluster=debug`.
    ///
    /// # Errors
    /// If the filter is invalid, or logs are already being collected.
    pub fn collect(filter: &str) -> Result<Logs, String> {
        let filter = filter.parse::<EnvFilter>();
        let filter = filter.map_err(|error| error.to_string())?;
        let logs = Logs::default();
        let to = logs.clone();
        let layer = tracing_subscriber::fmt::layer()
            .with_ansi(false)
            .event_format(SimLogFormat)
            .with_writer(move || to.clone());
        let collecting = tracing_subscriber::registry().with(filter).with(layer);
        collecting.try_init().map_err(|error| error.to_string())?;
        Ok(logs)
    }

    /// Merges the trace and the log lines by time.
    pub fn merged(&self, trace: &[String]) -> Vec<String> {
        let written = String::from_utf8_lossy(&self.written.lock()).into_owned();
        let mut lines: Vec<String> = trace.to_vec();
        lines.extend(written.lines().map(str::to_owned));
        // Every line begins with a fixed-width timestamp.
        let time = |line: &String| line.get(..13).unwrap_or_default().to_owned();
        lines.sort_by_key(time);
        lines
    }
}
