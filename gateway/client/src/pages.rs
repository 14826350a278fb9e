//! Collects the pages of the admin API's lists.

use http::Method;
use minikv_admin::buckets::AllBuckets;
use minikv_admin::groups::UserGroups;
use minikv_admin::identity::{AccessKeys, Policies, Users};
use minikv_admin::paths::TENANTS;
use minikv_admin::providers::SignInSessions;
use minikv_admin::quotas::AllUsage;
use minikv_admin::replication::Links;
use minikv_admin::tenants::TenantList;
use minikv_config::Environment;
use minikv_service::tenancy::audit::verify::Verified;
use minikv_service::tenancy::identity::list::ListedTenant;
use minikv_service::tenancy::paging::{END, FIRST, NEXT_PAGE, PAGE};
use serde::de::DeserializeOwned;

use super::{CliClient, ClientCall};
use crate::connection::{ConnectionArgs, Prefer, ServerConnection};
use crate::exit::Failure;

pub trait Paged: DeserializeOwned {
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
    pub async fn send_paged<T: Paged>(&self, call: ClientCall) -> Result<T, Failure> {
        let (mut token, mut earlier) = (FIRST.to_owned(), None::<T>);
        loop {
            let (headers, body) = self.send(call.clone().header(PAGE, token)).await?;
            let mut list = CliClient::parse_json(&body)?;
            if let Some(mut earlier) = earlier {
                earlier.append(list);
                list = earlier;
            }
            let Some(next) = headers.get(NEXT_PAGE).filter(|next| *next != END) else {
                return Ok(list);
            };
            token = String::from_utf8_lossy(next.as_bytes()).into_owned();
            earlier = Some(list);
        }
    }
}

/// Reads a list from the server that `target` names.
pub async fn read_list<T: Paged>(target: &ConnectionArgs, call: ClientCall) -> Result<T, Failure> {
    let target = ServerConnection::find(target, &Environment::of_process(), Prefer::Environment)?;
    CliClient::admin(target)?
        .send_paged(call.service("minikv"))
        .await
}

pub async fn tenants(target: &ConnectionArgs) -> Result<Vec<ListedTenant>, Failure> {
    let list: TenantList = read_list(target, ClientCall::new(Method::GET).path(TENANTS)).await?;
    Ok(list.tenants)
}
