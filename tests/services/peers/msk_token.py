"""Verifies the signature of a token for Amazon MSK with botocore, and prints its host and action.

The arguments are the token, the access key's secret and the region.
"""

import base64
import sys
from urllib.parse import parse_qsl, urlsplit

from botocore.auth import SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

token, secret, region = sys.argv[1:]
url = urlsplit(base64.urlsafe_b64decode(token + "==").decode())
query = dict(parse_qsl(url.query))
signature = query.pop("X-Amz-Signature")
del query["User-Agent"]

request = AWSRequest("GET", f"https://{url.netloc}{url.path}", params=query)
request.context["timestamp"] = query["X-Amz-Date"]
signer = SigV4QueryAuth(Credentials("key", secret), "kafka-cluster", region)
assert signature == signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
assert query["X-Amz-Credential"] == signer.scope(request)
print(url.netloc, query["Action"], query["X-Amz-Security-Token"])
