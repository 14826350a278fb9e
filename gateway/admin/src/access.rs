//! The authenticated caller of the HTTP port, and what it may do.
//!
//! Elsewhere: checking a request against the route table (`guard`).

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use minikv_base::ids::TenantId;
pub(super) use minikv_http::access_error::{AccessError, denied, refused};
pub use minikv_http::gate::Gate;
pub(super) use minikv_http::gate::now;
pub(super) use minikv_http::peer::client_address;
pub use minikv_http::peer::{Peer, is_local};
use minikv_model::auth::action::Action;
use minikv_model::auth::caller as auth;
use minikv_model::auth::condition_values::ObjectContext;
use minikv_model::auth::permit::{AccessTarget, Decision, Reason, decide, permit};
use minikv_model::auth::principal::{Principal, PrincipalRole};
use minikv_model::auth::suspension::Suspended;
use minikv_service::admin_error::refusal;
use minikv_service::tenancy::identity::access_keys::KeyScope;
use minikv_service::tenancy::identity::rights::Rights;

pub(super) const MAX_BODY_BYTES: usize = 1 << 20;

/// The authenticated caller, stored as an extension of the request and of its response.
#[derive(Clone, Debug)]
pub(crate) struct Administrator {
    pub principal: Arc<Principal>,
    /// Whether the caller may perform this action on all tenants.
    pub(super) all_tenants: bool,
    pub(super) key_scope: KeyScope,
}

impl Administrator {
    /// A caller without administrative permissions.
    pub(super) fn named(principal: Arc<Principal>) -> Administrator {
        Administrator {
            principal,
            all_tenants: false,
            key_scope: KeyScope::SelfService,
        }
    }

    pub fn rights(&self) -> Rights<'_> {
        Rights {
            principal: &self.principal,
            all_tenants: self.all_tenants,
        }
    }

    /// The tenant that the caller is limited to. `None` means all tenants.
    pub fn only(&self) -> Option<TenantId> {
        (!self.all_tenants).then_some(self.principal.tenant)
    }
}

/// Replaces a denial whose reason is a suspension with one that says so.
pub(super) fn naming_suspension(response: Response, caller: &auth::Caller) -> Response {
    match caller.suspension_denial() {
        Some(suspended) if response.status() == StatusCode::FORBIDDEN => refusal(
            StatusCode::FORBIDDEN,
            Suspended::CODE,
            &suspended.to_string(),
        ),
        _ => response,
    }
}

/// Whether the caller may perform this action on the server itself.
pub(super) fn may(caller: &auth::Caller, action: Action) -> bool {
    match caller.role {
        PrincipalRole::Root => true,
        PrincipalRole::Member => {
            let target = AccessTarget::Service { bucket: None };
            permit(caller, action, &target, ObjectContext::default()).is_ok()
        }
        _ => false,
    }
}

/// Whether the caller may manage its own access keys. The error says why not.
pub(super) fn self_service(caller: &auth::Caller) -> Result<(), &'static str> {
    if !caller
        .member
        .as_ref()
        .is_some_and(|member| member.profile.self_service_keys)
    {
        return Err("self-service for access keys is turned off for you");
    }
    let rights = Rights {
        principal: caller,
        all_tenants: false,
    };
    if !rights.is_whole() {
        return Err("a key or token that expires or is restricted cannot manage other keys");
    }
    let target = AccessTarget::Service { bucket: None };
    match decide(
        caller,
        Action::ManageUsers,
        &target,
        ObjectContext::default(),
    ) {
        Decision::Denied(Reason::UserPolicy(..)) => {
            Err("an explicit Deny of it also disables self-service access keys")
        }
        _ => Ok(()),
    }
}
