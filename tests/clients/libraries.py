"""Drives the Python clients, and prints their steps for docs/compatibility.md."""
import asyncio, importlib.metadata, socket, sys
import kr8s.objects, kubernetes, kubernetes_asyncio, lightkube, lightkube.generic_resource
from lightkube.resources.core_v1 import Pod

NS = "default"
BOATS = ("example.com", "v1", NS, "boats")

def boat(name, **spec):
    return {"apiVersion": "example.com/v1", "kind": "Boat", "metadata": {"name": name, "namespace": NS}, "spec": spec}

def row(name, call, expected):
    try:
        seen = call()
        result = "works" if seen == expected else f"differs: {seen!r}"
    except Exception as error:
        # Headers with the date follow the mark.
        result = "refused: " + " ".join(str(error).split("-+-+-")[0].split())
    library, step = name.split(": ")
    version = ".".join(importlib.metadata.version(library).split(".")[:2])
    print(f"{library} {version}: {step} | {result}", flush=True)

kubernetes.config.load_kube_config()
core, apps = kubernetes.client.CoreV1Api(), kubernetes.client.AppsV1Api()
dynamic = kubernetes.dynamic.DynamicClient(core.api_client)
pods = kubernetes.watch.Watch().stream(core.list_namespaced_pod, NS, label_selector="app=talker")
log = kubernetes.watch.Watch().stream(core.read_namespaced_pod_log, "talker", NS)
row("kubernetes: create_from_yaml", lambda: len(kubernetes.utils.create_from_yaml(core.api_client, "talker.yaml")), 1)
row("kubernetes: watch", lambda: any(event["object"].status.phase == "Running" for event in pods), True)
row("kubernetes: follow a log", lambda: next(log), "ahoy")
row("kubernetes: scale", lambda: apps.patch_namespaced_deployment_scale("web", NS, {"spec": {"replicas": 2}}).spec.replicas, 2)
boats = dynamic.resources.get(api_version="example.com/v1", kind="Boat")
row("kubernetes: apply a custom object", lambda: boats.server_side_apply(boat("a"), field_manager="a").spec.sail, "white")
row("kubernetes: exec", lambda: kubernetes.stream.stream(core.connect_get_namespaced_pod_exec, "talker", NS, command=["echo"], stdout=True), "\n")
def copy():
    command = ["sh", "-c", "head -c 100000 >copied; cat copied; exit 3"]
    session = kubernetes.stream.stream(core.connect_get_namespaced_pod_exec, "talker", NS, command=command, stdin=True, stdout=True, _preload_content=False)
    session.write_stdin("x" * 100000)
    session.run_forever(60)
    return len(session.read_stdout()), session.returncode
def page(connection):
    connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
    return "ahoy\n" in connection.makefile()
row("kubernetes: copy", copy, (100000, 3))
row("kubernetes: port-forward", lambda: page(kubernetes.stream.portforward(core.connect_get_namespaced_pod_portforward, "talker", NS, ports="80").socket(80)), True)
row("kubernetes: proxy", lambda: kubernetes.client.CoreV1Api().connect_get_namespaced_pod_proxy_with_path("talker", NS, "index.html"), "ahoy\n")

run = asyncio.new_event_loop().run_until_complete
client = run(kubernetes_asyncio.config.new_client_from_config())
core, custom = kubernetes_asyncio.client.CoreV1Api(client), kubernetes_asyncio.client.CustomObjectsApi(client)
async def first_event():
    async with kubernetes_asyncio.watch.Watch().stream(core.list_node) as nodes:
        return await anext(nodes)
row("kubernetes-asyncio: watch", lambda: run(first_event())["object"].metadata.name, "node-1")
row("kubernetes-asyncio: log", lambda: run(core.read_namespaced_pod_log("talker", NS)), "ahoy\n")
row("kubernetes-asyncio: create a custom object", lambda: run(custom.create_namespaced_custom_object(*BOATS, boat("b")))["spec"], {"sail": "white"})
run(client.close())

talker, web = kr8s.objects.Pod.get("talker"), kr8s.objects.Deployment.get("web")
row("kr8s: watch", lambda: next(kr8s.watch("nodes"))[1].name, "node-1")
row("kr8s: log", lambda: list(talker.logs()), ["ahoy"])
row("kr8s: exec", lambda: talker.exec(["echo"]).stdout, b"\n")
def forward():
    with talker.portforward(80, local_port=int(sys.argv[1])) as port:
        return page(socket.create_connection(("127.0.0.1", port), 60))
row("kr8s: port-forward", forward, True)
row("kr8s: scale", lambda: web.scale(1) or web.replicas, 1)
row("kr8s: list custom objects", lambda: [found.name for found in kr8s.get("boats")], ["a", "b"])

light = lightkube.Client(field_manager="light", timeout=60)
Boat = lightkube.generic_resource.create_namespaced_resource("example.com", "v1", "Boat", "boats")
row("lightkube: wait", lambda: light.wait(Pod, "talker", for_conditions=["Ready"]).status.phase, "Running")
row("lightkube: log", lambda: list(light.log("talker")), ["ahoy\n"])
row("lightkube: apply a custom object", lambda: light.apply(Boat(boat("a", crew=1))).spec, {"crew": 1, "sail": "white"})
row("lightkube: list in pages", lambda: len(list(light.list(Boat, chunk_size=1))), 2)
row("lightkube: delete a collection", lambda: light.deletecollection(Boat) or list(light.list(Boat)), [])
