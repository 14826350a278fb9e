//! Starts a server, stores an object in it, and serves until Ctrl-C.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use http::Method;
use minikv::config::sources::ConfigArguments;
use minikv::config::{self, Environment};
use minikv::outbound::address::TargetUrl;
use minikv::outbound::client::{OutboundClient, whole};
use minikv::outbound::retry::RetryPolicy;
use minikv::outbound::store::{RemoteStore, StoreCredentials, StoreRequest};
use minikv::serve::{self, banner::Ready, credentials};

#[tokio::main]
pub async fn main() -> Result<(), Box<dyn Error>> {
    // The defaults of `minikv server`, and its environment variables.
    let load = || config::load(&ConfigArguments::default(), &Environment::of_process());
    let settings = load()?;
    let data_dir = settings.config.data_dir.clone();

    let server = serve::run(settings, Ready::Silent, Box::new(load));
    let server = async { server.await.map_err(Box::<dyn Error>::from) };
    tokio::try_join!(server, store_object(&data_dir))?;
    Ok(())
}

async fn store_object(data_dir: &Path) -> Result<(), Box<dyn Error>> {
    // A new server creates the bucket `demo`, and then writes its address and root key.
    let root = loop {
        match credentials::read(data_dir)? {
            Some(root) => break root,
            None => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    };
    let keys = StoreCredentials {
        access_key: root.access_key,
        secret_key: root.secret_key.expose().into(),
        session_token: None,
    };
    let client = OutboundClient::new(TargetUrl::parse(&root.s3_endpoint)?);
    let region = "us-east-1".to_owned();
    let store = RemoteStore::with(client, Some(keys), region, RetryPolicy::TRANSFERS);

    let content = "hello\n";
    let put = StoreRequest::key(Method::PUT, "demo", "hello.txt")
        .replayable(move || whole(content.into()), content.len() as u64);
    store.call(put).await?;
    Ok(())
}
