//! Reads the notification rules of a source bucket, and writes those that minikv can follow.
//!
//! Elsewhere: when they are copied (`settings`).

use std::collections::BTreeSet;

use minikv_model::object::minio_event::is_sent;
use minikv_service::outbound::xml::{Element, escaped};

use super::report::Report;
use super::settings::{Buckets, Setting, parsed};
use minikv_client::exit::Failure;

const NOTIFICATIONS: Setting = ("notifications", "notification");

impl Buckets<'_> {
    pub(super) async fn copy_notifications(&self, report: &Report) -> Result<(), Failure> {
        let (name, resource) = NOTIFICATIONS;
        let Some(document) = self.read_to_copy(NOTIFICATIONS, report).await? else {
            return Ok(());
        };
        let Some(theirs) = parsed(&document).as_ref().map(NotificationRules::new) else {
            report.setting(name, "the source returned malformed XML");
            return Ok(());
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
        let ours = self.at_destination(resource).await?.unwrap_or_default();
        let ours = NotificationRules::new(&parsed(&ours).unwrap_or_default());
        if !ours.are_all_in(&theirs) {
            report.only_at_destination("some rules for notifications");
        }
        if theirs.are_all_in(&ours) {
            return Ok(());
        }
        self.copy(NOTIFICATIONS, theirs.document().into(), report)
            .await
    }
}

#[derive(Default)]
struct NotificationRules {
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
    fn new(document: &Element) -> NotificationRules {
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
