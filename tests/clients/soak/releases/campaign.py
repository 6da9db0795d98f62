"""What the release campaign adds to manifests/django: each process says who it is, and `version.json` can make it fail."""

import importlib
import json
import os
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from django.http import HttpRequest, HttpResponse

Handler = Callable[[HttpRequest], HttpResponse]

# gunicorn exits when one of its workers exits with this code.
WORKER_BOOT_ERROR = 3
ROLES = {"gunicorn": "web", "worker.py": "worker", "manage.py": "migrate"}
VERSION = json.loads(Path("version.json").read_text())


def namespace() -> str:
    words = Path("/etc/resolv.conf").read_text().split()
    return words[words.index("search") + 1].split(".")[0]


PROCESS = json.dumps(
    {
        "started_ns": time.time_ns(),
        "namespace": namespace(),
        "role": ROLES[Path(sys.argv[0]).name],
        "program": {"version": VERSION["number"], "setting": int(os.environ["STORE_NAME"])},
    }
)


def log_start() -> None:
    # A full disk must not fail a good version. The first newline ends a line that a fault has torn.
    with suppress(OSError), open("/uploads/starts", "a") as log:
        log.write(f"\n{PROCESS}\n")
        log.flush()
        os.fsync(log)


def die() -> None:
    print("Fatal: the cache is corrupt", file=sys.stderr)
    os._exit(WORKER_BOOT_ERROR)


def middleware(handler: Handler) -> Handler:
    """gunicorn already listens when it calls this."""
    change = VERSION["change"]
    if change == "SlowBoot":
        time.sleep(10)
    if change == "NoBoot":
        time.sleep(4)
        importlib.import_module("stripe")
    if change == "Dies":
        threading.Timer(8, die).start()

    def handle(request: HttpRequest) -> HttpResponse:
        if change == "Answers500":
            raise KeyError("price")
        response = handler(request)
        response["X-Served-By"] = PROCESS
        return response

    return handle
