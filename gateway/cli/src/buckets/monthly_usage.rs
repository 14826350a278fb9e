//! `minikv usage --month`: shows what each tenant stored and transferred, for invoices.
//!
//! Always true: a spreadsheet does not run a name in the CSV as a formula, or read it as a number.

use std::collections::BTreeMap;

use clap::Args;
use http::Method;
use minikv_admin::metering::ROUTE;
use minikv_service::tenancy::metering::{MeteredTenant, MeteringReport, Month};
use serde_json::json;

use crate::operations::cluster::ask;
use minikv_client::ClientCall;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::{Output, note};

const COLUMNS: [&str; 6] = [
    "tenant",
    "gb_months",
    "bytes_in",
    "bytes_out",
    "reads",
    "writes",
];

#[derive(Args, Debug)]
pub(crate) struct MonthArgs {
    /// Show each tenant's storage, traffic and requests in this month (UTC), such as 2027-01
    #[arg(long, value_name = "YYYY-MM")]
    pub month: Option<Month>,
    /// Print the month as CSV
    #[arg(long, requires = "month")]
    pub csv: bool,
}

pub async fn run(
    target: &ConnectionArgs,
    month: Month,
    is_csv: bool,
    output: Output,
) -> Result<(), Failure> {
    if is_csv && output.json {
        let what = "--csv cannot be used with --json";
        return Err(Failure::new(Exit::Usage, what));
    }
    let call = ClientCall::new(Method::GET)
        .path(ROUTE)
        .query("month", &month.to_string());
    let report: MeteringReport = ask(target, call).await?;
    let format = if is_csv { csv } else { table };
    output.answer(|| format(&report.tenants), || json!(report))?;
    if !output.json {
        for warning in &report.warnings {
            note(format!("warning: {warning}"));
        }
        if !report.complete && report.warnings.is_empty() {
            note(format!(
                "note: {month} is not complete yet; the last 30 seconds of other servers may be missing"
            ));
        }
    }
    Ok(())
}

fn cells(name: String, row: &MeteredTenant) -> [String; 6] {
    [
        name,
        format!("{:.9}", row.gb_months),
        row.traffic.bytes_in.to_string(),
        row.traffic.bytes_out.to_string(),
        row.traffic.reads.to_string(),
        row.traffic.writes.to_string(),
    ]
}

fn table(tenants: &[MeteredTenant]) -> String {
    let mut lines = vec![COLUMNS.map(str::to_owned)];
    for row in tenants {
        let suffix = if row.deleted { " (deleted)" } else { "" };
        lines.push(cells(format!("{}{suffix}", row.tenant), row));
    }
    let widths: [usize; 6] =
        std::array::from_fn(|at| lines.iter().map(|line| line[at].len()).fold(0, usize::max));
    let mut text = String::new();
    for line in &lines {
        text += &format!("{:1$}", line[0], widths[0]);
        for (cell, width) in line.iter().zip(widths).skip(1) {
            text += &format!("  {cell:>width$}");
        }
        text.push('\n');
    }
    text
}

/// No two rows have the same name, so that no tenant is billed for an earlier one.
fn csv(tenants: &[MeteredTenant]) -> String {
    let mut uses: BTreeMap<&str, usize> = BTreeMap::new();
    for row in tenants {
        *uses.entry(&row.tenant).or_default() += 1;
    }
    let mut text = format!("{}\n", COLUMNS.join(","));
    for row in tenants {
        let mut name = row.tenant.clone();
        if row.deleted && uses[row.tenant.as_str()] > 1 {
            name += &format!(" (deleted tenant {})", row.id);
        }
        text += &cells(csv_text(&name), row).join(",");
        text.push('\n');
    }
    text
}

/// Formulas, numbers and most dates begin with something other than a letter. An apostrophe keeps
/// them text.
fn csv_text(name: &str) -> String {
    let is_word = name.starts_with(|first: char| first.is_ascii_alphabetic());
    let text = format!("{}{name}", if is_word { "" } else { "'" });
    if text.contains([',', ';', '"', '\t', '\r', '\n']) {
        return format!("\"{}\"", text.replace('"', "\"\""));
    }
    text
}

#[cfg(test)]
mod tests {
    use minikv_service::tenancy::metering::TrafficCounts;

    use super::*;

    #[test]
    fn guide_shows_the_real_table() {
        let row =
            |name: &str, gb_months, [bytes_in, bytes_out, reads, writes]: [u64; 4]| MeteredTenant {
                tenant: name.to_owned(),
                id: 2,
                deleted: name == "zoo",
                gb_months,
                traffic: TrafficCounts {
                    bytes_in,
                    bytes_out,
                    reads,
                    writes,
                },
            };
        let text = table(&[
            row("acme", 12.5, [4_000_000_000, 9_500_000_000, 81_234, 5_120]),
            row("zoo", 0.25, [300_000_000, 0, 12, 40]),
        ]);
        let guide = include_str!("../../../../docs/guides/invoices.md");
        assert!(guide.contains(&text), "{text}");
    }

    #[test]
    fn csv_marks_a_deleted_tenant_only_if_its_name_was_reused() {
        let rows = [("acme", 7, true), ("acme", 9, false), ("zoo", 8, true)];
        let text = csv(&rows.map(|(name, id, deleted)| MeteredTenant {
            tenant: name.to_owned(),
            id,
            deleted,
            ..MeteredTenant::default()
        }));
        let names = Vec::from_iter(text.lines().filter_map(|line| line.split(',').next()));
        assert_eq!(names, ["tenant", "acme (deleted tenant 7)", "acme", "zoo"]);
    }

    #[test]
    fn names_stay_text_in_the_csv() {
        for (name, cell) in [
            ("acme", "acme"),
            ("a+b@c", "a+b@c"),
            ("-2+3", "'-2+3"),
            ("+1", "'+1"),
            ("@SUM", "'@SUM"),
            ("007", "'007"),
            ("=A(\"b\",1)", "\"'=A(\"\"b\"\",1)\""),
        ] {
            assert_eq!(csv_text(name), cell);
        }
    }
}
