"""Prints the version of the gRPC or WebSocket server. Usage: ask.py grpc|websocket GATEWAY"""

import asyncio
import sys

import grpc
import websockets


def ask_grpc(gateway: str) -> bytes:
    channel = grpc.insecure_channel(f"{gateway}:80", [("grpc.default_authority", "grpc.test")])
    return channel.unary_unary("/Test/Version")(b"", timeout=10)


async def ask_websocket(gateway: str) -> bytes:
    async with websockets.connect("ws://websocket.test/", host=gateway, port=80) as socket:
        return await socket.recv()


kind, address = sys.argv[1:]
print((ask_grpc(address) if kind == "grpc" else asyncio.run(ask_websocket(address))).decode())
