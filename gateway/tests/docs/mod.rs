//! Pages under `docs/` that are generated from the program: settings, commands and metrics.

use crate::process::golden;

mod cli;
mod configuration;
mod metrics;

const COMMAND: &str = "\
The pages are written from the code. To write them again:
  UPDATE_DOCS=1 cargo test -p minikv --test integration docs::";

const NOTE: &str = "<!-- Written from the code by `UPDATE_DOCS=1 cargo test -p minikv --test integration docs::`. -->";

fn compare(page: &str, now: &str) {
    golden::compare(page, now, "UPDATE_DOCS", COMMAND);
}

#[test]
fn configuration_page_matches_the_settings() {
    compare("docs/reference/configuration.md", &configuration::page());
}

#[test]
fn cli_page_matches_the_commands() {
    compare("docs/reference/cli-reference.md", &cli::page());
}

#[test]
fn metrics_page_matches_the_server_metrics() {
    compare("docs/reference/metrics.md", &metrics::page());
}
