"""Signs Schemathesis requests the way botocore does for AWS. Requests are sent only to the server under test."""

import os
from urllib.parse import parse_qsl, quote, unquote

import schemathesis
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from requests import PreparedRequest
from requests.auth import AuthBase

SERVER = os.environ["SERVER"]


class EncodedOnce(SigV4Auth):
    """The path is percent-encoded once, as for S3, and so is the query: requests leaves some characters as they are."""

    def _normalize_url_path(self, path: str) -> str:
        return quote(unquote(path), safe="/-_.~")

    def _canonical_query_string_url(self, parts) -> str:
        pairs = parse_qsl(parts.query, keep_blank_values=True)
        return "&".join(sorted(f"{quote(name, safe='-_.~')}={quote(value, safe='-_.~')}" for name, value in pairs))


class Signed(AuthBase):
    """The root key of the server under test."""

    def __init__(self) -> None:
        keys = Credentials(os.environ["MINIKV_ROOT_ACCESS_KEY"], os.environ["MINIKV_ROOT_SECRET_KEY"])
        self.signer = EncodedOnce(keys, "minikv", "us-east-1")

    def __call__(self, request: PreparedRequest) -> PreparedRequest:
        if not (request.url or "").startswith(f"{SERVER}/"):
            raise RuntimeError(f"{request.url} is not on the server under test")
        signed = AWSRequest(request.method, request.url, data=request.body)
        self.signer.add_auth(signed)
        request.headers.update(dict(signed.headers))
        return request


schemathesis.auth.set_from_requests(Signed())
