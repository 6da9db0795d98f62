"""Writes the descriptions of Kubernetes' types and fields for `kubectl explain`, from the sources of the crate
k8s-openapi. Called by `cargo xtask schema` with the Kubernetes version."""

import gzip
import json
import re
import subprocess
import sys
from pathlib import Path

TARGET = "control-plane/src/api/openapi/descriptions.gz"
STRING = r'("(?:[^"\\]|\\.)*")'
NAME = re.compile(r"^// Generated from definition \S+\.(\w+\.\w+)\.(\w+)$", re.M)
TYPE = re.compile(r'json_schema!\(\{\n +"description": ' + STRING)
# A field's description is on the line after its name, or on the next if it refers to another type.
FIELD = re.compile(r'^ {16}"([^"]+)": (?:\{\n +"description": |\(\{\n.*\n.*"description"\.into\(\), )' + STRING, re.M)


def sources(version):
    metadata = subprocess.run(["cargo", "metadata", "--format-version=1"], check=True, stdout=subprocess.PIPE)
    crate = next(one for one in json.loads(metadata.stdout)["packages"] if one["name"] == "k8s-openapi")
    folder = Path(crate["manifest_path"]).parent / "src" / f"v{version.replace('.', '_')}"
    if not folder.is_dir():
        sys.exit(f"k8s-openapi {crate['version']} lacks Kubernetes {version}: update that crate first")
    return folder.rglob("*.rs")


def main(version):
    served = set(re.findall(r"^(\w+\.\w+)\.", Path("lib/api/schema.txt").read_text(), re.M))
    texts = {}
    for path in sources(version):
        source = path.read_text()
        found = NAME.match(source)
        if found and found[1] in served:
            name = f"{found[1]}.{found[2]}"
            texts.update((name, text) for text in TYPE.findall(source))
            texts.update((f"{name}.{field}", text) for field, text in FIELD.findall(source))
    table = "".join(f"{name}\0{json.loads(texts[name])}\0" for name in sorted(texts))
    Path(TARGET).write_bytes(gzip.compress(table.encode(), mtime=0))


main(*sys.argv[1:])
