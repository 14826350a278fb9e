//! Collects the pages of the admin API's lists.
//!
//! Always true: a response that is not marked as a page is the whole list. An older server sends one,
//! and behind a load balancer it may do so after the pages of a newer one.

use minikv_admin::http::buckets::AllBuckets;
use minikv_admin::http::groups::UserGroups;
use minikv_admin::http::identity::{AccessKeys, Policies, Users};
use minikv_admin::http::providers::SignInSessions;
use minikv_admin::http::quotas::AllUsage;
use minikv_admin::http::replication::Links;
use minikv_admin::http::tenants::TenantList;
use minikv_config::Environment;
use minikv_service::tenancy::audit::verify::Verified;
use minikv_service::tenancy::paging::{END, FIRST, NEXT_PAGE, PAGE};
use serde::de::DeserializeOwned;

use super::{CliClient, ClientCall};
use crate::connection::{ConnectionArgs, Prefer, ServerConnection};
use crate::exit::Failure;

pub(crate) trait Paged: DeserializeOwned {
    fn append(&mut self, page: Self);
}

macro_rules! paged {
    ($($list:ident.$field:ident),*) => {
        $(impl Paged for $list {
            fn append(&mut self, page: Self) {
                self.$field.extend(page.$field);
            }
        })*
    };
}

paged!(
    AccessKeys.access_keys,
    AllBuckets.buckets,
    Links.replication,
    Policies.policies,
    SignInSessions.sessions,
    TenantList.tenants,
    UserGroups.groups,
    Users.users
);

impl Paged for AllUsage {
    fn append(&mut self, page: Self) {
        for tenant in page.tenants {
            match self.tenants.last_mut() {
                Some(last) if last.quota.name == tenant.quota.name => {
                    last.buckets.extend(tenant.buckets)
                }
                _ => self.tenants.push(tenant),
            }
        }
    }
}

impl Paged for Verified {
    fn append(&mut self, page: Self) {
        self.add_page(page);
    }
}

impl CliClient {
    pub(crate) async fn send_paged<T: Paged>(&self, call: ClientCall) -> Result<T, Failure> {
        let (mut token, mut earlier) = (FIRST.to_owned(), None::<T>);
        loop {
            let (headers, body) = self.send(call.clone().header(PAGE, token)).await?;
            let mut list = CliClient::parse_json(&body)?;
            let Some(next) = headers.get(NEXT_PAGE) else {
                return Ok(list);
            };
            if let Some(mut earlier) = earlier {
                earlier.append(list);
                list = earlier;
            }
            if next == END {
                return Ok(list);
            }
            token = String::from_utf8_lossy(next.as_bytes()).into_owned();
            earlier = Some(list);
        }
    }
}

/// Reads a list from the server that `target` names.
pub(crate) async fn read_list<T: Paged>(
    target: &ConnectionArgs,
    call: ClientCall,
) -> Result<T, Failure> {
    let target = ServerConnection::find(target, &Environment::of_process(), Prefer::Environment)?;
    CliClient::admin(target)?
        .send_paged(call.service("minikv"))
        .await
}
