//! Webhooks use no proxy, although replication does.

use super::process::{Server, ok};
use super::receiver::Receiver;

#[test]
fn webhook_ignores_the_proxy_variables() {
    let (receiver, proxy) = (Receiver::start(), Receiver::start());
    let home = tempfile::tempdir().unwrap();
    let address = format!("http://127.0.0.1:{}", proxy.port);
    let variables = [
        ("HTTP_PROXY", &*address),
        ("http_proxy", &*address),
        ("NO_PROXY", ""),
        ("no_proxy", ""),
    ];
    let _server = Server::start_with(home.path(), &[], &variables).unwrap();
    ok(
        home.path(),
        &["target", "add", "hooks", "--url", &receiver.url()],
    );
    ok(home.path(), &["target", "test", "hooks"]);
    assert_eq!((receiver.sent().len(), proxy.sent().len()), (1, 0));
}
