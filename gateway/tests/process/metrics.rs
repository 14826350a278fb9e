//! Every metric of a minikv, as a scrape describes it.
#![allow(dead_code, reason = "each test reads another part")]

use std::collections::{BTreeMap, BTreeSet};

use minikv_admin::metrics::Metrics;
use minikv_node::drives::DriveMetrics;
use minikv_service::ops::replication::Replicated;
use minikv_service::outbound::Delivered;

use crate::process::{Server, http};

/// A family of series under one name.
pub struct Metric {
    /// As queries write it: counters with `_total`, the build with `_info`.
    pub name: String,
    pub kind: String,
    pub help: String,
    pub labels: BTreeMap<String, BTreeSet<String>>,
}

/// All metrics of a server that has handled an S3 request.
pub fn of(server: &Server) -> Vec<Metric> {
    let (status, scraped) = http(
        &server.http,
        "GET",
        "/metrics",
        &[("Accept", "application/openmetrics-text")],
        b"",
    );
    assert_eq!(status, 200);
    let mut metrics = families(&scraped);
    // A server exposes these only if it has drives, has rejected a request or has sent events.
    let others = Metrics::default();
    others.slow_down();
    others.snapshots(Some(Default::default()));
    others.drives(DriveMetrics {
        drives: vec![Default::default()],
        ..DriveMetrics::default()
    });
    others.notifications(&[Delivered::default()]);
    others.replication(&[Replicated::default()]);
    for metric in families(&others.text().unwrap()) {
        if metrics.iter().all(|known| known.name != metric.name) {
            metrics.push(metric);
        }
    }
    metrics
}

fn families(text: &str) -> Vec<Metric> {
    let mut families: Vec<Metric> = Vec::new();
    for line in text.lines() {
        if let Some(line) = line.strip_prefix("# HELP ") {
            let (name, help) = line.split_once(' ').unwrap();
            families.push(Metric {
                name: name.to_owned(),
                kind: String::new(),
                help: help.trim_end_matches('.').to_owned(),
                labels: BTreeMap::new(),
            });
        } else if let Some(line) = line.strip_prefix("# TYPE ") {
            let kind = line.split_once(' ').unwrap().1;
            let metric = families.last_mut().unwrap();
            metric.kind = kind.to_owned();
            metric.name.push_str(match kind {
                "counter" => "_total",
                "info" => "_info",
                _ => "",
            });
        } else if let Some((_, rest)) = line.split_once('{') {
            let labels = rest.rsplit_once('}').unwrap().0;
            for label in labels.split("\",") {
                let (name, value) = label.split_once("=\"").unwrap();
                let values = families.last_mut().unwrap().labels.entry(name.to_owned());
                let value = value.trim_end_matches('"').to_owned();
                values.or_default().insert(value);
            }
        }
    }
    families
}
