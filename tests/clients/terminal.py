"""Runs a client that leads to a shell on a terminal, uses the shell as a person would, and kills the client."""
import fcntl, os, pty, select, struct, sys, termios, time

client, terminal = pty.fork()
if client == 0:
    os.execvp(sys.argv[1], sys.argv[1:])

def type_until(keys, expected):
    seen, end = b"", time.time() + 60
    while expected not in seen:
        assert time.time() < end, (keys, seen)
        os.write(terminal, keys)
        while expected not in seen and select.select([terminal], [], [], 0.3)[0]:
            seen += os.read(terminal, 4096)

for size in (31, 101), (42, 77):
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("4H", *size, 0, 0))
    type_until(b"busybox stty size\n", b"%d %d" % size)
type_until(b"sh -c 'sleep 0.05; printf \"\\1\\377\"; sleep 999'\n", b"\1\377")
type_until(b"\3", b"# ")
type_until(b"echo $((6 * 7))!\n", b"42!")
os.kill(client, 9)
