# SPDX-License-Identifier: Apache-2.0
"""Sends an event with the HTTP binding of the CloudEvents SDK, and reads it with its Kafka binding.

usage: cloud_events.py send URL      posts the event in binary and in structured mode
       cloud_events.py read RECORDS  compares these records, in JSON, with the event
"""

import json
import sys
from datetime import datetime, timezone

import requests
from cloudevents.core.bindings import http, kafka
from cloudevents.core.v1.event import CloudEvent

attributes = {
    "specversion": "1.0",
    "id": "order-1",
    "type": "com.example.order.placed",
    "source": "https://shop.example.com/orders?region=eu",
    # HTTP has these characters in percent-encoding, Kafka does not.
    "subject": 'Grüße, "100%" + €',
    "time": datetime(2026, 1, 2, 3, 4, 5, tzinfo=timezone.utc),
    "datacontenttype": "application/json",
    "partitionkey": "Zoë",
}
event = CloudEvent(attributes, {"total": 12.5})
action, argument = sys.argv[1:]

if action == "send":
    for message in http.to_binary_event(event), http.to_structured_event(event):
        response = requests.post(argument, headers=message.headers, data=message.body, timeout=60)
        assert response.status_code == 200, response.text
else:
    binary, structured = json.loads(argument)
    for record in binary, structured:
        headers = {name: bytes(value) for name, value in record["headers"]}
        assert bytes(record["key"]).decode() == attributes["partitionkey"], record
        read = kafka.from_kafka_event(kafka.KafkaMessage(headers, bytes(record["key"]), bytes(record["value"])))
        assert read.get_attributes() == attributes, read.get_attributes()
        assert read.get_data() == event.get_data(), read.get_data()
    assert bytes(structured["value"]) == http.to_structured_event(event).body
