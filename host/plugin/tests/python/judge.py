"""Checks signed requests with the programs that receivers use. `REQUESTS` is a JSON list of them."""

import base64
import json
import os
from datetime import datetime
from unittest import mock

import botocore.auth
import standardwebhooks
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials


def webhook(request):
    body = base64.b64decode(request["body"])
    standardwebhooks.Webhook(request["secret"]).verify(body, request["headers"])


def aws(request):
    sent = request["headers"]
    access, secret, token, region, service = request["secret"]
    fields = dict(field.split("=") for field in sent["authorization"].split(" ", 1)[1].split(", "))
    # What is set again by botocore.
    again = ["x-amz-date", "x-amz-security-token", "host"]
    names = [name for name in fields["SignedHeaders"].split(";") if name not in again]
    expected = AWSRequest(
        method=request["method"],
        url=request["url"],
        headers={name: sent[name] for name in names},
        data=base64.b64decode(request["body"]),
    )
    is_s3 = service == "s3"
    signer = botocore.auth.S3SigV4Auth if is_s3 else botocore.auth.SigV4Auth
    time = datetime.strptime(sent["x-amz-date"], "%Y%m%dT%H%M%SZ")
    with mock.patch("botocore.auth.get_current_datetime", return_value=time):
        signer(Credentials(access, secret, token), service, region).add_auth(expected)
    expected = {name.lower(): value for name, value in expected.headers.items()}
    assert {name: sent.get(name) for name in expected} == expected, (sent, expected)


for request in json.loads(os.environ["REQUESTS"]):
    {"webhook": webhook, "aws": aws}[request["kind"]](request)
    print("ok")
