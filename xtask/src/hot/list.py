"""Prints the functions that three servers and an agent with a gateway call to start, to run a site and at rest.

Takes a binary with symbols.
"""

import array, os, pathlib, re, subprocess, sys, tempfile, time

SKIFF, ADDRESS = sys.argv[1], "127.0.0.1:16443"
GATEWAY = "127.0.0.1:16480"
SITE = """
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}}, template: {
  metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: "skiff/shop:v1", args: [user]}]}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 8080}]}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web},
  spec: {defaultBackend: {service: {name: web, port: {number: 8080}}}}}
"""
# Long enough for every timer to have run.
REST_SECONDS = 75
folder = tempfile.TemporaryDirectory()
here = pathlib.Path(folder.name)


def traced(role, *args, suffix=""):
    env = dict(os.environ, LD_PRELOAD=here / "trace.so", HOT_FUNCTIONS=here / "functions", HOT_CALLED=here / role)
    line = [SKIFF, role, "--data-dir", here / f"{role}{suffix}.d", *args]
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
    for port in "16444", "16445":
        join = ["--join", f"https://{ADDRESS}", "--token-file", here / "server.d/server.token"]
        processes.append(traced("server", "--listen", f"127.0.0.1:{port}", "--name", f"s{port}", *join, suffix=port))
    join = ["--server", f"https://{ADDRESS}", "--token-file", here / "server.d/agent.token"]
    processes.append(traced("agent", "--name", "hot", f"--gateway={GATEWAY}", *join))
    time.sleep(10)
    skiff("label", "node", "hot", "node-restriction.kubernetes.io/gateway=true")
    (here / "site.yaml").write_text(SITE)
    skiff("apply", "-f", here / "site.yaml")
    skiff("rollout", "status", "deployment/web")
    time.sleep(REST_SECONDS)
    subprocess.run(["curl", "--fail", "--silent", "--noproxy", "*", f"http://{GATEWAY}/version"], stdout=sys.stderr, check=True)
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

print("# What a server and an agent call to start, to run a site and at rest, made by `cargo xtask hot`; don't edit.")
for title, group in ("The server", server - agent), ("Both", server & agent), ("The agent", agent - server):
    print(f"# {title}", *sorted(group), sep="\n")
