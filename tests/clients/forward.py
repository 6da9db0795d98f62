"""forward.py CLIENT POD PORT [TEXT]: sends through the client's port-forward twice, and prints the answers."""
import re, socket, subprocess, sys

client, pod, port, *text = sys.argv[1:]
forward = subprocess.Popen([client, "port-forward", pod, ":" + port], stdout=subprocess.PIPE, text=True)
try:
    local = re.search(r":(\d+) ->", forward.stdout.readline())[1]
    for connection in [socket.create_connection(("127.0.0.1", local), 60) for _ in range(2)]:
        connection.sendall(text[0].encode() * 1000000 if text else b"GET / HTTP/1.0\r\n\r\n")
        connection.shutdown(socket.SHUT_WR)
        print(connection.makefile().read().split()[-1])
finally:
    forward.kill()
