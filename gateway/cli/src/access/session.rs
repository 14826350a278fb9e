//! `minikv session`: lists and ends the sessions of users of identity providers.

use clap::{Args, Subcommand};
use http::Method;
use minikv_admin::providers::SignInSessions;
use minikv_service::tenancy::identity::sign_in::SessionLine;

use super::identity::{TenantScopeArgs, print};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;
use minikv_client::output::to_the_second;

#[derive(Args, Debug)]
pub struct SessionArgs {
    #[command(subcommand)]
    what: SessionCommand,
}

#[derive(Debug, Subcommand)]
enum SessionCommand {
    /// List sessions
    #[command(after_help = "Examples:\n  minikv session ls")]
    Ls(SessionFilter),
    /// End a session, or all sessions of a user, immediately
    #[command(
        after_help = "Examples:\n  minikv session revoke --user corp:248289761001\n\nThe user can sign in again. To prevent that, use `minikv user disable`."
    )]
    Revoke {
        /// Session ID, as shown by `minikv session ls`
        #[arg(required_unless_present = "user", conflicts_with = "user")]
        id: Option<String>,
        #[command(flatten)]
        filter: SessionFilter,
    },
}

#[derive(Args, Debug)]
struct SessionFilter {
    /// Select the sessions of this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    #[command(flatten)]
    scope: TenantScopeArgs,
}

impl SessionFilter {
    async fn list(&self) -> Result<Vec<SessionLine>, Failure> {
        let mut call = self.scope.call(Method::GET, &["sessions"]);
        if let Some(user) = &self.user {
            call = call.query("user", user);
        }
        let SignInSessions { mut sessions } = self.scope.list(call).await?;
        sessions.sort_by(|one, other| one.created.cmp(&other.created));
        Ok(sessions)
    }
}

pub async fn run(args: SessionArgs, output: Output) -> Result<(), Failure> {
    match args.what {
        SessionCommand::Ls(filter) => print(
            output,
            ["session", "user", "tenant", "kind", "created", "expires"],
            &filter.list().await?,
            |session| {
                [
                    session.id.clone(),
                    session.user.clone(),
                    session.tenant.clone(),
                    session.kind.clone(),
                    to_the_second(&session.created),
                    to_the_second(&session.expires),
                ]
            },
        ),
        SessionCommand::Revoke { id, filter } => {
            let ids = match id {
                Some(id) => vec![id],
                None => filter
                    .list()
                    .await?
                    .into_iter()
                    .map(|session| session.id)
                    .collect(),
            };
            if ids.is_empty() {
                return Err(Failure::new(Exit::NotFound, "this user has no sessions")
                    .fix("list sessions with minikv session ls"));
            }
            let done = |id: &str| format!("revoked session {id}");
            filter
                .scope
                .change_each(Method::DELETE, &["sessions"], &ids, output, done)
                .await
        }
    }
}
