"""Servers that do not answer `GET /` with 200. The variable KIND chooses one. Each tells its clients its version."""

import asyncio
import base64
import os
import signal
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

KIND = os.environ["KIND"]
VERSION = Path("version").read_bytes().strip()
LOGIN = "Basic " + base64.b64encode(b"ann:secret").decode()

Headers = list[tuple[str, str]]


def status_for(request: dict[str, Any]) -> tuple[str, Headers]:
    if KIND == "login" and request.get("HTTP_AUTHORIZATION") != LOGIN:
        return "401 Unauthorized", [("WWW-Authenticate", 'Basic realm="staff"')]
    if KIND == "secure" and request.get("HTTP_X_FORWARDED_PROTO") != "https":
        return "301 Moved Permanently", [("Location", f"https://{request['HTTP_HOST']}/")]
    if KIND == "installer" and "INSTALLED" not in os.environ:
        return "503 Service Unavailable", []
    return "200 OK", []


def application(request: dict[str, Any], respond: Callable[[str, Headers], object]) -> list[bytes]:
    respond(*status_for(request))
    return [VERSION]


def serve_grpc() -> None:
    import grpc

    method = grpc.unary_unary_rpc_method_handler(lambda *_: VERSION)
    server = grpc.server(ThreadPoolExecutor(), [grpc.method_handlers_generic_handler("Test", {"Version": method})])
    server.add_insecure_port("0.0.0.0:8000")
    server.start()
    server.wait_for_termination()


async def serve_websocket() -> None:
    import websockets

    async with websockets.serve(lambda socket: socket.send(VERSION), "0.0.0.0", 8000):
        await asyncio.Future()


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    if KIND == "grpc":
        serve_grpc()
    elif KIND == "websocket":
        asyncio.run(serve_websocket())
    else:
        os.execvp("gunicorn", ["gunicorn", "--bind", "0.0.0.0:8000", "--timeout", "300", "servers"])


if __name__ == "__main__":
    main()
elif KIND == "slow":
    # gunicorn already listens.
    time.sleep(60)
