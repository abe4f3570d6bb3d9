"""Uses the bucket `logs` through botocore: s3.py ENDPOINT create | put KEY FILE | get DIRECTORY"""

import sys
from pathlib import Path

import botocore.session

endpoint, action, *arguments = sys.argv[1:]
client = botocore.session.Session().create_client(
    "s3", "us-east-1", endpoint_url=endpoint, aws_access_key_id="key", aws_secret_access_key="key-secret"
)
if action == "create":
    client.create_bucket(Bucket="logs")
elif action == "put":
    client.put_object(Bucket="logs", Key=arguments[0], Body=Path(arguments[1]).read_bytes())
else:
    pages = client.get_paginator("list_objects_v2").paginate(Bucket="logs")
    for number, key in enumerate(entry["Key"] for page in pages for entry in page.get("Contents", [])):
        Path(arguments[0], str(number)).write_bytes(client.get_object(Bucket="logs", Key=key)["Body"].read())
        print(key)
