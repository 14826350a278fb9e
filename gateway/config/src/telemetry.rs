//! Trace export settings: `otlp-endpoint` and the standard OpenTelemetry variables.
//!
//! Always true:
//! * an invalid OpenTelemetry variable produces a warning and can disable tracing. It must not
//!   prevent startup, because it might be meant for every program on the machine. An invalid
//!   `otlp-endpoint` is an error;
//! * messages never include a header or URL, because these can contain tokens.
//!
//! Elsewhere: what is sent (`trace`).

use std::collections::BTreeMap;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;

use super::environment::{Environment, SettingOrigin};
use super::error::ConfigError;

const KEY: &str = "otlp-endpoint";
/// The path appended to the collector's address.
const TRACES: &str = "/v1/traces";
const SERVICE_NAME: &str = "service.name";

#[derive(Clone, PartialEq, Debug)]
pub struct Telemetry {
    /// The full URL. `None` disables tracing.
    pub endpoint: Option<String>,
    pub headers: HeaderMap,
    /// Resource attributes sent with each export, including `service.name`.
    pub resource: BTreeMap<String, String>,
    pub sampler: Sampler,
    /// Timeout for the collector's response.
    pub timeout: Duration,
    /// Delay between exports.
    pub delay: Duration,
    /// Maximum number of traced requests waiting for export. Further ones are dropped.
    pub max_queue: usize,
}

/// Which requests are traced.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Sampler {
    /// Follow the sampling decision in the caller's `traceparent`.
    pub asks_parent: bool,
    /// The fraction of other requests to trace, from 0 (none) to 1 (all).
    pub ratio: f64,
}

impl Default for Telemetry {
    fn default() -> Telemetry {
        Telemetry {
            endpoint: None,
            headers: HeaderMap::new(),
            resource: BTreeMap::from([(SERVICE_NAME.to_owned(), "minikv".to_owned())]),
            sampler: Sampler {
                asks_parent: true,
                ratio: 1.0,
            },
            timeout: Duration::from_secs(10),
            delay: Duration::from_secs(5),
            max_queue: 2048,
        }
    }
}

/// `ours` is the value of `otlp-endpoint`, and `origin` is where it was set.
pub(super) fn read(
    ours: Option<&str>,
    origin: &SettingOrigin,
    environment: &Environment,
    warnings: &mut Vec<String>,
) -> Result<Telemetry, ConfigError> {
    let is_theirs = matches!(origin, SettingOrigin::Variable(name) if name.starts_with("OTEL_"));
    if let Some(why) = ours.filter(|_| !is_theirs).and_then(wrong_url) {
        return Err(ConfigError::BadValue {
            key: KEY.to_owned(),
            value: "this value".to_owned(),
            origin: origin.clone(),
            what: why.to_owned(),
        });
    }
    let mut theirs = Variables {
        environment,
        warnings,
    };
    let mut telemetry = Telemetry::default();
    // The flag and MINIKV_OTLP_ENDPOINT override the OpenTelemetry variables, which override the
    // file.
    let is_stronger =
        !is_theirs && matches!(origin, SettingOrigin::Flag(_) | SettingOrigin::Variable(_));
    let of_traces = environment.get("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT");
    let url = match (ours, of_traces) {
        (_, Some(whole)) if !is_stronger => Some(whole.to_owned()),
        (Some(collector), _) => Some(below(collector)),
        (None, _) => None,
    };
    let Some(url) = url.filter(|_| theirs.wants_traces()) else {
        return Ok(telemetry);
    };
    if let Some(why) = wrong_url(&url) {
        let warning = format!(
            "no traces are sent: the URL in OTEL_EXPORTER_OTLP_ENDPOINT or OTEL_EXPORTER_OTLP_TRACES_ENDPOINT is invalid: {why}"
        );
        theirs.warnings.push(warning);
        return Ok(telemetry);
    }
    telemetry.endpoint = Some(url);
    telemetry.headers = theirs.headers();
    for (name, value) in pairs(
        environment
            .get("OTEL_RESOURCE_ATTRIBUTES")
            .unwrap_or_default(),
    ) {
        telemetry.resource.insert(name, value);
    }
    if let Some(name) = environment.get("OTEL_SERVICE_NAME") {
        telemetry
            .resource
            .insert(SERVICE_NAME.to_owned(), name.to_owned());
    }
    telemetry.sampler = theirs.sampler(telemetry.sampler);
    let ms = |number: Option<u64>, usual| number.map_or(usual, Duration::from_millis);
    telemetry.timeout = ms(theirs.of_exporter_number("TIMEOUT"), telemetry.timeout);
    telemetry.delay = ms(theirs.number("OTEL_BSP_SCHEDULE_DELAY"), telemetry.delay);
    let queue = theirs.number("OTEL_BSP_MAX_QUEUE_SIZE");
    telemetry.max_queue = queue.map_or(telemetry.max_queue, |size| size.clamp(1, 1 << 20) as usize);
    Ok(telemetry)
}

/// Appends the traces path to a collector's URL, unless it is already present.
fn below(collector: &str) -> String {
    let collector = collector.trim_end_matches('/');
    match collector.ends_with(TRACES) {
        true => collector.to_owned(),
        false => format!("{collector}{TRACES}"),
    }
}

fn wrong_url(url: &str) -> Option<&'static str> {
    let rest = ["http://", "https://"]
        .iter()
        .find_map(|scheme| url.strip_prefix(scheme));
    match rest {
        None => Some("the scheme is missing; use a URL such as http://127.0.0.1:4318"),
        Some(rest) if rest.is_empty() || rest.starts_with(['/', ':']) => {
            Some("the host is missing; use a URL such as http://127.0.0.1:4318")
        }
        Some(rest) if rest.contains('@') => Some(
            "the URL must not contain credentials; use OTEL_EXPORTER_OTLP_HEADERS=authorization=Basic%20...",
        ),
        Some(rest) if rest.contains(char::is_whitespace) => Some("the URL contains whitespace"),
        Some(_) => None,
    }
}

struct Variables<'a> {
    environment: &'a Environment,
    warnings: &'a mut Vec<String>,
}

impl<'a> Variables<'a> {
    /// Looks up the trace-specific form of a variable, then the form for all signals.
    fn of_exporter(&self, name: &str) -> Option<(String, &'a str)> {
        let environment = self.environment;
        let names = [
            format!("OTEL_EXPORTER_OTLP_TRACES_{name}"),
            format!("OTEL_EXPORTER_OTLP_{name}"),
        ];
        let mut set = names
            .into_iter()
            .filter_map(|name| Some((name.clone(), environment.get(&name)?)));
        set.next()
    }

    fn wants_traces(&mut self) -> bool {
        let get = |name| self.environment.get(name).map(str::trim);
        if get("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            return false;
        }
        match get("OTEL_TRACES_EXPORTER") {
            None | Some("otlp") => {}
            Some("none") => return false,
            Some(_) => {
                let warning = "no traces are sent: OTEL_TRACES_EXPORTER is set to an unsupported exporter; only otlp is supported";
                self.warnings.push(warning.to_owned());
                return false;
            }
        }
        match self.of_exporter("PROTOCOL") {
            None | Some((_, "http/protobuf")) => true,
            Some((variable, _)) => {
                let warning = format!(
                    "no traces are sent: {variable} is set to an unsupported protocol; set it to http/protobuf, and point the endpoint at the collector's HTTP port, usually 4318"
                );
                self.warnings.push(warning);
                false
            }
        }
    }

    fn headers(&mut self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        let Some((variable, text)) = self.of_exporter("HEADERS") else {
            return headers;
        };
        for (name, value) in pairs(text) {
            let value = HeaderValue::from_bytes(value.as_bytes());
            match (HeaderName::try_from(&name), value) {
                (Ok(name), Ok(mut value)) => {
                    value.set_sensitive(true);
                    headers.insert(name, value);
                }
                _ => self.warnings.push(format!(
                    "a header in {variable} is not sent: its name or value contains invalid characters"
                )),
            }
        }
        headers
    }

    fn sampler(&mut self, usual: Sampler) -> Sampler {
        let Some(text) = self.environment.get("OTEL_TRACES_SAMPLER") else {
            return usual;
        };
        let of_parent = text.strip_prefix("parentbased_");
        let ratio = match of_parent.unwrap_or(text) {
            "always_on" => Some(1.0),
            "always_off" => Some(0.0),
            "traceidratio" => Some(self.ratio()),
            _ => None,
        };
        match ratio {
            Some(ratio) => Sampler {
                asks_parent: of_parent.is_some(),
                ratio,
            },
            None => {
                let warning = "OTEL_TRACES_SAMPLER is set to an unsupported sampler, so every request is traced unless its caller opts out; supported samplers are always_on, always_off and traceidratio, each with or without the parentbased_ prefix";
                self.warnings.push(warning.to_owned());
                usual
            }
        }
    }

    fn ratio(&mut self) -> f64 {
        let Some(text) = self.environment.get("OTEL_TRACES_SAMPLER_ARG") else {
            return 1.0;
        };
        match text.trim().parse() {
            Ok(ratio) if (0.0..=1.0).contains(&ratio) => ratio,
            _ => {
                let warning = "OTEL_TRACES_SAMPLER_ARG is not a number from 0 to 1, so every request is traced";
                self.warnings.push(warning.to_owned());
                1.0
            }
        }
    }

    fn of_exporter_number(&mut self, name: &str) -> Option<u64> {
        let (variable, _) = self.of_exporter(name)?;
        self.number(&variable)
    }

    fn number(&mut self, variable: &str) -> Option<u64> {
        let text = self.environment.get(variable)?;
        let number = text.trim().parse().ok().filter(|number| *number > 0);
        if number.is_none() {
            let warning = format!("{variable} is not used: it must be a whole number above 0");
            self.warnings.push(warning);
        }
        number
    }
}

/// `name=value,name=value`; `%2C` in a value is a comma.
fn pairs(text: &str) -> impl Iterator<Item = (String, String)> {
    text.split(',').filter_map(|pair| {
        let (name, value) = pair.split_once('=')?;
        let name = name.trim();
        let value = percent_decode_str(value.trim()).decode_utf8_lossy();
        (!name.is_empty()).then(|| (name.to_owned(), value.into_owned()))
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const COLLECTOR: (&str, &str) = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://collector:4318/");

    /// Reads the variables the way `sources` does.
    fn read(variables: &[(&str, &str)]) -> (Telemetry, Vec<String>) {
        let environment = Environment::of(variables);
        let mut warnings = Vec::new();
        let origin = SettingOrigin::Variable(COLLECTOR.0.to_owned());
        let ours = environment.get(COLLECTOR.0);
        let read = super::read(ours, &origin, &environment, &mut warnings);
        (read.unwrap(), warnings)
    }

    #[test]
    fn standard_opentelemetry_variables_take_effect() {
        let (all, warnings) = read(&[
            COLLECTOR,
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf"),
            (
                "OTEL_EXPORTER_OTLP_HEADERS",
                "authorization=Basic%20dXNlcg==, x-team = store",
            ),
            ("OTEL_SERVICE_NAME", "photos"),
            (
                "OTEL_RESOURCE_ATTRIBUTES",
                "service.name=other,deployment.environment.name=test",
            ),
            ("OTEL_TRACES_SAMPLER", "parentbased_traceidratio"),
            ("OTEL_TRACES_SAMPLER_ARG", "0.25"),
            ("OTEL_EXPORTER_OTLP_TIMEOUT", "2000"),
        ]);
        assert!(warnings.is_empty(), "{warnings:?}");
        assert_eq!(
            all.endpoint.as_deref(),
            Some("http://collector:4318/v1/traces")
        );
        assert_eq!(all.headers["authorization"], "Basic dXNlcg==");
        assert_eq!(all.headers["x-team"], "store");
        assert!(!format!("{all:?}").contains("dXNlcg"));
        assert_eq!(all.resource["service.name"], "photos");
        assert_eq!(all.resource["deployment.environment.name"], "test");
        let expected = Sampler {
            asks_parent: true,
            ratio: 0.25,
        };
        assert_eq!(all.sampler, expected);
        assert_eq!(all.timeout, Duration::from_secs(2));
        let own = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "https://traces/in");
        let (all, _) = read(&[COLLECTOR, own]);
        assert_eq!(all.endpoint.as_deref(), Some("https://traces/in"));
    }

    #[test]
    fn without_an_endpoint_or_when_turned_off_nothing_is_sent() {
        assert_eq!(read(&[]).0, Telemetry::default());
        for off in [
            ("OTEL_SDK_DISABLED", "TRUE"),
            ("OTEL_TRACES_EXPORTER", "none"),
        ] {
            let (all, warnings) = read(&[COLLECTOR, off]);
            assert_eq!((all.endpoint, warnings.len()), (None, 0), "{off:?}");
        }
    }

    /// A server must still restart after a variable has been set for the whole machine.
    #[test]
    fn invalid_variable_is_a_warning_that_names_it() {
        for (name, value, sends) in [
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc", false),
            ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "http/json", false),
            ("OTEL_TRACES_EXPORTER", "zipkin", false),
            ("OTEL_EXPORTER_OTLP_ENDPOINT", "collector:4318", false),
            (
                "OTEL_EXPORTER_OTLP_ENDPOINT",
                "http://user:secret-8812@collector",
                false,
            ),
            ("OTEL_EXPORTER_OTLP_HEADERS", "a b=secret-8812", true),
            ("OTEL_TRACES_SAMPLER", "xray", true),
            ("OTEL_BSP_SCHEDULE_DELAY", "soon", true),
        ] {
            let (all, warnings) = read(&[COLLECTOR, (name, value)]);
            assert_eq!(all.endpoint.is_some(), sends, "{name}={value}");
            assert_eq!(warnings.len(), 1, "{name}={value}: {warnings:?}");
            assert!(warnings[0].contains(name), "{name}={value}: {warnings:?}");
            assert!(!warnings[0].contains("secret-8812"), "{warnings:?}");
        }
    }

    #[test]
    fn invalid_otlp_endpoint_setting_is_an_error() {
        let origin = SettingOrigin::Flag(KEY.to_owned());
        let read = |url| {
            let mut warnings = Vec::new();
            super::read(Some(url), &origin, &Environment::default(), &mut warnings)
        };
        let refused = read("http://user:secret-8812@collector").unwrap_err();
        let words = refused.to_string();
        assert!(words.contains("--otlp-endpoint") && words.contains("HEADERS"));
        assert!(!words.contains("secret-8812"), "{words}");
        for good in ["http://[::1]:4318", "http://c/v1/traces/"] {
            let url = read(good).unwrap().endpoint.unwrap();
            assert_eq!(url.matches("/v1/traces").count(), 1, "{url}");
        }
    }
}
