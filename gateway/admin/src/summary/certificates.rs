//! Which certificates are not valid or expire soon, and how to renew each (pure).
//!
//! Elsewhere: reading their dates (`tls::validity` in `minikv-server`).

use std::collections::BTreeMap;

use minikv_model::object::dates::http_date;
use minikv_proto::control::{Certificates, Condition, Validity};

use crate::drives::{DriveFinding, Severity};

/// The topic of these problems in the summary.
pub const TOPIC: &str = "certificates";
const RENEW: &str = "renew it in place: the server reloads the --tls-cert and --tls-key files";

const DAY: u64 = 86_400;
const WARNING_DAYS: u64 = 14;
/// Longer, because every client needs the new file.
const CA_WARNING_DAYS: u64 = 90;

/// When the first certificate of each kind expires, on any node. In Unix seconds.
#[derive(Default, Debug)]
pub(crate) struct FirstExpiry {
    pub chain: Option<u64>,
    pub ca: Option<u64>,
    pub node: Option<u64>,
}

impl FirstExpiry {
    pub(super) fn new(conditions: &BTreeMap<u64, Condition>, now: u64) -> FirstExpiry {
        let all = || {
            conditions
                .values()
                .filter_map(|node| node.certificates.as_ref())
        };
        let end = |valid: Validity| valid.not_after;
        let cas = all().flat_map(|of| [of.ca, previous_ca(of, now)]);
        FirstExpiry {
            chain: all().flat_map(|of| &of.chain).copied().map(end).min(),
            ca: cas.flatten().map(end).min(),
            node: all().filter_map(|of| of.node).map(end).min(),
        }
    }
}

/// Once it has expired, the server has no reason to assume that a client still uses it.
fn previous_ca(certificates: &Certificates, now: u64) -> Option<Validity> {
    certificates
        .previous_ca
        .filter(|valid| now <= valid.not_after)
}

/// The problems of one node's certificates. `now` is in Unix seconds.
pub(super) fn of_node(certificates: &Certificates, owner: &str, now: u64) -> Vec<DriveFinding> {
    let others = [
        (
            certificates.ca,
            "the CA certificate",
            CA_WARNING_DAYS,
            "restart the server to renew it, and then give clients the new tls/ca.pem",
        ),
        (
            previous_ca(certificates, now),
            "the previous CA certificate",
            CA_WARNING_DAYS,
            "give clients the renewed tls/ca.pem; to end this warning sooner, then delete tls/ca-previous.pem and restart the server",
        ),
        (
            certificates.node,
            "the node certificate",
            WARNING_DAYS,
            "it is renewed automatically, given a quorum and a correct clock; `minikv status` on that server shows why it was not",
        ),
    ];
    let others = others.into_iter().filter_map(|(valid, name, days, fix)| {
        finding(valid?, &format!("{name} of {owner}"), days, fix, now)
    });
    let mut found = of_chain(&certificates.chain, owner, now);
    found.extend(others);
    found
}

/// The problems of the certificates that a server presents to clients, its own first.
pub fn of_chain(chain: &[Validity], owner: &str, now: u64) -> Vec<DriveFinding> {
    let found = chain.iter().enumerate().filter_map(|(index, valid)| {
        let subject = match index {
            0 => format!("the TLS certificate of {owner}"),
            _ => format!("certificate {} in the TLS chain of {owner}", index + 1),
        };
        finding(*valid, &subject, WARNING_DAYS, RENEW, now)
    });
    found.collect()
}

fn finding(
    valid: Validity,
    subject: &str,
    warning_days: u64,
    fix: &str,
    now: u64,
) -> Option<DriveFinding> {
    let (start, end) = (http_date(valid.not_before), http_date(valid.not_after));
    let (severity, state, fix) = if now > valid.not_after {
        (Severity::Error, format!("expired on {end}"), fix.to_owned())
    } else if now < valid.not_before {
        let fix = format!("check the clock; if it is correct, {fix}");
        (Severity::Error, format!("is not valid until {start}"), fix)
    } else if valid.not_after - now < warning_days * DAY {
        (
            Severity::Warning,
            format!("expires on {end}"),
            fix.to_owned(),
        )
    } else {
        return None;
    };
    Some(DriveFinding {
        severity,
        what: format!("{subject} {state}"),
        fix: Some(fix),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_000 * DAY;

    fn days(first: u64, last: u64) -> Validity {
        Validity {
            not_before: first * DAY,
            not_after: last * DAY,
        }
    }

    fn severities(certificates: &Certificates) -> Vec<Severity> {
        let found = of_node(certificates, "node 2", NOW);
        found.iter().map(|finding| finding.severity).collect()
    }

    #[test]
    fn each_kind_of_certificate_warns_ahead_of_its_expiry() {
        use Severity::{Error, Warning};
        for (valid, of_server, of_ca, of_previous_ca) in [
            (days(0, 1_090), None, None, None),
            (days(0, 1_014), None, Some(Warning), Some(Warning)),
            (days(0, 1_013), Some(Warning), Some(Warning), Some(Warning)),
            (days(0, 1_000), Some(Warning), Some(Warning), Some(Warning)),
            (days(0, 999), Some(Error), Some(Error), None),
            (days(1_001, 2_000), Some(Error), Some(Error), Some(Error)),
        ] {
            let mut all: [Certificates; 5] = Default::default();
            all[0].chain = vec![valid];
            all[1].chain = vec![days(0, 2_000), valid];
            all[2].node = Some(valid);
            all[3].ca = Some(valid);
            all[4].previous_ca = Some(valid);
            let expected = [of_server, of_server, of_server, of_ca, of_previous_ca];
            for (certificates, expected) in all.iter().zip(expected) {
                assert_eq!(
                    severities(certificates),
                    Vec::from_iter(expected),
                    "{certificates:?}"
                );
            }
        }
    }

    #[test]
    fn metrics_have_the_first_expiry_on_any_node() {
        let node = |end: u64| Condition {
            certificates: Some(Certificates {
                chain: vec![days(0, 5_000), days(0, end)],
                ca: Some(days(0, 4_000)),
                previous_ca: Some(days(0, end + 1)),
                node: Some(days(0, end + 2)),
            }),
            ..Condition::default()
        };
        let conditions =
            BTreeMap::from([(1, node(1_100)), (2, node(900)), (3, Condition::default())]);
        let first = FirstExpiry::new(&conditions, NOW);
        assert_eq!(
            [first.chain, first.ca, first.node],
            [900, 1_101, 902].map(|day| Some(day * DAY))
        );
    }
}
