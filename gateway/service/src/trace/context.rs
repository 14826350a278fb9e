//! W3C Trace Context and sampling: which trace a request belongs to, and whether it is traced.
//!
//! Always true: a malformed header is ignored, and the request starts its own trace.

use std::sync::atomic::{AtomicU64, Ordering};

use http::HeaderMap;
use minikv_base::env::random;
use minikv_config::telemetry::Sampler;

/// A longer `tracestate` is dropped, as the format allows.
const MAX_STATE: usize = 512;

/// The span of a request that is traced.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Span {
    pub trace: u128,
    pub id: u64,
    /// The caller's span.
    pub parent: Option<u64>,
    /// `tracestate`, propagated unchanged.
    pub state: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Parent {
    trace: u128,
    span: u64,
    is_sampled: bool,
}

/// Generates span IDs. They are random enough not to collide with those of another process, and
/// need no system call.
pub struct SpanIdGenerator {
    next: AtomicU64,
}

impl SpanIdGenerator {
    pub fn new() -> SpanIdGenerator {
        SpanIdGenerator {
            next: AtomicU64::new(random::u64()),
        }
    }

    /// Returns the next ID. It is never 0, which the format forbids.
    fn next(&self) -> u64 {
        // The increment is odd, so the counter takes every value before it repeats.
        let number = self
            .next
            .fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed);
        mixed(number).max(1)
    }
}

/// The finalizer of splitmix64.
pub fn mixed(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

/// The span of a request. `None`: it is not traced.
pub fn span(headers: &HeaderMap, sampler: Sampler, numbers: &SpanIdGenerator) -> Option<Box<Span>> {
    let parent = parent(headers);
    let trace = match &parent {
        Some(parent) => parent.trace,
        None => u128::from(numbers.next()) << 64 | u128::from(numbers.next()),
    };
    let is_traced = match &parent {
        Some(parent) if sampler.asks_parent => parent.is_sampled,
        _ => is_among(trace, sampler.ratio),
    };
    is_traced.then(|| {
        Box::new(Span {
            trace,
            id: numbers.next(),
            state: parent.as_ref().map_or_else(String::new, |_| state(headers)),
            parent: parent.map(|parent| parent.span),
        })
    })
}

/// Whether a trace is sampled at this ratio. The last 56 bits of the trace ID decide, so servers
/// with the same ratio sample the same traces.
fn is_among(trace: u128, ratio: f64) -> bool {
    let number = trace as u64 & ((1 << 56) - 1);
    (number as f64) < ratio * (1u64 << 56) as f64
}

fn parent(headers: &HeaderMap) -> Option<Parent> {
    let mut all = headers.get_all("traceparent").iter();
    let (Some(value), None) = (all.next(), all.next()) else {
        return None;
    };
    let text = value.to_str().ok()?.trim();
    // Later versions may add parts, and only at the end.
    let (head, more) = text.split_at_checked(55)?;
    let mut parts = head.split('-');
    let mut hex = |digits: usize| {
        let part = parts.next().filter(|part| part.len() == digits)?;
        let fits = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        let part = part.bytes().all(fits).then_some(part)?;
        u128::from_str_radix(part, 16).ok()
    };
    let (version, trace, span, flags) = (hex(2)?, hex(32)?, hex(16)?, hex(2)?);
    let may_end_here = match version {
        0 => more.is_empty(),
        0xff => false,
        _ => more.is_empty() || more.starts_with('-'),
    };
    (may_end_here && trace != 0 && span != 0).then_some(Parent {
        trace,
        span: span as u64,
        is_sampled: flags & 1 == 1,
    })
}

fn state(headers: &HeaderMap) -> String {
    let all = headers.get_all("tracestate").iter();
    let all: Vec<&str> = all.filter_map(|value| value.to_str().ok()).collect();
    let all = all.join(",");
    match all.len() <= MAX_STATE {
        true => all,
        false => String::new(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    const ALL: Sampler = Sampler {
        asks_parent: true,
        ratio: 1.0,
    };

    fn headers(parent: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert("traceparent", parent.parse().unwrap());
        headers.insert("tracestate", "a=1".parse().unwrap());
        headers.append("tracestate", "b=2".parse().unwrap());
        headers
    }

    #[test]
    fn request_joins_the_trace_of_its_caller() {
        let numbers = SpanIdGenerator::new();
        let sent = headers(&format!("00-{TRACE}-00f067aa0ba902b7-01"));
        let joined = span(&sent, ALL, &numbers).unwrap();
        assert_eq!(format!("{:032x}", joined.trace), TRACE);
        assert_eq!(joined.parent, Some(0x00f0_67aa_0ba9_02b7));
        assert_eq!(joined.state, "a=1,b=2");
        // The caller does not trace it.
        let sent = headers(&format!("00-{TRACE}-00f067aa0ba902b7-00"));
        assert_eq!(span(&sent, ALL, &numbers), None);
        let always = Sampler {
            asks_parent: false,
            ratio: 1.0,
        };
        assert!(span(&sent, always, &numbers).is_some());
    }

    #[test]
    fn invalid_traceparent_is_ignored() {
        let own = "00f067aa0ba902b7";
        for bad in [
            String::new(),
            "nonsense".to_owned(),
            format!("00-{TRACE}-{own}"),
            format!("00-{TRACE}-{own}-01-more"),
            format!("ff-{TRACE}-{own}-01"),
            format!("00-{}-{own}-01", TRACE.to_uppercase()),
            format!("00-{:032}-{own}-01", 0),
            format!("00-{TRACE}-{:016}-01", 0),
            format!("00-{TRACE}-{own}-+1"),
            format!("0-{TRACE}0-{own}-01"),
            format!("00-{TRACE}-{own}-0ü"),
        ] {
            let value = http::HeaderValue::from_bytes(bad.as_bytes()).unwrap();
            let mut sent = headers("x");
            sent.insert("traceparent", value);
            assert_eq!(parent(&sent), None, "{bad}");
            let begun = span(&sent, ALL, &SpanIdGenerator::new()).unwrap();
            assert_eq!((begun.parent, &*begun.state), (None, ""), "{bad}");
        }
        let later = headers(&format!("01-{TRACE}-{own}-01-more"));
        assert!(parent(&later).is_some(), "a future version");
    }

    #[test]
    fn sampling_follows_the_configured_ratio() {
        let numbers = SpanIdGenerator::new();
        let traced = |ratio| {
            let sampler = Sampler {
                asks_parent: true,
                ratio,
            };
            let all = (0..10_000).filter_map(|_| span(&HeaderMap::new(), sampler, &numbers));
            all.count()
        };
        assert_eq!((traced(0.0), traced(1.0)), (0, 10_000));
        let quarter = traced(0.25);
        assert!((2_200..2_800).contains(&quarter), "{quarter}");
    }
}
