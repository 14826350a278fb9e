//! Reads the notification rules of a source bucket, and writes those that minikv can follow.
//!
//! Elsewhere: when they are copied (`settings`).

use std::collections::BTreeSet;

use minikv_model::object::minio_event::is_sent;
use minikv_service::outbound::xml::{Element, escaped};

use super::documents::parsed;
use super::report::Report;
use super::settings::{Buckets, NOTIFICATIONS, Sides, Wanted};
use minikv_client::exit::Failure;

impl Buckets<'_> {
    /// `None` if there is nothing to copy or remove.
    pub(super) async fn read_notifications(
        &self,
        report: &Report,
    ) -> Result<Option<Sides>, Failure> {
        if !self.with_settings {
            return Ok(None);
        }
        let (name, resource) = NOTIFICATIONS;
        let mut sides = self.read_both(NOTIFICATIONS, report).await?;
        let Some(document) = sides.wanted() else {
            return Ok(Some(sides));
        };
        let Some(theirs) = parsed(document).as_ref().map(NotificationRules::new) else {
            report.setting(name, "the source returned malformed XML");
            return Ok(None);
        };
        for why in &theirs.skipped {
            report.setting(name, why);
        }
        for event in &theirs.unsent {
            report.advise(
                &format!("notification rules select {event}, which minikv does not send"),
                "check that no consumer depends on these events",
            );
        }
        let document = sides.ours.clone().unwrap_or_default();
        let ours = NotificationRules::new(&parsed(&document).unwrap_or_default());
        if !self.has_written(resource, &document) {
            if !ours.are_all_in(&theirs) {
                report.only_at_destination("some rules for notifications");
            }
            if theirs.are_all_in(&ours) {
                return Ok(None);
            }
        }
        sides.theirs = if theirs.rules.is_empty() {
            Wanted::Unset
        } else {
            Wanted::Set(theirs.document().into())
        };
        Ok(Some(sides))
    }
}

#[derive(Default)]
pub struct NotificationRules {
    /// Each rule's ID, and the rest of it as normalized XML.
    rules: Vec<(String, String)>,
    /// Why other rules were left out.
    skipped: Vec<String>,
    /// Event types of the kept rules that minikv never sends.
    unsent: BTreeSet<String>,
}

fn element(name: &str, text: &str) -> String {
    format!("<{name}>{}</{name}>", escaped(text))
}

fn filter_of(rule: &Element) -> String {
    let filters: BTreeSet<_> = rule
        .all("Filter")
        .flat_map(|filter| filter.all("S3Key"))
        .flat_map(|key| key.all("FilterRule"))
        .filter(|filter| !filter.text_of("Value").is_empty())
        .map(|filter| {
            let name = element("Name", &filter.text_of("Name").to_lowercase());
            let value = element("Value", filter.text_of("Value"));
            format!("<FilterRule>{name}{value}</FilterRule>")
        })
        .collect();
    if filters.is_empty() {
        return String::new();
    }
    format!(
        "<Filter><S3Key>{}</S3Key></Filter>",
        String::from_iter(filters)
    )
}

impl NotificationRules {
    pub fn new(document: &Element) -> NotificationRules {
        let mut found = NotificationRules::default();
        for rule in &document.children {
            let arn = rule.text_of("Queue");
            let events: Vec<_> = rule.all("Event").map(|event| event.text.clone()).collect();
            if rule.name != "QueueConfiguration" {
                found
                    .skipped
                    .push(format!("minikv does not support {}", rule.name));
            } else if !events.iter().any(|event| is_sent(event)) {
                found.skipped.push(format!(
                    "a rule for {arn} selects only events that minikv does not send: {}",
                    events.join(", ")
                ));
            } else {
                let mut xml = element("Queue", arn) + &filter_of(rule);
                xml.extend(events.iter().map(|event| element("Event", event)));
                found.rules.push((rule.text_of("Id").to_owned(), xml));
                found
                    .unsent
                    .extend(events.into_iter().filter(|event| !is_sent(event)));
            }
        }
        found
    }

    /// Ignores IDs, which MinIO leaves empty and minikv generates.
    fn are_all_in(&self, other: &NotificationRules) -> bool {
        self.rules
            .iter()
            .all(|(_, rule)| other.rules.iter().any(|(_, known)| known == rule))
    }

    pub fn canonical(&self) -> String {
        let rules = BTreeSet::from_iter(self.rules.iter().map(|(_, rule)| rule.as_str()));
        Vec::from_iter(rules).join("\n")
    }

    fn document(&self) -> String {
        let mut document = "<NotificationConfiguration>".to_owned();
        for (id, rest) in &self.rules {
            document += &format!(
                "<QueueConfiguration>{}{rest}</QueueConfiguration>",
                element("Id", id)
            );
        }
        document + "</NotificationConfiguration>"
    }
}
