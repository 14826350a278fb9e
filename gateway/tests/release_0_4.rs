//! A program that runs a server through the Rust API of release 0.4.

use std::path::Path;
use std::sync::Arc;

use minikv::auth::access_key::KeyStore;
use minikv::config::sources::ConfigArguments;
use minikv::config::{Config, Environment, load};
use minikv::object::encryption::ring::KeyRing;
use minikv::ops::OpContext;
use minikv::serve::banner::Ready;
use minikv::serve::reload::{Hangups, Reload};
use minikv::serve::users::Users;
use minikv::serve::{self, keyring, offline};
use minikv::store::GatewayStore;
use minikv_core::env::Env;
use minikv_core::node::{Node, NodeOptions};
use minikv_tests::Poller;
use rustix::process::{Signal, getpid, kill_process};
use tokio::runtime::Runtime;

use crate::process::{in_own_process, ok, run};

#[test]
fn server_takes_its_kms_from_the_variables_of_the_process() {
    let variables = [
        (
            "MINIO_KMS_SECRET_KEY",
            "app-key:AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=",
        ),
        ("MINIKV_S3_ADDR", "127.0.0.1:0"),
        ("MINIKV_HTTP_ADDR", "127.0.0.1:0"),
        ("MINIKV_STORE_SEGMENT_MIB", "8"),
    ];
    in_own_process(
        "release_0_4::server_takes_its_kms_from_the_variables_of_the_process",
        &variables,
        || {
            let read = || load(&ConfigArguments::default(), &Environment::of_process());
            let (dir, runtime) = (Path::new("."), Runtime::new().unwrap());
            let server = runtime.spawn(serve::run(read().unwrap(), Ready::Silent, Box::new(read)));
            Poller::within_secs(60).until_blocking("the server is ready", || {
                run(dir, &["bucket", "ls"]).status.success()
            });
            assert!(ok(dir, &["key", "list"]).contains("protected by"));
            kill_process(getpid(), Signal::TERM).unwrap();
            runtime.block_on(server).unwrap().unwrap();
            drop(runtime);

            let (loaded, runtime) = (read().unwrap(), Runtime::new().unwrap());
            let stopped = runtime.block_on(offline::serve(&loaded)).unwrap();
            assert_eq!(stopped.kms_error, None);
        },
    );
}

#[test]
fn reload_applies_the_users_of_the_config_file() {
    in_own_process(
        "release_0_4::reload_applies_the_users_of_the_config_file",
        &[],
        || {
            std::fs::write(
                "users.toml",
                "[[users]]\naccess-key = 'ALICE'\nsecret-key = 'a-long-secret-8812'",
            )
            .unwrap();
            let given = ConfigArguments {
                config: Some("users.toml".into()),
                ..ConfigArguments::default()
            };
            let runtime = Runtime::new().unwrap();
            let keys: Arc<KeyStore> = runtime.block_on(async {
                let node = Node::start(Env::real(), NodeOptions::new(Path::new("data")))
                    .await
                    .unwrap();
                let root = node.kv().root_credentials().await.unwrap();
                let ring = KeyRing::new("main", keyring::new_key()).unwrap();
                let ops = OpContext::new(GatewayStore::local(node.kv()), &root, ring);
                let reload = Reload {
                    hangups: Hangups::catch().unwrap(),
                    read_again: Box::new(move || load(&given, &Environment::default())),
                    config: Config::default(),
                    users: Users::new(node.kv(), ops.clone(), None, &root.access_key),
                    certificate: Arc::default(),
                };
                tokio::spawn(async move {
                    let _running = node;
                    reload.run().await;
                });
                ops.keys().clone()
            });
            kill_process(getpid(), Signal::HUP).unwrap();
            Poller::within_secs(30)
                .until_blocking("the user is known", || keys.get("ALICE").is_some());
        },
    );
}
