//! Headers: name, description and value pattern.

/// Matches a revision in ETag form, or `*`.
const TAG: &str = r#"^("[0-9a-f]{16}"|\*)$"#;
pub(crate) const OF_READS: &[(&str, &str, &str)] = &[
    (
        "If-None-Match",
        "A revision that the client has cached; returns 304 if it is still current",
        TAG,
    ),
    ("If-Match", "Only if the key has this revision", TAG),
    ("Range", "bytes=FIRST-LAST", "^bytes=[0-9]+-[0-9]*$"),
];
pub(crate) const OF_WRITES: &[(&str, &str, &str)] = &[
    (
        "If-Match",
        "Only if the key has this revision; `*`: only if it exists",
        TAG,
    ),
    (
        "If-None-Match",
        "`*`: only if the key does not exist. Cannot be combined with If-Match",
        r"^\*$",
    ),
    IDEMPOTENCY_KEY,
];
pub(crate) const OF_DOCUMENTS: &[(&str, &str, &str)] = &[IDEMPOTENCY_KEY];
const IDEMPOTENCY_KEY: (&str, &str, &str) = (
    "Idempotency-Key",
    "Names this request. For at least ten minutes, a repeat changes nothing and returns the first result",
    "^[!-~]{1,255}$",
);
pub const OF_PAGES: &[(&str, &str, &str)] = &[(
    minikv_service::tenancy::paging::PAGE,
    "Requests one page: `first`, or the previous response's x-minikv-next-page, until that is `end`",
    "^(first|p([A-Za-z0-9_-]{4})*([A-Za-z0-9_-][AQgw]|[A-Za-z0-9_-]{2}[AEIMQUYcgkosw048])?)$",
)];
pub(crate) const OF_VALUES: &[(&str, &str, &str)] = &[(
    minikv_service::kv::headers::TTL,
    "The remaining time to live in milliseconds, if the key has one",
    "^[0-9]+$",
)];
