//! Finds stored policies that AWS and MinIO would interpret differently, or whose Deny is not supported.

use http::Method;
use minikv_admin::identity::Policies;
use minikv_model::auth::policy::Dialect;
use minikv_service::tenancy::identity::list::PolicyLine;

use super::Finding;
use minikv_client::connection::ServerConnection;
use minikv_client::exit::Failure;
use minikv_client::{CliClient, ClientCall};

/// Checks the stored policies. Reports nothing if the key is not allowed to list them or the server
/// is unreachable, which other checks report.
pub async fn look(target: &ServerConnection) -> Vec<Finding> {
    let listed: Result<Policies, Failure> = async {
        let call = ClientCall::new(Method::GET).path("/admin/v1/policies");
        let client = CliClient::admin(target.clone())?;
        client.send_paged(call.service("minikv")).await
    }
    .await;
    let policies = listed.map_or_else(|_| Vec::new(), |listed| listed.policies);
    policies.iter().filter_map(finding).collect()
}

fn finding(policy: &PolicyLine) -> Option<Finding> {
    let (name, dialect) = (&policy.name, policy.dialect);
    let tenant = policy.tenant.as_ref().filter(|name| *name != "default");
    let tenant = tenant.map_or_else(String::new, |tenant| format!(" of tenant {tenant}"));
    if let Some(why) = &policy.ignored_denial {
        return Some(Finding::warns(
            "policies",
            format!("policy {name}{tenant} has a Deny that a new policy cannot have: {why}"),
            "correct the policy, and store it again with minikv policy put",
        ));
    }
    let difference = policy.dialect_difference.as_ref()?;
    let what = format!("policy {name}{tenant} is evaluated in the {dialect} dialect; {difference}");
    Some(match dialect {
        Dialect::Minio => Finding::ok("policies", what),
        Dialect::Aws => Finding::warns(
            "policies",
            what,
            "name buckets and actions explicitly; or, if it was written for MinIO, create it again with minikv policy put --dialect minio",
        ),
    })
}
