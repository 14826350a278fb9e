"""Authenticates requests as root."""

import base64
import hashlib
import hmac
from collections.abc import Mapping
from datetime import UTC, datetime

from shared.launcher import ACCESS, SECRET

BASIC = {"Authorization": "Basic " + base64.b64encode(f"{ACCESS}:{SECRET}".encode()).decode()}


def signed(service: str, port: int, method: str, path: str, query: str = "", extra: Mapping[str, str] | None = None) -> dict[str, str]:
    """Returns request headers signed with Signature Version 4. `query` must be encoded and sorted by name, and the names in `extra` lowercase."""
    now = datetime.now(UTC).strftime("%Y%m%dT%H%M%SZ")
    day = now[:8]
    headers = {"host": f"127.0.0.1:{port}", "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
    headers = dict(sorted({**headers, **(extra or {})}.items()))
    names = ";".join(headers)
    lines = "".join(f"{name}:{value}\n" for name, value in headers.items())
    canonical = f"{method}\n{path}\n{query}\n{lines}\n{names}\nUNSIGNED-PAYLOAD"
    scope = f"{day}/us-east-1/{service}/aws4_request"
    text = f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"
    key = f"AWS4{SECRET}".encode()
    for part in (day, "us-east-1", service, "aws4_request"):
        key = hmac.digest(key, part.encode(), "sha256")
    signature = hmac.new(key, text.encode(), "sha256").hexdigest()
    headers["Authorization"] = f"AWS4-HMAC-SHA256 Credential={ACCESS}/{scope}, SignedHeaders={names}, Signature={signature}"
    return headers
