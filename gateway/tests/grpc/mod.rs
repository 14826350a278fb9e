//! Tests a real server's gRPC services with tonic's client.

use crate::process;
use crate::process::signed;

mod access;
mod channels;
pub mod client;
mod keys;
mod unauthenticated;
mod watch;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use client::Client;
use process::Server;
use signed::Key;
use tempfile::TempDir;

/// A server, and a client with the root key.
struct World {
    home: TempDir,
    server: Server,
    root: Key,
    client: Client,
}

fn basic(key: &Key) -> String {
    let pair = format!("{}:{}", key.access_key, key.secret_key);
    format!("Basic {}", BASE64.encode(pair))
}

impl World {
    async fn start(args: &[&str]) -> World {
        World::start_with(args, &[]).await
    }

    async fn start_with(args: &[&str], variables: &[(&str, &str)]) -> World {
        let home = tempfile::tempdir().unwrap();
        let server = Server::start_with(home.path(), args, variables).unwrap();
        let root = Key::of_root(home.path());
        let client = Client::connect(&server).await.with(&basic(&root));
        World {
            home,
            server,
            root,
            client,
        }
    }

    /// Calls the key-value API over HTTP, and returns the status and the whole response.
    fn http(&self, method: &str, path: &str, body: &[u8]) -> String {
        let secret = basic(&self.root);
        let headers = [("authorization", &*secret)];
        process::http_whole(&self.server.http, method, path, &headers, body)
    }
}
