"""Runs the jobs of the queue."""

import django
from rq import Worker

django.setup()

# This imports models, which need the setup.
from store.jobs import queue

Worker([queue], connection=queue.connection).work()
