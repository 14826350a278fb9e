"""start_proxy.py NAME PORT BACKEND DIR: becomes a reverse proxy on loopback, configured as in docs/operations/proxies.md.

Only addresses, paths and the settings of the process differ from the manual. DIR contains s3.pem and s3.pem.key.
"""

import os
import sys
from pathlib import Path

from interfaces.manual.shell import blocks


def main(name: str, port: str, backend: str, home: str) -> None:
    address, config = f"127.0.0.1:{port}", Path(home, "proxy.toml" if name == "traefik" else "proxy.conf")

    def from_manual(language: str, listens: str, instead: str) -> list[str]:
        texts = blocks("operations/proxies.md", language)
        assert listens in texts[0], f"the manual's configuration lacks {listens}"
        for old, new in [(listens, instead), ("127.0.0.1:9000", backend), ("/etc/ssl", home), ("/etc/traefik", home)]:
            texts = [text.replace(old, new) for text in texts]
        return texts

    if name == "nginx":
        [server] = from_manual("nginx", "listen 443", f"listen {address}")
        paths = "".join(f"{kind}_temp_path {home}/{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        text = f"daemon off; master_process off; pid {home}/pid; events {{}} http {{ access_log off; {paths}\n{server} }}"
        arguments = ["-e", "stderr", "-c"]
    elif name == "traefik":
        static, routes = from_manual("toml", ":443", address)
        Path(home, "routes.toml").write_text(routes)
        text, arguments = f"{static}[global]\ncheckNewVersion = false\nsendAnonymousUsage = false\n", ["--configFile"]
    elif name == "caddy":
        [site] = from_manual("caddyfile", ":443 {", f":{port} {{\nbind 127.0.0.1")
        text, arguments = f"{{\nadmin off\nauto_https off\n}}\n{site}", ["run", "--adapter", "caddyfile", "--config"]
    elif name == "haproxy":
        [text], arguments = from_manual("haproxy", ":443", address), ["-n", "400", "-f"]
    else:
        sys.exit(f"unknown proxy {name}: use nginx, traefik, caddy or haproxy")
    config.write_text(text)
    os.execvpe(name, [name, *arguments, str(config)], {"HOME": home, "PATH": f"{os.environ['PATH']}:/usr/sbin"})


if __name__ == "__main__":
    main(*sys.argv[1:])
