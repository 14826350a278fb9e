//! Checks that every metric used by the dashboards and alerts exists.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// The words in a text that look like our metric names.
fn metrics(text: &str) -> BTreeSet<String> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let words = text.split(|c: char| !is_part(c));
    let ours = words.filter(|word| word.starts_with("minikv_") || word.starts_with("process_"));
    // A histogram has three series.
    let names = ours.map(|word| {
        let ends = ["_bucket", "_sum", "_count"];
        let name = ends.iter().find_map(|end| word.strip_suffix(end));
        name.unwrap_or(word).to_owned()
    });
    names.collect()
}

/// docs/reference/metrics.md is generated from the metrics in the code.
#[test]
fn dashboards_and_alerts_use_only_metrics_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let read = |path: &str| fs::read_to_string(root.join(path)).unwrap();
    let known = metrics(&read("docs/reference/metrics.md"));
    for file in ["alerts.yml", "grafana/dashboard.json"] {
        let used = metrics(&read(&format!("docker/observability/{file}")));
        assert!(used.len() > 5, "{file} names metrics");
        let unknown: Vec<_> = used.difference(&known).collect();
        assert!(
            unknown.is_empty(),
            "{file} uses metrics that are not in docs/reference/metrics.md: {unknown:?}"
        );
    }
}

/// Helm reads only files inside the chart.
#[test]
fn chart_has_the_same_alerts() {
    assert!(
        include_str!("../../../docker/observability/alerts.yml")
            == include_str!("../../../packaging/helm/minikv/files/alerts.yml"),
        "copy docker/observability/alerts.yml to packaging/helm/minikv/files"
    );
}
