//! A promoted standby or a restored store delivers the events that were queued in its copy.

use super::{Key, Receiver, Server, World, ok};

/// `copy` runs beside the primary, and `finish` after it has stopped.
fn queued_events_arrive(copy: impl Fn(&World), finish: &str) {
    let home = tempfile::tempdir().unwrap();
    let server = Server::spawn(home.path(), &["--groups", "2"], &[]).unwrap();
    let root = Key::of_root(home.path());
    let (world, receiver) = (World { home, server, root }, Receiver::start());
    world.run(&["bucket", "create", "photos"]);
    let port = receiver.port;
    world.define("hooks", &receiver.url());
    drop(receiver);
    world.rules(&[("hooks", "<Event>s3:ObjectCreated:*</Event>")]);
    world.put("/photos/a", "1");
    world.put("/photos/b", "2");
    copy(&world);

    let World { home, server, root } = world;
    drop(server);
    ok(home.path(), &Vec::from_iter(finish.split(' ')));
    let receiver = Receiver::start_at(port);
    let server = Server::spawn(home.path(), &["--data-dir", "copy"], &[]).unwrap();
    let world = World { home, server, root };
    world.put("/photos/c", "3");
    receiver.expect(&[
        "ObjectCreated:Put a",
        "ObjectCreated:Put b",
        "ObjectCreated:Put c",
    ]);
    let target = world.run(&["target", "ls", "--json", "--data-dir", "copy"]);
    assert!(target.contains(r#""gaps":0"#), "{target}");
}

#[test]
fn promoted_standby_delivers_queued_events() {
    let follow = |world: &World| {
        let keys = world.run(&["credentials", "show"]);
        let keys = keys.replace(" key  ", "-key=").trim().replace('\n', " --");
        let command = format!(
            "restore --follow http://{} --once --name west --data-dir copy --{keys}",
            world.server.http
        );
        world.run(&Vec::from_iter(command.split(' ')));
    };
    queued_events_arrive(follow, "restore --promote --yes --data-dir copy");
}

#[test]
fn restored_store_delivers_queued_events() {
    let back_up = |world: &World| {
        world.run(&["backup", "vault"]);
    };
    queued_events_arrive(back_up, "restore vault --data-dir copy");
}
