//! ZIP downloads read small objects in batches.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use minikv_tests::server::free_port;
use serde_json::{Value, json};

use super::Page;
use crate::groups::cli;
use crate::process::Server;
use crate::process::signed::Key;

/// Forwards connections to `upstream` with a delay. Requests that are sent together arrive as one
/// burst, so the returned count of bursts is that of round trips.
fn distant(upstream: String) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, bursts) = (
        listener.local_addr().unwrap(),
        Arc::new(AtomicUsize::new(0)),
    );
    let counted = bursts.clone();
    let serve = move |mut near: TcpStream| -> io::Result<()> {
        let mut far = TcpStream::connect(&upstream)?;
        near.set_nodelay(true).and(far.set_nodelay(true))?;
        let mut back = (far.try_clone()?, near.try_clone()?);
        thread::spawn(move || io::copy(&mut back.0, &mut back.1));
        let mut burst = vec![0; 1 << 20];
        while near.peek(&mut burst)? > 0 {
            thread::sleep(Duration::from_millis(20));
            let len = near.read(&mut burst)?;
            counted.fetch_add(1, Ordering::Relaxed);
            far.write_all(&burst[..len])?;
        }
        Ok(())
    };
    thread::spawn(move || {
        for near in listener.incoming() {
            let serve = serve.clone();
            thread::spawn(move || serve(near?));
        }
    });
    (address.to_string(), bursts)
}

#[test]
#[ignore = "slow"]
fn zip_download_through_a_gateway_needs_fewer_round_trips_than_objects() {
    const OBJECTS: usize = 300;
    let [home, gateway_home] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (dir, rpc) = (home.path(), format!("127.0.0.1:{}", free_port()));
    let (link, round_trips) = distant(rpc.clone());
    let node = Server::spawn(dir, &["--rpc-addr", &rpc, "--advertise-addr", &link], &[]).unwrap();
    let made: Value =
        serde_json::from_str(&cli(dir, "cluster token --role gateway --json")).unwrap();
    let invitation = format!("{}@{link}", made["token"].as_str().unwrap());
    let role = ["--role", "gateway", "--join", &invitation];
    let gateway = Server::spawn(gateway_home.path(), &role, &[]).unwrap();

    // One object is streamed between two batches, and the one after it is empty.
    let value = |number: usize| match number {
        100 => "x".repeat(9 << 20),
        101 => String::new(),
        _ => format!("[value {number}]"),
    };
    let names = Vec::from_iter((0..OBJECTS).map(|number| format!("{number:03}")));
    let put = |number: usize| json!({ "put": format!("demo/a/{}", names[number]), "value": value(number) });
    let batch = json!({ "do": Vec::from_iter((0..OBJECTS).map(put)) });
    let root = Key::of_root(dir);
    assert_eq!(
        root.ask(&node, "POST", "/kv/v1/_batch", &batch.to_string())
            .0,
        200
    );

    let page = Page::sign_in(&gateway, &root);
    for names in [&names[..0], &names[..]] {
        let selection = json!({ "prefix": "a/", "names": names });
        let form = format!("proof={}&selection={selection}", page.proof);
        let before = round_trips.load(Ordering::Relaxed);
        let zip = page.ask("POST", "/console/v1/archives/demo", &form).body;
        let used = round_trips.load(Ordering::Relaxed) - before;
        assert!(used < OBJECTS, "{used} round trips");
        let found = zip.split("[value ").skip(1);
        let found = found.map(|rest| rest.split_once(']').unwrap().0.parse::<usize>().unwrap());
        assert!(found.eq((0..100).chain(102..OBJECTS)));
        assert!(zip.len() > 9 << 20);
    }
}
