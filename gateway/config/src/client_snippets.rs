//! Configuration snippets for S3 clients, one function per client. `minikv client-config` prints
//! them, and the console shows them.
//!
//! Each snippet works as printed, over HTTP and HTTPS. Comments explain every setting other than
//! the endpoint and keys.

use clap::ValueEnum;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum SnippetClient {
    /// AWS CLI: commands that create the profile `minikv`
    Aws,
    /// Python
    Boto3,
    /// Section for rclone.conf
    Rclone,
    /// MinIO client: command that creates the alias `minikv`
    Mc,
    /// Complete ~/.s3cfg
    S3cmd,
    /// Shell variables
    S5cmd,
    /// Shell variables, with a repository in bucket `restic`
    Restic,
    /// SQL
    Duckdb,
    /// Python
    Pyarrow,
    /// Lines for spark-defaults.conf (Hadoop S3A)
    Spark,
    /// Python (deltalake)
    Delta,
    /// Provider and state backend
    Terraform,
    /// Contents of litestream.yml
    Litestream,
    /// Section for loki.yaml
    Loki,
    /// Installation command
    Velero,
}

/// `http://host:port`, without the default port of the scheme.
#[derive(Clone, Copy, Debug)]
pub struct Endpoint<'a>(pub &'a str);

impl Endpoint<'_> {
    fn authority(&self) -> &str {
        self.0.split_once("://").map_or(self.0, |(_, host)| host)
    }

    fn is_https(&self) -> bool {
        self.0.starts_with("https://")
    }
}

impl std::fmt::Display for Endpoint<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.0)
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Access<'a> {
    pub endpoint: Endpoint<'a>,
    pub access: &'a str,
    pub secret: &'a str,
    /// The CA to trust, if it is not in the system trust store.
    pub ca: Option<&'a str>,
    pub region: &'a str,
    /// Set unless the key may create any bucket. If it can write only through grants, their buckets.
    pub granted_buckets: Option<&'a [String]>,
}

pub fn snippet(client: SnippetClient, to: &Access<'_>) -> String {
    match client {
        SnippetClient::Aws => aws(to),
        SnippetClient::Boto3 => boto3(to),
        SnippetClient::Rclone => rclone(to),
        SnippetClient::Mc => mc(to),
        SnippetClient::S3cmd => s3cmd(to),
        SnippetClient::S5cmd => s5cmd(to),
        SnippetClient::Restic => restic(to),
        SnippetClient::Duckdb => duckdb(to),
        SnippetClient::Pyarrow => pyarrow(to),
        SnippetClient::Spark => spark(to),
        SnippetClient::Delta => delta(to),
        SnippetClient::Terraform => terraform(to),
        SnippetClient::Litestream => litestream(to),
        SnippetClient::Loki => loki(to),
        SnippetClient::Velero => velero(to),
    }
}

/// Quotes a value as one word for sh, bash and zsh, but only if it needs quoting.
pub fn shell_quoted(value: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:".contains(c);
    if !value.is_empty() && value.chars().all(plain) {
        value.to_owned()
    } else {
        format!("'{}'", value.replace('\'', r"'\''"))
    }
}

/// Adds a line when there is a CA to trust.
fn with_ca(to: &Access<'_>, line: impl FnOnce(&str) -> String) -> String {
    to.ca.map(line).unwrap_or_default()
}

/// A JSON string is also a string in Python and YAML.
fn json(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// In HCL, `${` and `%{` begin a template.
fn hcl(text: &str) -> String {
    json(text).replace("${", "$${").replace("%{", "%%{")
}

fn sql(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn python_bool(yes: bool) -> &'static str {
    if yes { "True" } else { "False" }
}

fn exports(pairs: &[(&str, &str)]) -> String {
    let line = |(name, value): &(&str, &str)| format!("export {name}={}\n", shell_quoted(value));
    pairs.iter().map(line).collect()
}

// Without signature_version botocore presigns with the retired SigV2 whenever the region is us-east-1.
fn aws(to: &Access<'_>) -> String {
    let region = to.region;
    let (access, secret) = (shell_quoted(to.access), shell_quoted(to.secret));
    format!(
        "\
aws configure set aws_access_key_id {access} --profile minikv
aws configure set aws_secret_access_key {secret} --profile minikv
aws configure set region {region} --profile minikv
aws configure set endpoint_url {} --profile minikv
aws configure set s3.signature_version s3v4 --profile minikv
{}# then: aws --profile minikv s3 ls        (endpoint_url is read by aws 1.29 and 2.13 or newer)
",
        to.endpoint,
        with_ca(to, |ca| format!(
            "aws configure set ca_bundle {} --profile minikv\n",
            shell_quoted(ca)
        )),
    )
}

fn boto3(to: &Access<'_>) -> String {
    let region = to.region;
    format!(
        "\
import boto3
from botocore.config import Config

s3 = boto3.client(
    \"s3\",
    endpoint_url=\"{}\",
    aws_access_key_id={},
    aws_secret_access_key={},
    region_name=\"{region}\",
{}    config=Config(signature_version=\"s3v4\", s3={{\"addressing_style\": \"path\"}}),
)
print([bucket[\"Name\"] for bucket in s3.list_buckets()[\"Buckets\"]])
",
        to.endpoint,
        json(to.access),
        json(to.secret),
        with_ca(to, |ca| format!("    verify={},\n", json(ca))),
    )
}

/// Not for every key, because it turns `rclone mkdir` into a command that silently does nothing.
const NO_CHECK_BUCKET: &str = "\
# Upload without trying to create the bucket. To create buckets with rclone, remove this setting.
no_check_bucket = true
";

// With provider `Other`, rclone works around limits that minikv does not have.
fn rclone(to: &Access<'_>) -> String {
    let region = to.region;
    format!(
        "\
[minikv]
type = s3
provider = Minio
endpoint = {}
access_key_id = {}
secret_access_key = {}
region = {region}
{}{}",
        to.endpoint,
        to.access,
        to.secret,
        to.granted_buckets.map_or("", |_| NO_CHECK_BUCKET),
        with_ca(to, |ca| format!("override.ca_cert = {ca}\n")),
    )
}

fn mc(to: &Access<'_>) -> String {
    format!(
        "{}mc alias set minikv {} {} {} --api S3v4 --path on\n",
        with_ca(to, |ca| format!(
            "mkdir -p \"${{MC_CONFIG_DIR:-$HOME/.mc}}/certs/CAs\" && cp {} \"${{MC_CONFIG_DIR:-$HOME/.mc}}/certs/CAs/minikv.pem\"\n",
            shell_quoted(ca)
        )),
        to.endpoint,
        shell_quoted(to.access),
        shell_quoted(to.secret),
    )
}

// host_bucket without %(bucket)s makes s3cmd use path-style requests.
fn s3cmd(to: &Access<'_>) -> String {
    let region = to.region;
    let authority = to.endpoint.authority();
    format!(
        "\
[default]
access_key = {}
secret_key = {}
host_base = {authority}
host_bucket = {authority}
bucket_location = {region}
use_https = {}
signature_v2 = False
{}",
        to.access,
        to.secret,
        python_bool(to.endpoint.is_https()),
        with_ca(to, |ca| format!("ca_certs_file = {ca}\n")),
    )
}

fn s5cmd(to: &Access<'_>) -> String {
    let endpoint = to.endpoint.to_string();
    let mut pairs = vec![
        ("S3_ENDPOINT_URL", endpoint.as_str()),
        ("AWS_ACCESS_KEY_ID", to.access),
        ("AWS_SECRET_ACCESS_KEY", to.secret),
        ("AWS_REGION", to.region),
    ];
    pairs.extend(to.ca.map(|ca| ("AWS_CA_BUNDLE", ca)));
    exports(&pairs) + "# then: s5cmd ls\n"
}

fn restic(to: &Access<'_>) -> String {
    let (bucket, note) = match to.granted_buckets {
        Some(granted @ [first, ..]) if !granted.iter().any(|bucket| bucket == "restic") => (
            format!("{first}/"),
            "in a bucket that this key may write to",
        ),
        Some(_) => (String::new(), "needs access to the bucket restic"),
        None => (String::new(), "makes the bucket, too"),
    };
    let repository = format!("s3:{}/{bucket}restic", to.endpoint);
    let mut pairs = vec![
        ("RESTIC_REPOSITORY", repository.as_str()),
        ("AWS_ACCESS_KEY_ID", to.access),
        ("AWS_SECRET_ACCESS_KEY", to.secret),
        ("AWS_DEFAULT_REGION", to.region),
    ];
    pairs.extend(to.ca.map(|ca| ("RESTIC_CACERT", ca)));
    format!("{}# then: restic init        ({note})\n", exports(&pairs))
}

fn duckdb(to: &Access<'_>) -> String {
    let region = to.region;
    format!(
        "\
INSTALL httpfs;
LOAD httpfs;
CREATE OR REPLACE SECRET minikv (
    TYPE s3,
    KEY_ID {},
    SECRET {},
    REGION '{region}',
    ENDPOINT {},
    URL_STYLE 'path',
    USE_SSL {}
);
{}-- then: SELECT * FROM 's3://BUCKET/FILE.parquet';
",
        sql(to.access),
        sql(to.secret),
        sql(to.endpoint.authority()),
        to.endpoint.is_https(),
        with_ca(to, |ca| format!("SET ca_cert_file = {};\n", sql(ca))),
    )
}

// PyArrow does not read AWS_ENDPOINT_URL. tls_ca_file_path needs version 21.
fn pyarrow(to: &Access<'_>) -> String {
    let region = to.region;
    format!(
        "\
from pyarrow import fs

s3 = fs.S3FileSystem(
    access_key={},
    secret_key={},
    region=\"{region}\",
    endpoint_override={},
    scheme=\"{}\",
{})
print([info.path for info in s3.get_file_info(fs.FileSelector(\"\"))])
",
        json(to.access),
        json(to.secret),
        json(to.endpoint.authority()),
        if to.endpoint.is_https() {
            "https"
        } else {
            "http"
        },
        with_ca(to, |ca| format!("    tls_ca_file_path={},\n", json(ca))),
    )
}

fn spark(to: &Access<'_>) -> String {
    let region = to.region;
    let trust = |ca: &str| {
        let option = "-Djavax.net.ssl.trustStore=/path/to/minikv.p12 -Djavax.net.ssl.trustStorePassword=changeit";
        format!(
            "\
# Java trusts key stores only; make one on every machine:
# keytool -importcert -noprompt -alias minikv -file {} -keystore /path/to/minikv.p12 -storetype PKCS12 -storepass changeit
spark.driver.extraJavaOptions               {option}
spark.executor.extraJavaOptions             {option}
",
            shell_quoted(ca)
        )
    };
    format!(
        "\
spark.hadoop.fs.s3a.endpoint                {}
spark.hadoop.fs.s3a.endpoint.region         {region}
spark.hadoop.fs.s3a.access.key              {}
spark.hadoop.fs.s3a.secret.key              {}
spark.hadoop.fs.s3a.path.style.access       true
spark.hadoop.fs.s3a.connection.ssl.enabled  {}
{}",
        to.endpoint,
        to.access,
        to.secret,
        to.endpoint.is_https(),
        with_ca(to, trust),
    )
}

// Concurrent writers of a table coordinate through If-None-Match, so no lock table is needed.
fn delta(to: &Access<'_>) -> String {
    let region = to.region;
    format!(
        "\
{}storage_options = {{
    \"AWS_ENDPOINT_URL\": \"{}\",
    \"AWS_ACCESS_KEY_ID\": {},
    \"AWS_SECRET_ACCESS_KEY\": {},
    \"AWS_REGION\": \"{region}\",
    \"AWS_ALLOW_HTTP\": \"{}\",
    \"AWS_CONDITIONAL_PUT\": \"etag\",
}}
# then: deltalake.write_deltalake(\"s3://BUCKET/TABLE\", data, storage_options=storage_options)
",
        with_ca(to, |ca| format!(
            "import os\n\nos.environ[\"SSL_CERT_FILE\"] = {}  # before deltalake is used\n",
            json(ca)
        )),
        to.endpoint,
        json(to.access),
        json(to.secret),
        !to.endpoint.is_https(),
    )
}

/// The provider settings needed for bucket tags. The provider requests tags from ACCOUNT.HOST,
/// which does not resolve if HOST is an IP address.
fn terraform_control(to: &Access<'_>) -> (String, String) {
    let endpoint = to.endpoint.to_string();
    if to.endpoint.is_https() {
        let named = match endpoint.rsplit_once(':') {
            Some(("https://127.0.0.1" | "https://[::1]", port)) => {
                format!("https://localhost:{port}")
            }
            _ => endpoint,
        };
        let host = named.trim_start_matches("https://");
        let host = host.rsplit_once(':').map_or(host, |(name, _port)| name);
        let line = format!(
            "  # Tags are read at 000000000001.{host}. If no DNS knows that name, write it into /etc/hosts.\n"
        );
        return (named, line);
    }
    let line = format!(
        "  # Tags are read at 000000000001.HOST, a name that no DNS knows. With the server as its own proxy it needs none.\n  \
         http_proxy              = {}\n  https_proxy             = \"\"\n",
        hcl(&endpoint)
    );
    (endpoint, line)
}

// The provider gets the account ID from STS and sends it to S3 Control. The backend needs neither.
fn terraform(to: &Access<'_>) -> String {
    let region = to.region;
    let (access, secret) = (hcl(to.access), hcl(to.secret));
    let endpoint = hcl(&to.endpoint.to_string());
    let (control, control_line) = terraform_control(to);
    let control = hcl(&control);
    let ca = |name: &str| with_ca(to, |ca| format!("{name} = {}\n", hcl(ca)));
    format!(
        "\
provider \"aws\" {{
  region                  = \"{region}\"
  access_key              = {access}
  secret_key              = {secret}
{}  s3_use_path_style       = true
  skip_metadata_api_check = true
  skip_region_validation  = true
{control_line}  endpoints {{
    s3        = {endpoint}
    s3control = {control}
    sts       = {endpoint}
  }}
}}

terraform {{
  backend \"s3\" {{
    bucket                      = \"terraform-state\"
    key                         = \"terraform.tfstate\"
    region                      = \"{region}\"
    access_key                  = {access}
    secret_key                  = {secret}
{}    endpoints                   = {{ s3 = {endpoint} }}
    use_path_style              = true
    use_lockfile                = true
    skip_credentials_validation = true
    skip_metadata_api_check     = true
    skip_region_validation      = true
    skip_requesting_account_id  = true
  }}
}}
",
        ca("  custom_ca_bundle       "),
        ca("    custom_ca_bundle           "),
    )
}

// Go reads the system CAs from SSL_CERT_FILE.
fn litestream(to: &Access<'_>) -> String {
    let region = to.region;
    format!(
        "\
{}dbs:
  - path: /path/to/app.db
    replicas:
      - type: s3
        bucket: litestream
        path: app.db
        endpoint: {}
        region: {region}
        access-key-id: {}
        secret-access-key: {}
        force-path-style: true
",
        with_ca(to, |ca| format!(
            "# run it as: SSL_CERT_FILE={} litestream replicate -config litestream.yml\n",
            shell_quoted(ca)
        )),
        to.endpoint,
        json(to.access),
        json(to.secret),
    )
}

fn loki(to: &Access<'_>) -> String {
    let region = to.region;
    format!(
        "\
common:
  storage:
    s3:
      endpoint: {}
      bucketnames: loki
      region: {region}
      access_key_id: {}
      secret_access_key: {}
      s3forcepathstyle: true
      insecure: {}
{}",
        json(to.endpoint.authority()),
        json(to.access),
        json(to.secret),
        !to.endpoint.is_https(),
        with_ca(to, |ca| format!(
            "      http_config:\n        ca_file: {}\n",
            json(ca)
        )),
    )
}

fn velero(to: &Access<'_>) -> String {
    let region = to.region;
    format!(
        "\
umask 077 && cat > credentials-velero <<'END'
[default]
aws_access_key_id = {}
aws_secret_access_key = {}
END
velero install --provider aws --plugins velero/velero-plugin-for-aws:v1.12.0 \\
  --bucket velero --secret-file ./credentials-velero --use-volume-snapshots=false {}\\
  --backup-location-config region={region},s3ForcePathStyle=true,s3Url={}
",
        to.access,
        to.secret,
        with_ca(to, |ca| format!("--cacert {} ", shell_quoted(ca))),
        to.endpoint,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(endpoint: &str, ca: Option<&str>) -> String {
        let mut text = String::new();
        for client in SnippetClient::value_variants() {
            let to = Access {
                endpoint: Endpoint(endpoint),
                access: "ACCESSKEY",
                secret: "SECRETKEY",
                ca,
                region: "us-east-1",
                granted_buckets: None,
            };
            text.push_str(&format!("======== {client:?}\n{}", snippet(*client, &to)));
        }
        text
    }

    #[test]
    fn snippets_read_as_reviewed() {
        insta::assert_snapshot!(all("http://127.0.0.1:9000", None));
    }

    #[test]
    fn snippets_over_https_read_as_reviewed() {
        insta::assert_snapshot!(all(
            "https://127.0.0.1:9000",
            Some("/srv/minikv/tls/ca.pem")
        ));
    }

    #[test]
    fn every_snippet_over_https_names_the_ca() {
        let text = all("https://127.0.0.1:9000", Some("/srv/my ca.pem"));
        for part in text.split("======== ").skip(1) {
            assert!(part.contains("/srv/my ca.pem"), "{part}");
        }
    }
}
