//! Tells commands, the operator and the service manager how to reach a server that has started.

use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::Instant;

use minikv_admin::health::TRIAL;
use minikv_cluster::kv::Credentials;
use minikv_config::Config;
use minikv_config::Secret;

use crate::banner::{Banner, BannerDrive, Ready, TEMPORARY, UNOPTIMIZED};
use crate::credentials::{self, CredentialsFile};
use crate::open_store::OpenStore;
use crate::services::Services;
use crate::sockets::Addresses;
use crate::{ServeError, service_manager};

/// Creates the bucket `demo` at the first start, and writes the credentials file at every start.
/// That file marks the first start as complete, so that a deleted `demo` bucket is not recreated.
pub(crate) async fn complete_first_start(
    store: &OpenStore<'_>,
    services: &Services,
    addresses: &Addresses,
) -> Result<(), ServeError> {
    let Some(data_dir) = store.files() else {
        return Ok(());
    };
    let (config, root) = (store.config(), &services.root);
    let file = CredentialsFile {
        access_key: root.access_key.clone(),
        secret_key: Secret::new(&root.secret_key),
        s3_endpoint: addresses.url(addresses.s3),
        http_endpoint: addresses.url(addresses.http),
        ca_cert: addresses.ca_cert.clone(),
        server_cert: config.tls_cert.as_deref().map(absolute),
        region: config.region.clone(),
    };
    let is_founder = store
        .cluster
        .as_ref()
        .is_none_or(|cluster| cluster.member.is_founding);
    let path = credentials::file_in(data_dir);
    let cannot = |cause| ServeError::Io {
        what: format!("cannot write {}", path.display()),
        cause,
    };
    if is_founder && !path.try_exists().map_err(cannot)? {
        services.s3_port.make_first_bucket(root).await;
    }
    credentials::write(data_dir, &file, config.s3_url.as_deref()).map_err(cannot)
}

/// Makes a path absolute, because it is read by commands that run in other working directories.
fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

pub(crate) async fn announce(
    store: &OpenStore<'_>,
    root: &Credentials,
    addresses: &Addresses,
    started: Instant,
    ready: Ready,
) {
    let node = &store.node;
    let known = node.addresses();
    let is_own = |id: u64| id == node.id() && !node.is_gateway();
    let own = known.iter().find(|(id, _)| is_own(*id));
    let drives = node.drives().metrics().drives.into_iter();
    let drives = drives.map(|(_, drive)| BannerDrive {
        problem: [drive.offline, drive.read_only]
            .into_iter()
            .find(|why| !why.is_empty()),
        path: drive.path,
    });
    let banner = Banner {
        drives: drives.collect(),
        mirror_copies: store
            .data_dir
            .mirror
            .as_ref()
            .map(|mirror| mirror.status().in_sync().len()),
        config: store.config(),
        s3: &addresses.url(addresses.s3),
        http: &addresses.url(addresses.http),
        listening: [addresses.s3, addresses.http],
        ca_cert: addresses.ca_cert.as_deref(),
        access_key: &root.access_key,
        secret_key: std::io::stdout()
            .is_terminal()
            .then_some(root.secret_key.as_str()),
        node: own.map(|(id, address)| (*id, &**address)),
        demo_bucket: node
            .kv()
            .bucket("demo")
            .await
            .is_ok_and(|found| found.is_some()),
        took: started.elapsed(),
    };
    print(&banner, root, ready, &store.loaded.config);
    service_manager::ready(&format!("serving S3 at {}", banner.s3));
}

fn print(banner: &Banner<'_>, root: &Credentials, ready: Ready, config: &Config) {
    let (mut text, mut json) = if config.temporary {
        tracing::warn!("{TEMPORARY}");
        banner.for_temporary_server(&root.secret_key)
    } else {
        (banner.text(), banner.json())
    };
    if config.trial {
        tracing::warn!("{TRIAL}");
        text.push_str(&format!("\n  WARNING  {TRIAL}\n"));
        json["trial"] = true.into();
    }
    // Unlike the optimization level, this is the same for all of minikv's crates in a build.
    if cfg!(debug_assertions) {
        text.push_str(&format!("\n  WARNING  {UNOPTIMIZED}\n"));
    }
    let text = match ready {
        Ready::Text => text,
        Ready::Json => format!("{json}\n"),
        Ready::Silent => String::new(),
    };
    let mut stdout = std::io::stdout();
    let written = stdout.write_all(text.as_bytes());
    if let Err(error) = written.and_then(|()| stdout.flush()) {
        tracing::warn!(%error, "cannot write the startup banner to standard output");
    }
    let ready_ms = banner.took.as_millis() as u64;
    tracing::info!(s3 = banner.s3, http = banner.http, ready_ms, "ready");
}
