//! Checks that an import fits into the destination's free space and quotas, before anything is copied.

use http::Method;
use indicatif::HumanBytes;
use minikv_admin::quotas::{AllUsage, Quota};
use minikv_admin::summary::StoreSummary;
use minikv_model::object::name::split_tenant;
use serde_json::Value;

use super::transfer::is_transient;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;
use minikv_client::{CliClient, ClientCall};

/// Free space is accurate to about a tenth, and the source may be using the same disks.
pub const USABLE_PERCENT: u64 = 90;

/// What the missing versions add.
#[derive(Clone, Copy, Default, PartialEq)]
pub struct Needs {
    pub bytes: u64,
    pub versions: u64,
}

fn sum<'a>(all: impl Iterator<Item = &'a Needs>) -> Needs {
    all.fold(Needs::default(), |sum, needs| Needs {
        bytes: sum.bytes + needs.bytes,
        versions: sum.versions + needs.versions,
    })
}

/// `needs` names the destination buckets. What cannot be read causes only a warning.
pub async fn check(
    admin: &Result<CliClient, Failure>,
    needs: &[(&str, Needs)],
    output: Output,
) -> Result<(), Failure> {
    let total = sum(needs.iter().map(|(_, needs)| needs));
    if total == Needs::default() {
        return Ok(());
    }
    let (space, quotas) = match admin {
        Ok(admin) => futures::join!(in_space(admin, total), in_quotas(admin, needs)),
        Err(failure) => (Err(failure.clone()), Ok(Vec::new())),
    };
    let mut shortages = Vec::new();
    for (what, found) in [("free space", space), ("quotas", quotas)] {
        match found {
            Ok(found) => shortages.extend(found),
            Err(failure) => {
                let advice = match &failure.fix {
                    _ if is_transient(&failure) => "check --http-endpoint",
                    Some(fix) => fix,
                    None => "make sure that the import fits",
                };
                let text = format!("cannot check the destination's {what}: {}", failure.what);
                output.hint(&text, advice);
            }
        }
    }
    if shortages.is_empty() {
        return Ok(());
    }
    let what = format!("the import does not fit: {}", shortages.join("; "));
    let fix = "add space, raise the quota, or copy less with --bucket or --prefix\nif the destination compresses the objects enough, add --no-space-check";
    Err(Failure::new(Exit::Precondition, what).fix(fix))
}

pub fn admin_call(name: &str) -> ClientCall {
    let call = ClientCall::new(Method::GET).service("minikv");
    call.path("/admin/v1").part(name)
}

async fn in_space(admin: &CliClient, total: Needs) -> Result<Vec<String>, Failure> {
    let call = admin_call("summary").query("passive", "true");
    let summary: StoreSummary = admin.send_json(call).await?;
    let unknown = || Failure::new(Exit::Failure, "the server does not know it");
    let free = summary.space.free_bytes.ok_or_else(unknown)?;
    let shortage = (total.bytes > free / 100 * USABLE_PERCENT).then(|| {
        format!(
            "it needs {}, and may use {USABLE_PERCENT}% of the free space, which is {}",
            HumanBytes(total.bytes),
            HumanBytes(free)
        )
    });
    Ok(Vec::from_iter(shortage))
}

async fn in_quotas(admin: &CliClient, needs: &[(&str, Needs)]) -> Result<Vec<String>, Failure> {
    let usage: AllUsage = admin.send_paged(admin_call("usage")).await?;
    let identity: Value = admin.send_json(admin_call("whoami")).await?;
    let own_tenant = identity["tenant"].as_str().unwrap_or_default();
    Ok(exceeded_quotas(&usage, own_tenant, needs))
}

fn exceeded_quotas(usage: &AllUsage, own_tenant: &str, needs: &[(&str, Needs)]) -> Vec<String> {
    let (mut found, mut of_tenants) = (Vec::new(), Vec::new());
    for (into, needs) in needs {
        let named = split_tenant(into);
        let tenants = usage.tenants.iter();
        let mut tenants = tenants.filter(|it| named.is_none_or(|(name, _)| it.quota.name == name));
        let is_meant = |name: &str| match named {
            Some((_, bucket)) => name == bucket || split_tenant(name) == named,
            None => name == *into,
        };
        let existing = tenants.find_map(|tenant| {
            let bucket = tenant.buckets.iter().find(|it| is_meant(&it.name))?;
            found.extend(shortage("bucket", bucket, *needs));
            Some(tenant.quota.name.as_str())
        });
        let tenant = existing.or(named.map(|(name, _)| name));
        of_tenants.push((tenant.unwrap_or(own_tenant), needs));
    }
    for tenant in &usage.tenants {
        let own = of_tenants.iter().filter(|it| it.0 == tenant.quota.name);
        found.extend(shortage("tenant", &tenant.quota, sum(own.map(|it| it.1))));
    }
    found
}

fn shortage(kind: &str, quota: &Quota, needs: Needs) -> Option<String> {
    let left = |limit: Option<u64>, used: u64, needed: u64| {
        Some(limit?.saturating_sub(used)).filter(|left| *left < needed)
    };
    let (needed, left) = match left(quota.limit_bytes, quota.bytes, needs.bytes) {
        Some(left) => (
            HumanBytes(needs.bytes).to_string(),
            HumanBytes(left).to_string(),
        ),
        None => {
            let left = left(quota.limit_objects, quota.objects, needs.versions)?;
            (format!("{} objects", needs.versions), left.to_string())
        }
    };
    let name = &quota.name;
    Some(format!(
        "{kind} {name} needs {needed}, and its quota has {left} left"
    ))
}
