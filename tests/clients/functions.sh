# What the rows of all tables may call.
skiff() { "$SKIFF_BIN" "$@"; }

# kubectl with the kubeconfig $1.
as() { kubectl --kubeconfig "$@"; }

# skiff with the kubeconfig in the file `ci`.
ci() { skiff --kubeconfig ci "$@"; }

# kubectl with nothing but the token in the file $1.
by() { grep -v client- "$KUBECONFIG" >bare && as bare --token "$(<"$1")" "${@:2}"; }

# kubectl with an ID token that has the claims $1 beside the usual ones.
login() { (cd issuer && python ~/access/issuer.py token "{$1}") >id && by id "${@:2}"; }

# The claim of a user in the group dev and in $1 groups with LDAP-style names.
many_groups() { printf '"groups":[%s"dev"]' "$(seq -f '"CN=team-%04g,OU=Security Groups,OU=Engineering,DC=example,DC=org",' "$1" | tr -d '\n')"; }

# Makes the key $1.key, and the CertificateSigningRequest $1 for the subject $2.
csr() {
  kubectl create -f - <<END
{"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": "$1"},
 "spec": {"signerName": "kubernetes.io/kube-apiserver-client", "usages": ["client auth"], "username": "forged",
  "request": "$(openssl req -new -newkey rsa:2048 -nodes -keyout "$1.key" -subj "$2" | base64 -w0)"}}
END
}

# Opens a watch with the kubectl $1, runs $2, and waits for the end of the watch.
watch_ends() { $1 get --raw '/api/v1/namespaces/shop/configmaps?watch=1' | { read -r && $2 && timeout 10 cat; }; }

# Applies a workload of the kind $1 and the name $2. $3 are more fields of its spec, $4 of its pods', $5 is their script.
workload() {
  local version=apps/v1 own="selector: {matchLabels: {app: $2}}," restart=Always
  [ "$1" != Job ] || version=batch/v1 own= restart=Never
  kubectl apply -f - <<END
apiVersion: $version
kind: $1
metadata: {name: $2}
spec: {$own ${3:+$3,} template: {metadata: {labels: {app: $2}}, spec: {${4:+$4,}
  restartPolicy: $restart, terminationGracePeriodSeconds: 1,
  containers: [{name: main, image: "$IMAGE", command: [sh, -c, '${5:-trap exit TERM; sleep 999 & wait}']}]}}}
END
}

# One line with the JSONPath $2 of each pod of the workload $1.
pods() { kubectl get pods -l "app=$1" -o jsonpath="[{range .items[*]}$2;{end}]"; }

# Applies an object of the version $1, the kind $2 and the name $3, with the further fields $4.
object() { kubectl apply -f - <<<"apiVersion: $1"$'\n'"kind: $2"$'\n'"metadata: {name: $3}"$'\n'"$4"; }

# Applies the claim $1. $2 are more fields of its spec.
claim() { object v1 PersistentVolumeClaim "$1" "spec: {${2:+$2,} accessModes: [${MODE:-ReadWriteOnce}], resources: {requests: {storage: 1Mi}}}"; }

# Applies the volume $1, with the source and the other fields $2.
volume() { object v1 PersistentVolume "$1" "spec: {$2, accessModes: [${MODE:-ReadWriteOnce}], capacity: {storage: 1Gi}}"; }

# Applies a pod of the name $1, which may go on with its labels. $2 are more fields of its spec, $3 of its container.
pod() {
  object v1 Pod "$1" "spec: {${2:+$2,} terminationGracePeriodSeconds: 0,
    containers: [{${3:+$3,} name: main, image: '$IMAGE', command: [sleep, '999']}]}"
}

# Applies the pod $1 with the claim $2 at /v. $3 are more fields of its spec.
user() { pod "$1" "${3:+$3,} volumes: [{name: v, persistentVolumeClaim: {claimName: $2}}]" 'volumeMounts: [{name: v, mountPath: /v}]'; }

# The node of the pod $1, or why it has none.
where() { kubectl get pod "$1" -o jsonpath='[{.spec.nodeName}{.status.conditions[?(@.type=="PodScheduled")].message}]'; }

# A selector of nodes: those that have the value $2 in the label $1.
nodes() { echo "matchExpressions: [{key: $1, operator: In, values: [$2]}]"; }

# An even spread of the app a over zones by their old label, with the further fields $1.
spread() { echo "topologySpreadConstraints: [{$1, maxSkew: 1, topologyKey: failure-domain.beta.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: a}}}]"; }

# Applies the autoscaler of the Deployment busy, with the fields $1.
scaler() { object autoscaling/v2 HorizontalPodAutoscaler busy "spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: busy}, $1}"; }

# Runs the command $1 as root on the guest that the file `ssh` configures.
guest() { ssh -n -F ssh root "$1"; }

# The raw frames of a WebSocket with the protocol $1 to pods/$2, with control characters made visible.
frames() {
  local server
  server=$(kubectl config view -o jsonpath='{..server}')
  for field in client-certificate-data client-key-data; do
    kubectl config view --raw -o jsonpath="{..$field}" | base64 -d
  done >admin.pem
  printf '%s\r\n' "GET /api/v1/namespaces/default/pods/$2 HTTP/1.1" 'Host: skiff' 'Connection: Upgrade' 'Upgrade: websocket' \
    'Sec-WebSocket-Version: 13' 'Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==' "Sec-WebSocket-Protocol: $1" '' |
    timeout 60 openssl s_client -quiet -cert admin.pem -connect "${server#https://}" >response 2>/dev/null
  grep -qai "^sec-websocket-protocol: $1" response && cat -v response
}

# Asks the DNS server whose loopback address is in the cluster's file `address`.
lookup() { dig @127.0.0.1 -p "$(cut -d: -f2 ../address)" +short +tries=1 "$@"; }
