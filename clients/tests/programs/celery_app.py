"""A Celery application that knows only RabbitMQ. With the argument `worker`, it runs the tasks of QUEUE."""

import os
import sys

from celery import Celery

app = Celery(broker=os.environ["BROKER"], backend="rpc://")
app.conf.task_track_started = True


@app.task(name="reports.build", bind=True, ignore_result=True)
def build(task, month):
    task.update_state(state="PROGRESS", meta={"percent": 50})
    if month == "retry" and task.request.retries == 0:
        raise task.retry(countdown=0)
    if month == "never":
        raise ValueError("there is no such month")
    return {"month": month, "id": task.request.id, "expires": task.request.expires}


options = ["--pool=solo", "--without-gossip", "--without-mingle", "--loglevel=info"]
app.worker_main([sys.argv[1], f"--queues={os.environ['QUEUE']}", *options])
