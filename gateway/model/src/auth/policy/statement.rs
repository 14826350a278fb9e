//! One statement of a policy.

use super::actions::{ActionList, Actions};
use super::conditions::{self, Condition};
use super::error::{PolicySyntaxError, line_and_column, quoted, refusal};
use super::json::{JsonContent, Value};
use super::minio_actions::{self, MinioAction};
use super::pattern::{Match, Pattern};
use super::principals::{Principals, Reach};
use super::request::Request;
use super::resources::Resources;
use super::{PolicyKind, Syntax, ignored_denials};
use crate::auth::action::{Action, ActionScope};
use crate::object::nearest::nearest;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Effect {
    Allow,
    Deny,
}

impl Effect {
    fn opposite(self) -> Effect {
        match self {
            Effect::Allow => Effect::Deny,
            Effect::Deny => Effect::Allow,
        }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Statement {
    pub sid: Option<String>,
    /// The line of the policy on which the statement begins.
    pub line: usize,
    pub effect: Effect,
    /// `None` means the user that the policy is attached to.
    pub principals: Option<Principals>,
    pub actions: Actions,
    /// `actions` without what MinIO's dialect implies.
    literal_actions: Actions,
    /// In MinIO's dialect, the actions that follow one of `actions`. Resources are matched against
    /// the bucket, even for an action on an object.
    pub followers: Actions,
    /// In MinIO's dialect, this replaces `actions` for the operation of a `MinioAction`.
    pub counterparts: Actions,
    /// The actions that MinIO's `admin:` actions map to. Resources do not restrict them.
    pub admin_actions: Actions,
    /// See `ignored_denials::undecryptable_keys`.
    undecryptable_keys: Vec<String>,
    exempt_keys: Vec<String>,
    pub resources: Resources,
    /// Whether the resources are specified with `NotResource`.
    pub is_elsewhere: bool,
    pub conditions: Vec<Condition>,
}

const ELEMENTS: [&str; 9] = [
    "Sid",
    "Effect",
    "Principal",
    "NotPrincipal",
    "Action",
    "NotAction",
    "Resource",
    "NotResource",
    "Condition",
];

impl Statement {
    pub fn read(
        value: &Value,
        text: &str,
        kind: PolicyKind<'_>,
        syntax: Syntax,
    ) -> Result<Statement, PolicySyntaxError> {
        let found = Elements::of(value, syntax)?;
        let effect = found.effect()?;
        let principals = found.principals(kind, effect, syntax)?;

        let (value_of_action, is_negated) = found.either("Action", "NotAction")?;
        let on_listed = if is_negated {
            effect.opposite()
        } else {
            effect
        };
        let ActionList {
            mut actions,
            mut admin_actions,
            counterparts: listed_counterparts,
            named,
        } = ActionList::read(value_of_action, kind, syntax, on_listed)?;
        let needs_resources = is_negated || !named.is_empty();
        let mut literal_actions = named
            .iter()
            .fold(Actions::NONE, |all, entry| all.union(entry.actions));
        if is_negated {
            actions = actions.union(admin_actions).all_but(kind);
            literal_actions = literal_actions.all_but(kind);
            // MinIO rejects the deletion of a version if either action is denied.
            if syntax == Syntax::Minio
                && effect == Effect::Deny
                && (literal_actions.has(Action::DeleteObject)
                    || literal_actions.has(Action::DeleteObjectVersion))
            {
                actions = actions.with(Action::DeleteObjectVersion);
            }
            admin_actions = Actions::NONE;
        }
        let (mut followers, mut counterparts) = (Actions::NONE, Actions::NONE);
        if syntax == Syntax::Minio {
            (actions, followers) = minio_actions::split(actions, &named, effect, is_negated);
            for counterpart in MinioAction::ALL.map(MinioAction::counterpart) {
                if listed_counterparts.has(counterpart) != is_negated
                    || (!is_negated && actions.has(counterpart))
                {
                    counterparts = counterparts.with(counterpart);
                }
            }
        }
        let named = if is_negated { Vec::new() } else { named };
        let (resources, is_elsewhere) = if needs_resources {
            let (value, is_elsewhere) = found.either("Resource", "NotResource")?;
            (Resources::read(value, kind, syntax)?, is_elsewhere)
        } else {
            (Resources::NONE, false)
        };
        if let PolicyKind::Bucket(bucket) = kind
            && !is_elsewhere
        {
            let is_useless =
                |scopes: &[ActionScope]| !scopes.iter().any(|one| resources.apply(bucket, *one));
            if let Some(useless) = named.iter().find(|named| is_useless(&named.scopes)) {
                let other = if useless.scopes.contains(&ActionScope::Object) {
                    format!(
                        "this action applies to objects: add \"arn:aws:s3:::{bucket}/*\" to Resource"
                    )
                } else if useless.scopes.contains(&ActionScope::Bucket) {
                    format!(
                        "this action applies to the bucket: add \"arn:aws:s3:::{bucket}\" to Resource"
                    )
                } else {
                    format!(
                        "{} does not apply to a single bucket: remove it, or put it in a user policy",
                        quoted(&useless.text)
                    )
                };
                let message = "Action does not apply to any resource(s) in statement";
                return Err(refusal(useless.at, message, other));
            }
        }
        let conditions = match found.get("Condition") {
            None => Vec::new(),
            Some(value) => conditions::read(value, syntax)?,
        };
        if kind != PolicyKind::User
            && let Some(condition) = conditions.iter().find(|one| one.is_about_listings())
            && let Some(other) = named.iter().find(|named| !lists(named.actions))
        {
            let message =
                "Conditions do not apply to combination of actions and resources in statement";
            let advice = format!(
                "only listings have {}; move this action to a separate statement",
                condition.key
            );
            return Err(refusal(other.at, message, advice));
        }
        Ok(Statement {
            sid: found.sid()?,
            line: line_and_column(text, value.at).0,
            effect,
            principals,
            actions,
            literal_actions,
            followers,
            counterparts,
            admin_actions,
            undecryptable_keys: match effect {
                Effect::Allow => Vec::new(),
                Effect::Deny => ignored_denials::undecryptable_keys(value),
            },
            exempt_keys: ignored_denials::exempt_keys(value),
            resources,
            is_elsewhere,
            conditions,
        })
    }

    /// Makes the statement apply to no request.
    pub(crate) fn clear_actions(&mut self) {
        self.actions = Actions::NONE;
        self.literal_actions = Actions::NONE;
        self.followers = Actions::NONE;
        self.counterparts = Actions::NONE;
        self.admin_actions = Actions::NONE;
    }

    /// Whether the statement applies to this request, and how it applies to the caller.
    pub fn reach(&self, action: Action, request: &Request<'_>) -> Reach {
        let is_admin = self.admin_actions.has(action);
        let actions = if request.is_literal {
            self.literal_actions
        } else if request.is_minio_action {
            self.counterparts
        } else {
            self.actions
        };
        let (is_direct, follows) = (actions.has(action), self.followers.has(action));
        if !is_admin && !is_direct && !follows {
            return Reach::No;
        }
        let reach = match &self.principals {
            None => Reach::Yes,
            Some(principals) => principals.reach(request),
        };
        if reach == Reach::No {
            return Reach::No;
        }
        let is_covered = is_admin
            || (is_direct && self.covers(self.resources.matches(request)))
            || (follows && self.covers(self.resources.matches_bucket(request)));
        if !is_covered {
            return Reach::No;
        }
        let mut conditions = self.conditions.iter();
        match conditions.all(|condition| condition.holds(request, self.effect)) {
            true => reach,
            false => Reach::No,
        }
    }

    /// Whether it denies `kms:Decrypt` on the master key with this name.
    pub(crate) fn denies_decrypt(&self, key: &str, request: &Request<'_>) -> bool {
        let is_key = |pattern: &String| ignored_denials::matches(pattern, key);
        let mut conditions = self.conditions.iter();
        self.undecryptable_keys.iter().any(is_key)
            && !self.exempt_keys.iter().any(is_key)
            && conditions.all(|condition| condition.holds(request, self.effect))
    }

    /// The keys of the variables in its resources and conditions.
    pub fn variables(&self) -> impl Iterator<Item = &str> {
        let of_conditions = self.conditions.iter().flat_map(Condition::patterns);
        self.resources
            .patterns()
            .chain(of_conditions)
            .flat_map(Pattern::variables)
    }

    pub fn uses_key(&self, asks: impl Fn(&str) -> bool) -> bool {
        self.conditions.iter().any(|condition| asks(&condition.key)) || self.variables().any(asks)
    }

    /// Whether the statement applies to a resource, given whether its list of resources matches.
    fn covers(&self, listed: Match) -> bool {
        match listed {
            Match::Yes => !self.is_elsewhere,
            Match::No => self.is_elsewhere,
            Match::Unknown => self.is_elsewhere && self.effect == Effect::Deny,
        }
    }
}

fn lists(actions: Actions) -> bool {
    let listings = [
        Action::ListBucket,
        Action::ListBucketVersions,
        Action::ListBucketMultipartUploads,
    ];
    listings.iter().any(|listing| actions.has(*listing))
}

/// The named elements of a statement.
struct Elements<'a> {
    at: usize,
    members: Vec<(&'a str, &'a Value)>,
}

impl<'a> Elements<'a> {
    fn of(value: &'a Value, syntax: Syntax) -> Result<Elements<'a>, PolicySyntaxError> {
        let JsonContent::Object(members) = &value.content else {
            let advice = "write a statement in braces: {\"Effect\": ...}";
            return Err(refusal(value.at, "Invalid policy syntax", advice));
        };
        for member in members {
            if !ELEMENTS.contains(&member.name.as_str()) {
                return Err(unknown_field(member.at, &member.name, &ELEMENTS));
            }
        }
        let is_absent =
            |value: &Value| syntax == Syntax::Minio && matches!(value.content, JsonContent::Null);
        let members = members.iter().filter(|one| !is_absent(&one.value));
        Ok(Elements {
            at: value.at,
            members: members.map(|one| (one.name.as_str(), &one.value)).collect(),
        })
    }

    fn get(&self, name: &str) -> Option<&'a Value> {
        let mut members = self.members.iter();
        members
            .find(|(one, _)| *one == name)
            .map(|(_, value)| *value)
    }

    fn missing(&self, name: &str) -> PolicySyntaxError {
        let message = format!("Missing required field {name}");
        refusal(
            self.at,
            message,
            format!("add \"{name}\" to this statement"),
        )
    }

    /// The value of exactly one of two elements, and whether it is the second.
    fn either(&self, name: &str, not_name: &str) -> Result<(&'a Value, bool), PolicySyntaxError> {
        match (self.get(name), self.get(not_name)) {
            (Some(value), None) => Ok((value, false)),
            (None, Some(value)) => Ok((value, true)),
            (None, None) => Err(self.missing(name)),
            (Some(_), Some(second)) => Err(refusal(
                second.at,
                "Invalid policy syntax",
                format!("a statement has {name} or {not_name}, not both; make two statements"),
            )),
        }
    }

    fn effect(&self) -> Result<Effect, PolicySyntaxError> {
        let value = self.get("Effect").ok_or_else(|| self.missing("Effect"))?;
        match &value.content {
            JsonContent::Text(text) if text == "Allow" => Ok(Effect::Allow),
            JsonContent::Text(text) if text == "Deny" => Ok(Effect::Deny),
            JsonContent::Text(text) => Err(refusal(
                value.at,
                format!("Invalid effect: {text}"),
                "write \"Allow\" or \"Deny\"",
            )),
            _ => Err(refusal(
                value.at,
                "Invalid effect",
                "write \"Allow\" or \"Deny\"",
            )),
        }
    }

    fn sid(&self) -> Result<Option<String>, PolicySyntaxError> {
        match self.get("Sid").map(|value| (value.at, &value.content)) {
            None => Ok(None),
            Some((_, JsonContent::Text(text))) => Ok(Some(text.clone())),
            Some((at, _)) => Err(refusal(
                at,
                "Invalid policy syntax",
                "write Sid as a string",
            )),
        }
    }

    fn principals(
        &self,
        kind: PolicyKind<'_>,
        effect: Effect,
        syntax: Syntax,
    ) -> Result<Option<Principals>, PolicySyntaxError> {
        if kind == PolicyKind::User {
            // MinIO ignores the element, so its users' policies often have `"Principal": "*"`.
            if syntax == Syntax::Minio
                && self.get("NotPrincipal").is_none()
                && let Some(value) = self.get("Principal")
                && Principals::these(value)?.include_everybody()
            {
                return Ok(None);
            }
            return match self.get("Principal").or(self.get("NotPrincipal")) {
                None => Ok(None),
                Some(value) => Err(refusal(
                    value.at,
                    "Policy document should not specify a principal",
                    "remove it: a user policy applies to the users it is attached to",
                )),
            };
        }
        let principals = match self.either("Principal", "NotPrincipal")? {
            (value, false) => Principals::these(value)?,
            (value, true) if effect == Effect::Allow => {
                return Err(refusal(
                    value.at,
                    "Allow with NotPrincipal is not allowed",
                    "it would open the bucket to everyone else, including anonymous users; list the allowed users with Principal",
                ));
            }
            (value, true) => Principals::all_but(value)?,
        };
        Ok(Some(principals))
    }
}

pub(super) fn unknown_field(at: usize, name: &str, known: &[&'static str]) -> PolicySyntaxError {
    let advice = match nearest(name, known.iter().copied()) {
        Some(near) => format!("did you mean {near}?"),
        None => format!("expected one of {}", known.join(", ")),
    };
    refusal(at, format!("Unknown field {}", quoted(name)), advice)
}
