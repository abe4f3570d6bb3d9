"""A destination that verifies AWS signatures with botocore, and bearer tokens with OAuthLib, which issues them at /token.

Prints its address, then each request with its verdict. The secret of the access key KEY is KEY-secret.
"""

import base64
import hashlib
import json
import re
from http.server import BaseHTTPRequestHandler, HTTPServer
from types import SimpleNamespace
from urllib.parse import parse_qsl, unquote_plus, urlsplit

from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from oauthlib.oauth2 import BackendApplicationServer, RequestValidator


class Clients(RequestValidator):
    def __init__(self):
        self.tokens = set()

    def authenticate_client(self, request):
        given = [request.client_id, request.client_secret]
        if header := request.headers.get("Authorization"):
            given = [unquote_plus(part) for part in base64.b64decode(header.removeprefix("Basic ")).decode().split(":")]
        request.client = SimpleNamespace(client_id=given[0])
        return given == ["mcpp", "s3cr:t +&%"]

    def validate_grant_type(self, client_id, grant_type, client, request):
        return grant_type == "client_credentials"

    def validate_scopes(self, client_id, scopes, client, request):
        return scopes == ["logs", "write"]

    def save_bearer_token(self, token, request):
        self.tokens.add(token["access_token"])

    def validate_bearer_token(self, token, scopes, request):
        return token in self.tokens


OAUTH = BackendApplicationServer(Clients())
SIGNATURE = re.compile(r"AWS4-HMAC-SHA256 Credential=(.+?)/\d+/(.+?)/(.+?)/aws4_request, ?SignedHeaders=(.+), ?Signature=(.+)")


class Handler(BaseHTTPRequestHandler):
    def identify(self, url, body):
        found = SIGNATURE.fullmatch(self.headers.get("Authorization", ""))
        if not found:
            return OAUTH.verify_request(url, self.command, None, dict(self.headers))[0] and "oauth2"
        key, region, service, names, signature = found.groups()
        request = AWSRequest(self.command, url, {name: self.headers[name] for name in names.split(";")}, body)
        request.params = dict(parse_qsl(urlsplit(url).query))
        request.context["timestamp"] = self.headers["x-amz-date"]
        signer = (S3SigV4Auth if service == "s3" else SigV4Auth)(Credentials(key, f"{key}-secret"), service, region)
        expected = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
        is_valid = signature == expected and self.headers["x-amz-content-sha256"] == hashlib.sha256(body).hexdigest()
        return is_valid and " ".join([key, region, service, *self.headers.get_all("x-amz-security-token", [])])

    def do_POST(self):
        url = f"http://{self.headers['Host']}{self.path}"
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path == "/token":
            _, answer, status = OAUTH.create_token_response(url, self.command, body.decode(), dict(self.headers))
        else:
            identity = self.identify(url, body)
            print(json.dumps({"path": self.path, "identity": identity, "team": self.headers["X-Team"]}), flush=True)
            status = 200 if identity else 403
            version = {"number": "2.19.0", "distribution": "opensearch"}
            answer = json.dumps({"version": version, "errors": False, "items": [{"create": {"status": 201}}]})
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("ETag", '"1"')
        self.end_headers()
        self.wfile.write(answer.encode())

    do_GET = do_PUT = do_POST


server = HTTPServer(("127.0.0.1", 0), Handler)
print(f"http://127.0.0.1:{server.server_port}", flush=True)
server.serve_forever()
