"""Runs the jobs of the queue."""

import django
from rq import Worker

django.setup()

from store.jobs import queue  # noqa: E402 (it imports models, which need the setup)

Worker([queue], connection=queue.connection).work()
