//! Converts metrics to the classic Prometheus text format, for clients that do not request
//! OpenMetrics.
//!
//! Only the family metadata differs: a counter's name includes `_total`, an info is a gauge, and
//! there are no `# UNIT` or `# EOF` lines.

/// Converts OpenMetrics text to the classic format.
pub(crate) fn classic(open: &str) -> String {
    let mut text = String::with_capacity(open.len());
    // Hold the HELP line until the TYPE line, which determines the family's name.
    let mut help = "";
    for line in open.lines() {
        if let Some(head) = line.strip_prefix("# HELP ") {
            help = head.split_once(' ').map_or("", |(_, words)| words);
        } else if let Some(head) = line.strip_prefix("# TYPE ") {
            let (name, kind) = head.split_once(' ').unwrap_or((head, "untyped"));
            let (end, kind) = match kind {
                "counter" => ("_total", "counter"),
                "info" => ("_info", "gauge"),
                "unknown" => ("", "untyped"),
                kind => ("", kind),
            };
            text.push_str(&format!(
                "# HELP {name}{end} {help}\n# TYPE {name}{end} {kind}\n"
            ));
        } else if !line.starts_with('#') {
            text.push_str(line);
            text.push('\n');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_metric_family_is_converted_to_the_classic_format() {
        let open = "\
# HELP minikv_build Version of the server
# TYPE minikv_build info
minikv_build_info{version=\"1\"} 1
# HELP minikv_requests Requests
# TYPE minikv_requests counter
minikv_requests_total{api=\"#x\"} 7
# HELP minikv_seconds Time
# TYPE minikv_seconds histogram
# UNIT minikv_seconds seconds
minikv_seconds_sum 2.5
# EOF
";
        let classic_text = "\
# HELP minikv_build_info Version of the server
# TYPE minikv_build_info gauge
minikv_build_info{version=\"1\"} 1
# HELP minikv_requests_total Requests
# TYPE minikv_requests_total counter
minikv_requests_total{api=\"#x\"} 7
# HELP minikv_seconds Time
# TYPE minikv_seconds histogram
minikv_seconds_sum 2.5
";
        assert_eq!(classic(open), classic_text);
    }
}
