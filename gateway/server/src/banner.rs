//! The startup banner: addresses, and commands to paste.
//!
//! Always true: the secret is shown only on a terminal. Service and container logs get the command
//! that shows it instead. The exception is the generated secret of a temporary server, which no
//! command can show.

use std::path::Path;
use std::time::Duration;

use minikv_config::client_snippets::shell_quoted;
use minikv_config::{Config, Fsync, ListenAddr, ServerRole};

pub(crate) const TEMPORARY: &str =
    "this server is temporary: its data is in memory, and is lost when it stops";

pub(crate) const UNOPTIMIZED: &str =
    "this build is not optimized, and is much slower than one from `cargo build --release`";

/// The output format of the ready message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ready {
    Text,
    /// One line.
    Json,
    Silent,
}

/// One of this node's drives.
pub(crate) struct BannerDrive {
    pub path: String,
    /// Why it is not in full service.
    pub problem: Option<String>,
}

pub(crate) struct Banner<'a> {
    pub config: &'a Config,
    /// Includes the port that was actually bound.
    pub s3: &'a str,
    pub http: &'a str,
    /// Addresses of both ports.
    pub listening: [ListenAddr; 2],
    /// The CA of `--tls auto`.
    pub ca_cert: Option<&'a Path>,
    pub access_key: &'a str,
    /// Set only when the output is a terminal.
    pub secret_key: Option<&'a str>,
    /// In a cluster, this node's ID and its advertised address.
    pub node: Option<(u64, &'a str)>,
    pub drives: Vec<BannerDrive>,
    /// The number of copies of a mirrored data directory.
    pub mirror_copies: Option<usize>,
    /// Whether bucket `demo` exists.
    pub demo_bucket: bool,
    /// The time from process start until the server can respond.
    pub took: Duration,
}

impl Banner<'_> {
    pub fn text(&self) -> String {
        match self.config.role {
            ServerRole::Node => self.text_of_node(),
            ServerRole::Gateway => self.text_of_gateway(),
        }
    }

    /// The banner for a gateway, which has no data directory from which commands could read
    /// addresses and credentials.
    fn text_of_gateway(&self) -> String {
        format!(
            "\
minikv {} ready in {} ms

  S3     {}   on {}
  HTTP   {}   /readyz /metrics
  Role   gateway: all data is stored on the cluster's nodes, none here
  Root   {} / the secret of the cluster's nodes
",
            env!("CARGO_PKG_VERSION"),
            self.took.as_millis(),
            self.s3,
            self.listening[0],
            self.http,
            self.access_key,
        )
    }

    /// The text and the JSON for a server without a data directory from which commands could read
    /// addresses and credentials.
    pub(crate) fn for_temporary_server(&self, secret_key: &str) -> (String, serde_json::Value) {
        let mut json = self.json();
        json["temporary"] = true.into();
        json["data_dir"] = serde_json::Value::Null;
        let mut secret = "YOUR_ROOT_SECRET_KEY";
        // A configured secret may be in use elsewhere.
        if self.config.root_secret_key.is_none() {
            secret = secret_key;
            json["secret_key"] = secret.into();
        }
        let text = format!(
            "\
minikv {version} ready in {took} ms

  S3     {s3}
  HTTP   {http}

  To use minikv or an AWS client in another terminal, first run:
  unset MINIKV_DATA_DIR MINIKV_ENDPOINT MINIKV_PROFILE
  export AWS_ENDPOINT_URL_S3={s3} MINIKV_HTTP_ENDPOINT={http} AWS_DEFAULT_REGION={region}
  export AWS_ACCESS_KEY_ID={access} AWS_SECRET_ACCESS_KEY={secret}

  WARNING  {TEMPORARY}
",
            version = env!("CARGO_PKG_VERSION"),
            took = self.took.as_millis(),
            s3 = self.s3,
            http = self.http,
            region = self.config.region.as_deref().unwrap_or("us-east-1"),
            access = shell_quoted(self.access_key),
            secret = shell_quoted(secret),
        );
        (text, json)
    }

    fn text_of_node(&self) -> String {
        let Config {
            data_dir,
            engine,
            fsync,
            ..
        } = self.config;
        let at = data_dir_flag(data_dir);
        let region = self.config.region.as_deref().unwrap_or("us-east-1");
        let keys = match self.secret_key {
            Some(secret) => format!("{} / {secret}", self.access_key),
            None => format!(
                "{} / shown by: minikv credentials show{at}",
                self.access_key
            ),
        };
        let alias = match self.secret_key.filter(|_| self.ca_cert.is_none()) {
            Some(secret) => format!(
                "mc alias set minikv {} {} {secret}",
                self.config.s3_url.as_deref().unwrap_or(self.s3),
                self.access_key
            ),
            None => format!("minikv client-config mc{at} | sh"),
        };
        let aws = match self.demo_bucket {
            true => "aws s3 cp README.md s3://demo/ && aws s3 ls s3://demo",
            false => "aws s3 ls",
        };
        // The URL shows the loopback address for local clients, so point out that the server
        // listens on more than that.
        let [s3_on, http_on] = self
            .listening
            .map(|addr| match addr.0.ip().is_unspecified() {
                true => format!("on every interface ({addr}), "),
                false => String::new(),
            });
        let tls = match self.ca_cert {
            Some(ca) => format!(
                "  TLS    AWS_CA_BUNDLE={}   (the CA that clients must trust)\n",
                ca.display()
            ),
            None => String::new(),
        };
        let node = match self.node {
            Some((node, address)) => format!(
                "  Node   {node} of a cluster, for other nodes at {address}   minikv cluster status{at}, minikv cluster token{at}\n"
            ),
            None => String::new(),
        };
        let drives = self.drives_line(&at);
        let console = match self.config.console {
            true => "console in a browser, ",
            false => "",
        };
        let mut text = format!(
            "\
minikv {} ready in {} ms

  S3     {}   {s3_on}region {region}
  HTTP   {}   {http_on}{console}/readyz /metrics, minikv status{at}
  Data   {}   engine {engine}, fsync {fsync}
{drives}{tls}{node}  Root   {keys}

  eval \"$(minikv env{at})\"
  {aws}
  {alias}
  echo hi | minikv put hello{at} && minikv get hello{at}
  minikv client-config boto3{at}     (also aws, rclone, mc, s3cmd)
",
            env!("CARGO_PKG_VERSION"),
            self.took.as_millis(),
            self.s3,
            self.http,
            data_dir.display(),
        );
        if self.config.demo {
            text.push_str(&format!(
                "  curl -X PUT {0}/s3/mybucket/hello -d hi && curl {0}/s3/mybucket/hello\n",
                self.http
            ));
        }
        if *fsync != Fsync::Always {
            text.push_str(&format!(
                "\n  WARNING  fsync = {fsync}: a power cut loses writes that were acknowledged\n"
            ));
        }
        for BannerDrive { path, problem } in &self.drives {
            if let Some(problem) = problem {
                text.push_str(&format!("\n  WARNING  drive {path}: {problem}\n"));
            }
        }
        text
    }

    fn drives_line(&self, at: &str) -> String {
        if self.drives.is_empty() {
            return String::new();
        }
        let online = self.drives.iter().filter(|drive| drive.problem.is_none());
        let (online, all) = (online.count(), self.drives.len());
        let mirror = self.mirror_copies.map_or_else(String::new, |copies| {
            format!(", {copies} with a copy of the data directory")
        });
        format!("  Drives {online} of {all} online{mirror}   minikv drive ls{at}\n")
    }

    /// The output for `--json`. It never includes the secret.
    pub fn json(&self) -> serde_json::Value {
        let mut ready = serde_json::json!({
            "event": "ready",
            "version": env!("CARGO_PKG_VERSION"),
            "ready_ms": self.took.as_millis() as u64,
            "s3": self.s3,
            "http": self.http,
            "ca_cert": self.ca_cert,
            "data_dir": (self.config.role == ServerRole::Node).then_some(&self.config.data_dir),
            "access_key": self.access_key,
            "pid": std::process::id(),
        });
        if let Some((node, _)) = self.node {
            ready["node"] = node.into();
        }
        if !self.drives.is_empty() {
            ready["drives"] = self.drives.iter().map(|drive| &*drive.path).collect();
        }
        ready
    }
}

/// The `--data-dir` flag for the printed commands. Empty for the default directory, which commands
/// find automatically.
fn data_dir_flag(data_dir: &Path) -> String {
    if data_dir == Config::default().data_dir {
        String::new()
    } else if data_dir.to_string_lossy().contains('{') {
        format!(" --data-dir '{}'", data_dir.display())
    } else {
        format!(" --data-dir {}", data_dir.display())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn banner<'a>(config: &'a Config, secret_key: Option<&'a str>) -> Banner<'a> {
        Banner {
            config,
            s3: "http://127.0.0.1:9000",
            http: "http://127.0.0.1:9001",
            listening: [config.s3_addr, config.http_addr],
            ca_cert: None,
            access_key: "ACCESSKEY",
            secret_key,
            node: None,
            drives: Vec::new(),
            mirror_copies: None,
            demo_bucket: true,
            took: Duration::from_millis(42),
        }
    }

    #[test]
    fn secret_is_shown_only_on_a_terminal() {
        let config = Config::default();
        assert!(
            banner(&config, Some("TOPSECRET"))
                .text()
                .contains("TOPSECRET")
        );
        let text = banner(&config, None).text();
        assert!(!text.contains("TOPSECRET") && text.contains("minikv credentials show"));
        assert!(
            !banner(&config, Some("TOPSECRET"))
                .json()
                .to_string()
                .contains("TOPSECRET")
        );
    }

    #[test]
    fn banner_counts_the_drives_and_names_those_with_a_problem() {
        let config = Config {
            data_dir: "/d{1...2}".into(),
            ..Config::default()
        };
        let drives =
            [("/d1", None), ("/d2", Some("it is empty"))].map(|(path, problem)| BannerDrive {
                path: path.to_owned(),
                problem: problem.map(str::to_owned),
            });
        let banner = Banner {
            drives: drives.into(),
            mirror_copies: Some(1),
            ..banner(&config, None)
        };
        let text = banner.text();
        let line = "  Drives 1 of 2 online, 1 with a copy of the data directory   minikv drive ls --data-dir '/d{1...2}'\n";
        assert!(text.contains(line), "{text}");
        assert!(text.contains("WARNING  drive /d2: it is empty"), "{text}");
    }

    #[test]
    fn banner_reads_as_reviewed() {
        let text = banner(&Config::default(), None).text();
        assert!(text.lines().count() <= 14, "{} lines", text.lines().count());
        let risky = Config {
            fsync: Fsync::Never,
            demo: true,
            data_dir: "/srv/minikv".into(),
            s3_addr: "0.0.0.0:9000".parse().unwrap_or(ListenAddr::loopback(9000)),
            ..Config::default()
        };
        let secure = Banner {
            s3: "https://127.0.0.1:9000",
            http: "https://127.0.0.1:9001",
            ca_cert: Some(Path::new("/srv/minikv/tls/ca.pem")),
            ..banner(&risky, Some("SECRETKEY"))
        };
        let all = format!(
            "{text}\n========\n{}\n========\n{}",
            banner(&risky, Some("SECRETKEY")).text(),
            secure.text()
        );
        insta::assert_snapshot!(all.replace(env!("CARGO_PKG_VERSION"), "VERSION"));
    }
}
