"""A site that never syncs, and exits at its stop signal without finishing its requests.

It saves each number in three ways: as a row of SQLite, as an uploaded file, and through mmap.
"""

import mmap
import os
import signal
import socket
import sqlite3
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

NUMBERS_MAX = 1 << 22
DATA = Path("/data")


class Ledger:
    def __init__(self):
        self.lock = threading.Lock()
        self.database = sqlite3.connect(DATA / "site.db", isolation_level=None, check_same_thread=False)
        self.database.execute("PRAGMA journal_mode = WAL")
        self.database.execute("PRAGMA synchronous = NORMAL")
        self.database.execute("CREATE TABLE IF NOT EXISTS saved (number INTEGER)")
        descriptor = os.open(DATA / "marks", os.O_RDWR | os.O_CREAT)
        os.ftruncate(descriptor, NUMBERS_MAX)
        self.marks = mmap.mmap(descriptor, NUMBERS_MAX)

    def insert(self, number):
        with self.lock:
            self.database.execute("INSERT INTO saved VALUES (?)", (number,))

    def save(self, number):
        self.insert(number)
        (DATA / f"upload-{number}").write_text(str(number))
        self.marks[number] = 1

    def saved(self, first):
        with self.lock:
            rows = self.database.execute("SELECT number FROM saved WHERE number >= ?", (first,)).fetchall()
        return [number for (number,) in rows if self.marks[number] and self.has_upload(number)]

    @staticmethod
    def has_upload(number):
        upload = DATA / f"upload-{number}"
        return upload.exists() and upload.read_text() == str(number)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1
    disable_nagle_algorithm = True

    def do_POST(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        action, _, number = self.path[1:].partition("/")
        text = os.environ["VERSION"]
        if action == "save":
            self.server.ledger.save(int(number))
        elif action == "insert":
            self.server.ledger.insert(int(number))
        elif action == "synchronous":
            self.server.ledger.database.execute(f"PRAGMA synchronous = {int(number)}")
        elif action == "saved":
            text = " ".join(map(str, self.server.ledger.saved(int(number))))
        elif action == "sleep":
            time.sleep(int(number))
        elif action in ("crash", "die"):
            if action == "die":
                (DATA / "dead").touch()
            threading.Timer(0.5, os._exit, [1]).start()
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    do_GET = do_POST

    def log_message(self, *_):
        pass


def call():
    """Connects to the site again and again, and logs each refusal."""
    while True:
        try:
            socket.create_connection(("web", 8000), timeout=30).close()
        except ConnectionRefusedError:
            print("refused", flush=True)
        except OSError as error:
            print(error, flush=True)
        time.sleep(0.1)


signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
if sys.argv[1:] == ["call"]:
    call()
if os.environ["VERSION"] == "broken" or (DATA / "dead").exists():
    sys.exit("this version cannot start")
ThreadingHTTPServer.request_queue_size = 1024
server = ThreadingHTTPServer(("", 8000), Handler)
server.ledger = Ledger()
server.serve_forever()
