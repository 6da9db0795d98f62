"""Prints the types of Kubernetes as `lib/api/schema.txt` has them. Called by `cargo xtask schema` with a folder
that holds the Go modules in which they are defined."""

import re
import sys
from pathlib import Path

# Whose fields are wanted; the types that they use come along.
ROOTS = """
admissionregistration.v1.MutatingWebhookConfiguration admissionregistration.v1.ValidatingWebhookConfiguration
apiextensions.v1.CustomResourceDefinition events.v1.Event core.v1.LimitRange
apps.v1.Deployment apps.v1.ReplicaSet authorization.v1.SelfSubjectAccessReview
authorization.v1.SelfSubjectRulesReview autoscaling.v1.Scale coordination.v1.Lease core.v1.Binding
core.v1.ConfigMap core.v1.Endpoints core.v1.Event core.v1.Namespace core.v1.Node core.v1.Pod core.v1.Secret
core.v1.Service core.v1.ServiceAccount discovery.v1.EndpointSlice meta.v1.DeleteOptions networking.v1.Ingress
networking.v1.IngressClass networking.v1.NetworkPolicy policy.v1.Eviction scheduling.v1.PriorityClass
authentication.v1.TokenRequest authentication.v1.TokenReview authorization.v1.LocalSubjectAccessReview
authorization.v1.SubjectAccessReview certificates.v1.CertificateSigningRequest
rbac.v1.ClusterRole rbac.v1.ClusterRoleBinding rbac.v1.Role rbac.v1.RoleBinding
apps.v1.ControllerRevision apps.v1.DaemonSet apps.v1.StatefulSet batch.v1.CronJob batch.v1.Job
core.v1.ReplicationController core.v1.ResourceQuota policy.v1.PodDisruptionBudget scheduling.v1beta1.PodGroup
core.v1.PersistentVolume core.v1.PersistentVolumeClaim storage.v1.StorageClass
autoscaling.v1.HorizontalPodAutoscaler autoscaling.v2.HorizontalPodAutoscaler
admissionregistration.v1.MutatingAdmissionPolicy admissionregistration.v1.MutatingAdmissionPolicyBinding
admissionregistration.v1.ValidatingAdmissionPolicy admissionregistration.v1.ValidatingAdmissionPolicyBinding
apiregistration.v1.APIService core.v1.PodTemplate node.v1.RuntimeClass
storage.v1.CSIDriver storage.v1.CSINode storage.v1.CSIStorageCapacity storage.v1.VolumeAttachment
storage.v1.VolumeAttributesClass flowcontrol.v1.FlowSchema flowcontrol.v1.PriorityLevelConfiguration
networking.v1.IPAddress networking.v1.ServiceCIDR
""".split()

HEADER = """\
# Types of Kubernetes {version}: facts only, made by `cargo xtask schema`; don't edit.
#
#   GROUP.VERSION.TYPE [atomic]                a type; atomic: changed as a whole
#     FIELD TYPE NUMBER [MARK …]
#
# TYPE: [TYPE] is a list, {{TYPE}} a map with the user's own keys.
# NUMBER: the field's in protobuf; 2.1 is field 1 of a message that only protobuf has, field 2; 0 is none.
# MARK: required; pointer (zero means something else than nothing); default=TEXT; for lists set or map=KEY,…,
# else atomic; for maps atomic; for strategic merge patches merge, merge=KEY, replace, retainKeys."""

SCALARS = {"string": "string", "bool": "boolean", "int32": "int32", "int64": "int64", "float64": "double"}
# What is spelled differently in JSON than its Go type suggests.
SPECIAL = {
    "types.UID": "string",
    "resource.Quantity": "quantity",
    "intstr.IntOrString": "intOrString",
    "meta.v1.Time": "time",
    "meta.v1.MicroTime": "microTime",
    "meta.v1.FieldsV1": "any",
    "runtime.RawExtension": "any",
    "runtime.Object": "any",
    # What an object may be is checked as a whole.
    "apiextensions.v1.JSONSchemaProps": "any",
    "apiextensions.v1.CustomResourceSubresourceStatus": "any",
}
# Lists that get a default if they are absent, but not if they are empty.
NIL_IS_DEFAULTED = {"[]HPAScalingPolicy"}
STRUCT = re.compile(r"^type (\w+) struct \{\n(.*?)^\}", re.M | re.S)
NAMED = re.compile(r"^type (\w+) =? ?([\[\]\w.]+)$", re.M)
FIELD = re.compile(r"^\t(?:(\w+) +)?(\S+) +`(.*)`")
IMPORT = re.compile(r'^(?:\t|import )(\w+) "k8s\.io/(?:api|apimachinery/pkg/apis)/(\w+)/(\w+)"', re.M)
COMMENTS = re.compile(r"((?:^[ \t]*//.*\n|^[ \t]*\n)*)\Z", re.M)


class Package:
    """The types of a group's version."""

    def __init__(self, name, path):
        self.name = name
        text = "".join(file.read_text() for file in sorted(path.glob("*types*.go")))
        self.imports = {alias: f"{group}.{version}" for alias, group, version in IMPORT.findall(text)}
        self.named = dict(NAMED.findall(text))
        self.structs = {}
        for found in STRUCT.finditer(text):
            marks = COMMENTS.search(text, text.rfind("\n}", 0, found.start()) + 1, found.start()).group(1)
            self.structs[found.group(1)] = ("+structType=atomic" in marks, found.group(2))

    def full(self, name):
        """The full name of what is called `name` here."""
        package, _, last = name.rpartition(".")
        return f"{self.imports.get(package, package) or self.name}.{last}"


class Types:
    def __init__(self, root):
        self.packages = {}
        own = ["apimachinery/pkg/apis/meta/v1", "apiextensions-apiserver/pkg/apis/apiextensions/v1"]
        own.append("kube-aggregator/pkg/apis/apiregistration/v1")
        for path in [*root.glob("api/*/v*"), *(root / path for path in own)]:
            name = f"{path.parent.name}.{path.name}"
            self.packages[name] = Package(name, path)

    def spell(self, package, go, is_in_map=False):
        """The type `go` as the table has it, and the named type that it is made of."""
        if go in SCALARS:
            return SCALARS[go], None
        if go == "[]byte":
            return "bytes", None
        if inner := re.fullmatch(r"\[\](.*)|map\[[\w.]+\](.*)", go):
            text, name = self.spell(package, inner[1] or inner[2], bool(inner[2]))
            return (f"[{text}]" if inner[1] else f"{{{text}}}"), name
        full = package.full(go)
        if special := SPECIAL.get(full) or SPECIAL.get(go):
            return special, None
        home = self.packages[full.rpartition(".")[0]]
        named = home.named.get(full.rpartition(".")[2])
        if named is None:
            return full, full
        # As the value of a map, a list can be nothing but a message of its own.
        if named.startswith("[]") and not is_in_map:
            sys.exit(f"{full}: a named list is a message of its own in protobuf; the table has no word for it")
        return self.spell(home, named)

    def fields(self, full, outer=""):
        """The lines of a type's fields, and the types that they are made of."""
        package = self.packages[full.rpartition(".")[0]]
        comments = ""
        for line in package.structs[full.rpartition(".")[2]][1].splitlines():
            if line.strip().startswith("//"):
                comments += line.strip() + "\n"
                continue
            if found := FIELD.match(line):
                yield from self.field(package, found, comments, outer)
            comments = ""

    def field(self, package, found, comments, outer):
        _, go, tags = found.groups()
        tags = dict(re.findall(r'(\w+):"([^"]*)"', tags))
        name, *options = tags["json"].split(",")
        number = outer + tags["protobuf"].split(",")[1] if "protobuf" in tags and outer != "0" else "0"
        bare = go.lstrip("*")
        if not name:
            yield from self.fields(package.full(bare), "0" if number == "0" else f"{number}.")
            return
        text, part = self.spell(package, bare)
        marks = []
        if "+required" in comments or "omitempty" not in options and "+optional" not in comments:
            marks.append("required")
        if go != bare and part is None or go in NIL_IS_DEFAULTED:
            marks.append("pointer")
        if default := re.search(r'\+default="(\S+)"', comments):
            marks.append(f"default={default[1]}")
        keys = ",".join(re.findall(r"\+listMapKey=(\w+)", comments))
        if "+listType=map" in comments:
            marks.append(f"map={keys}")
        if "+listType=set" in comments:
            marks.append("set")
        if "+mapType=atomic" in comments or "+structType=atomic" in comments:
            marks.append("atomic")
        for strategy in filter(None, tags.get("patchStrategy", "").split(",")):
            key = tags.get("patchMergeKey")
            marks.append(f"merge={key}" if strategy == "merge" and key else strategy)
        yield name, part, " ".join([name, text, number, *marks])


def main(version, root):
    types = Types(Path(root))
    print(HEADER.format(version=version))
    wanted, tables = set(ROOTS), {}
    while missing := wanted - tables.keys():
        full = min(missing)
        tables[full] = sorted(types.fields(full), key=lambda field: field[0])
        wanted |= {part for _, part, _ in tables[full]} - {None}
    for full in sorted(tables):
        package, _, name = full.rpartition(".")
        is_atomic = types.packages[package].structs[name][0]
        print(full + (" atomic" if is_atomic else ""))
        for _, _, line in tables[full]:
            print(f"  {line}")


main(*sys.argv[1:])
