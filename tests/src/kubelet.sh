# Runs containerd and kubelet, as process 1 of new PID and mount namespaces, in the node's directory.
# Arguments: the node's address, then its cgroup's directory in each hierarchy.
address=$1
shift
trap exit INT TERM

for root; do
  for group in "$root" "$root/daemons"; do
    mkdir "$group"
    # In cgroup v1, a new cpuset takes no process until it has CPUs and memory nodes.
    for file in cpuset.cpus cpuset.mems; do
      if [ -e "$group/tasks" ] && [ -e "$group/$file" ]; then cat "$group/../$file" >"$group/$file"; fi
    done
  done
  echo 0 >"$root/daemons/cgroup.procs"
done

# kubelet insists on setting sysctls that no namespace isolates, so it gets ordinary files in their place.
for dir in /proc/sys/kernel /proc/sys/vm; do mount -n --bind -o ro $dir $dir; done
for name in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops \
  kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
  cat /proc/sys/$name >${name##*/}
  mount -n --bind ${name##*/} /proc/sys/$name
done
# Several paths below these directories cannot be configured.
mkdir lib log net.d
mount -n --bind lib /var/lib
mount -n --bind log /var/log
mount -n --bind . /run
cd /run || exit

cat >containerd.toml <<END
version = 3
imports = []
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.nri.v1.nri"]
[plugins."io.containerd.cri.v1.images".pinned_images]
sandbox = "docker.io/$IMAGE"
[plugins."io.containerd.cri.v1.runtime"]
# Lowering the score needs CAP_SYS_RESOURCE, and an AppArmor profile would stay loaded.
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dirs = ["$PLUGINS"], conf_dir = "/run/net.d" }
END
cat >net.d/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "isDefaultGateway": true,
  "ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}}]}
END
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
# Continue where /dev/kmsg cannot be read, as in a container.
featureGates: {KubeletInUserNamespace: true}
cgroupRoot: /${1##*/}
volumePluginDir: /run/volume-plugins
resolvConf: ""
clusterDNS: [10.244.0.1]
failSwapOn: false
# A full disk must not evict pods or remove the image, which cannot be pulled again.
evictionHard: {memory.available: 100Mi}
imageGCHighThresholdPercent: 100
kubeAPIQPS: 1000000
kubeAPIBurst: 1000000
eventRecordQPS: 1000000
eventBurst: 1000000
END

containerd --config containerd.toml &
timeout 60 sh -c 'until [ -S containerd/containerd.sock ]; do sleep 0.1; done'
ctr --namespace k8s.io images import --local "$ARCHIVE"
"$KUBELET" --config kubelet.yaml --kubeconfig "$KUBECONFIG" --hostname-override n0 --node-ip "$address" &
wait $!
