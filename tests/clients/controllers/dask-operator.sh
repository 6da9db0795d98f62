#!/bin/sh
# The command of the operator's image.
exec "$BIN/kopf" run -m dask_kubernetes.operator.controller --all-namespaces
