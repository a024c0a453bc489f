"""Knows only RabbitMQ. Consumes from QUEUE, or publishes numbers to it until the file `stop` exists."""

import os
import sys
import time
from pathlib import Path

import pika
from pika.adapters.utils.connection_workflow import AMQPConnectorException
from pika.exceptions import AMQPError

QUEUE = os.environ["QUEUE"]
number = 0


def publish(channel):
    global number
    channel.confirm_delivery()
    while True:
        # New keys keep the traffic going while old ones wait for a lease.
        headers = {"key": f"{number // 20}-{number % 2}"}
        properties = pika.BasicProperties(message_id=str(number), headers=headers, delivery_mode=2)
        channel.basic_publish("", QUEUE, str(number), properties, mandatory=True)
        number += 1

        if Path("stop").exists():
            print(f"published {number}")
            sys.exit()
        time.sleep(0.02)


def consume(channel):
    for method, properties, body in channel.consume(QUEUE):
        print("got", body.decode(), properties.headers["hub-ordering-key"], properties.message_id, flush=True)
        channel.basic_ack(method.delivery_tag)


work = {"publish": publish, "consume": consume}[sys.argv[1]]
while True:
    try:
        with pika.BlockingConnection(pika.URLParameters(os.environ["BROKER"])) as connection:
            work(connection.channel())
    except (AMQPError, AMQPConnectorException) as error:
        print(f"reconnecting: {type(error).__name__}", flush=True)
        time.sleep(0.5)
