"""Prints the functions that a server and an agent call at their start and at rest. Takes a binary with symbols."""

import array, os, pathlib, re, subprocess, sys, tempfile, time

SKIFF, ADDRESS = sys.argv[1], "127.0.0.1:16443"
# Long enough for every timer to have run.
REST_SECONDS = 75
folder = tempfile.TemporaryDirectory()
here = pathlib.Path(folder.name)


def traced(role, *args):
    env = dict(os.environ, LD_PRELOAD=here / "trace.so", HOT_FUNCTIONS=here / "functions", HOT_CALLED=here / role)
    line = [SKIFF, role, "--data-dir", here / f"{role}.d", *args]
    return subprocess.Popen(line, env=env, stdout=subprocess.DEVNULL)


def skiff(*args):
    subprocess.run([SKIFF, "--kubeconfig", here / "server.d/admin.kubeconfig", *args], stdout=sys.stderr, check=True)


def called(role):
    return {name for address in array.array("Q", (here / role).read_bytes()) for name in names[address]}


names = {}
symbols = subprocess.check_output(["nm", "--print-size", SKIFF], text=True)
for address, name in re.findall(r"^(\w+) \w+ [tTW] (\S+)$", symbols, re.MULTILINE):
    # LTO adds a suffix to some names, which changes with every build.
    names.setdefault(int(address, 16), []).append(re.sub(r"\.(llvm\.)?\d+$", "*", name))
(here / "functions").write_bytes(array.array("Q", sorted(names)).tobytes())
subprocess.run(["cc", "-shared", "-fPIC", "-o", here / "trace.so", pathlib.Path(__file__).with_name("trace.c")], check=True)

processes = [traced("server", "--listen", ADDRESS)]
try:
    time.sleep(5)
    processes.append(traced("agent", "--server", f"https://{ADDRESS}", "--token-file", here / "server.d/agent.token"))
    time.sleep(REST_SECONDS)
    skiff("get", "nodes")
    if any(process.poll() is not None for process in processes):
        sys.exit("a traced process has ended")
    server, agent = called("server"), called("agent")
finally:
    for process in reversed(processes):
        process.terminate()
        process.wait()
    # A token ends with the hash of the CA, after which the cluster is named.
    instance = "skiff-" + (here / "server.d/agent.token").read_text().split(".")[-1][:6]
    subprocess.run([SKIFF, "node", "clean", "--yes", "--all", "--instance", instance], stdout=sys.stderr)

print("# What a server and an agent call at their start and at rest, made by `cargo xtask hot`; don't edit.")
for title, group in ("The server", server - agent), ("Both", server & agent), ("The agent", agent - server):
    print(f"# {title}", *sorted(group), sep="\n")
