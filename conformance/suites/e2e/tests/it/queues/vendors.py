"""Creates a queue or topic, prints its URL, and after a line of input prints its messages as JSON."""

import json
import logging
import sys

service, origin, transport, expected = sys.argv[1:]


def sqs():
    import boto3
    from moto.server import ThreadedMotoServer

    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    server.start()
    endpoint = f"http://127.0.0.1:{server.get_host_and_port()[1]}"
    client = boto3.client(
        "sqs", endpoint_url=endpoint, region_name="us-east-1", aws_access_key_id="test", aws_secret_access_key="test"
    )
    url = client.create_queue(QueueName="orders.fifo", Attributes={"FifoQueue": "true"})["QueueUrl"]

    def receive():
        response = client.receive_message(
            QueueUrl=url, MaxNumberOfMessages=10, AttributeNames=["All"], MessageAttributeNames=["All"]
        )
        for message in response.get("Messages", []):
            client.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])
            attributes = {name: it["StringValue"] for name, it in message["MessageAttributes"].items()}
            yield message["Attributes"]["MessageGroupId"], attributes, json.loads(message["Body"])

    return url, receive


def pubsub():
    import grpc
    from google.auth.credentials import AnonymousCredentials
    from google.pubsub_v1 import PublisherClient, SubscriberClient

    host = origin.removeprefix("http://")

    def connect(client):
        if transport == "grpc":
            options = {"channel": grpc.insecure_channel(host)}
        else:
            options = {"host": host, "url_scheme": "http", "credentials": AnonymousCredentials()}
        return client(transport=client.get_transport_class(transport)(**options))

    topic, name = "projects/test-project/topics/orders", "projects/test-project/subscriptions/reader"
    connect(PublisherClient).create_topic(name=topic)
    subscriber = connect(SubscriberClient)
    subscriber.create_subscription(request={"name": name, "topic": topic, "enable_message_ordering": True})

    def receive():
        received = subscriber.pull(subscription=name, max_messages=1000, timeout=60).received_messages
        if received:
            subscriber.acknowledge(subscription=name, ack_ids=[it.ack_id for it in received])
        return [(it.message.ordering_key, dict(it.message.attributes), json.loads(it.message.data)) for it in received]

    return f"{origin}/v1/{topic}", receive


url, receive = sqs() if service == "sqs" else pubsub()
print(url, flush=True)
sys.stdin.readline()
messages = []
while len(messages) < int(expected):
    messages += receive()
print(json.dumps(messages), flush=True)
