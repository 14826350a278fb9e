//! `mc admin info`: the servers and their usage.

use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};

use super::AdminReply;
use super::port::{Admin, MinioAdminError, Path};

/// `endpoint` is the address at which the client reaches this server.
pub async fn info(
    admin: &Admin,
    endpoint: &str,
    region: &str,
) -> Result<AdminReply, MinioAdminError> {
    let get = |name| {
        let path = Path::of(&[name]);
        async move { admin.ask(Method::GET, &path, Bytes::new()).await }
    };
    let status = get("status").await?;
    // Some callers are allowed to see the status but not the cluster or usage. Also, a standalone
    // server has no cluster.
    let cluster = get("cluster").await.unwrap_or_default();
    let mut usage = UsageTotals::default();
    let mut add = |tenants: Value, _| {
        usage.add(&tenants);
        Ok(())
    };
    let listed = admin
        .each_page(&Path::of(&["usage"]), "tenants", &mut add)
        .await;
    // A degraded cluster still lists its nodes. Totals of only some pages would be wrong.
    if usage.last_tenant.is_some() || listed.as_ref().is_err_and(|error| error.code == "SlowDown") {
        listed?;
    }
    Ok(AdminReply::Json(
        described(&status, &cluster, &usage, endpoint, region).to_string(),
    ))
}

fn list<'a>(of: &'a Value, name: &str) -> &'a [Value] {
    of[name].as_array().map_or(&[], Vec::as_slice)
}

#[derive(Default)]
struct UsageTotals {
    buckets: usize,
    objects: u64,
    bytes: u64,
    /// A tenant with many buckets is repeated on the next page.
    last_tenant: Option<Value>,
}

impl UsageTotals {
    fn add(&mut self, tenants: &Value) {
        for tenant in tenants.as_array().into_iter().flatten() {
            self.buckets += list(tenant, "buckets").len();
            if self.last_tenant.as_ref() != Some(&tenant["name"]) {
                self.objects += tenant["objects"].as_u64().unwrap_or_default();
                self.bytes += tenant["bytes"].as_u64().unwrap_or_default();
                self.last_tenant = Some(tenant["name"].clone());
            }
        }
    }
}

fn described(
    status: &Value,
    cluster: &Value,
    usage: &UsageTotals,
    endpoint: &str,
    region: &str,
) -> Value {
    let number = |of: &Value, name: &str| of[name].as_u64().unwrap_or_default();
    let disk = &status["disk"];
    let (total, free) = (number(disk, "capacity_bytes"), number(disk, "free_bytes"));
    let mut servers = vec![json!({
        "state": if status["ready"] == true { "online" } else { "initializing" },
        "endpoint": endpoint,
        "uptime": status["uptime_seconds"],
        "version": format!("minikv {}", status["version"].as_str().unwrap_or_default()),
        "drives": [{
            "state": "ok",
            "totalspace": total,
            "usedspace": total.saturating_sub(free),
            "availspace": free,
            "pool_index": -1,
            "set_index": -1,
            "disk_index": -1,
        }],
    })];
    let others = list(cluster, "nodes").iter();
    let others = others.filter(|node| node["id"] != cluster["this"] && node["state"] != "gone");
    servers.extend(others.map(|node| {
        let state = if node["connected"] == true {
            "online"
        } else {
            "offline"
        };
        let version = "see `minikv cluster status`";
        json!({ "state": state, "endpoint": node["address"], "version": version })
    }));
    json!({
        "mode": "online",
        "region": region,
        "deploymentID": status["node"],
        "buckets": { "count": usage.buckets },
        // Counts all versions, as quotas do.
        "objects": { "count": usage.objects },
        "usage": { "size": usage.bytes },
        "backend": { "backendType": "FS" },
        "servers": servers,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info_lists_every_server_and_the_totals() {
        let status = json!({
            "version": "0.1.0", "ready": true, "uptime_seconds": 7, "disk": { "capacity_bytes": 10, "free_bytes": 4 },
        });
        let cluster = json!({
            "this": 1,
            "nodes": [
                { "id": 1, "state": "active", "connected": true },
                { "id": 2, "state": "active", "connected": false, "address": "b:9002" },
                { "id": 3, "state": "gone", "connected": false, "address": "c:9002" },
            ],
        });
        let mut usage = UsageTotals::default();
        let continued = json!([{ "name": "a", "bytes": 5, "objects": 6, "buckets": [{}] }]);
        usage.add(&continued);
        usage.add(&continued);
        usage.add(&json!([{ "name": "b", "bytes": 1, "objects": 1, "buckets": [] }]));
        let info = described(&status, &cluster, &usage, "a:9000", "us-east-1");
        let states: Vec<_> = list(&info, "servers")
            .iter()
            .map(|server| (&server["endpoint"], &server["state"]))
            .collect();
        assert_eq!(
            states,
            [
                (&json!("a:9000"), &json!("online")),
                (&json!("b:9002"), &json!("offline"))
            ]
        );
        assert_eq!(info["servers"][0]["drives"][0]["usedspace"], 6);
        let counts = ["buckets", "objects"].map(|name| info[name]["count"].as_u64());
        assert_eq!(counts, [Some(2), Some(7)]);
        assert_eq!(info["usage"]["size"], 6);
        // A caller that may see only the status.
        let info = described(
            &status,
            &Value::Null,
            &UsageTotals::default(),
            "a:9000",
            "us-east-1",
        );
        assert_eq!(info["buckets"]["count"], 0);
    }
}
