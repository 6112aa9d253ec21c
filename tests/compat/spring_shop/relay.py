"""Answers each message of Kafka and RabbitMQ with its lane and sender, and guards a block.

A message names where its answer goes. If lanes follow, it gets one answer in each of them.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator

import amqp
import kafka

import ssgovern

KAFKA, RABBITMQ = sys.argv[1:]


def answers(body: bytes, headers: object) -> Iterator[tuple[str, bytes, dict[str, str]]]:
    with ssgovern.message_context(headers, service="relay"):
        to, *lanes = body.decode().split(",")
        text = f"{ssgovern.current_caller()}:{ssgovern.current_lane()}".encode()
        for lane in lanes or [ssgovern.current_lane()]:
            with ssgovern.lane(lane):
                yield to, text, ssgovern.message_headers()


def relay_kafka() -> None:
    # The pause puts the answers to one message into one batch.
    producer = kafka.KafkaProducer(bootstrap_servers=KAFKA, linger_ms=60_000)
    for record in kafka.KafkaConsumer(
        "relay", bootstrap_servers=KAFKA, auto_offset_reset="earliest"
    ):
        for to, text, headers in answers(record.value, record.headers):
            producer.send(to, text, headers=[(k, v.encode()) for k, v in headers.items()])
        producer.flush()


def on_message(message: amqp.Message) -> None:
    body = message.body.encode() if isinstance(message.body, str) else message.body
    for to, text, headers in answers(body, message.headers):
        answer = amqp.Message(text, content_type="text/plain", application_headers=headers)
        channel.basic_publish(answer, routing_key=to)


ssgovern.fallback("named")(lambda call: None)
with ssgovern.guard("mysql", "findUser"):
    threading.Thread(target=relay_kafka, daemon=True).start()
with amqp.Connection(RABBITMQ) as connection:
    channel = connection.channel()
    channel.queue_declare("relay", durable=True, auto_delete=False)
    channel.basic_consume("relay", callback=on_message, no_ack=True)
    print("relaying", flush=True)
    while True:
        connection.drain_events()
