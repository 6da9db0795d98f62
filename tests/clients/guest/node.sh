# What a guest does before its agent: the network, an NFS server with an empty export, and an Engine.
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
mount -t proc proc /proc && mount -t sysfs sys /sys && mount -t cgroup2 cgroup /sys/fs/cgroup
mount -t devtmpfs dev /dev && mkdir /dev/shm && mount -t tmpfs shm /dev/shm && mount -t tmpfs run /run
ip link set lo up && ip link set eth0 up && ip address add "$address" dev eth0

mkdir -p /run/export /var/lib/nfs && mount -t tmpfs export /run/export && touch /etc/exports /var/lib/nfs/etab /var/lib/nfs/rmtab
modprobe nfsd && mount -t nfsd nfsd /proc/fs/nfsd
(
  export PATH="$GUEST/usr/sbin:$PATH" LD_LIBRARY_PATH="$GUEST/lib/x86_64-linux-gnu:$GUEST/usr/lib/x86_64-linux-gnu"
  exportfs -o rw,fsid=0,no_root_squash,no_subtree_check '*:/run/export'
  rpc.mountd -N 2 -N 3 && rpc.nfsd -N 3 --grace-time 10
)

echo '{}' >/run/daemon.json
# On a busy machine Docker gives up waiting for a containerd that it has started itself.
containerd --config /dev/null --log-level warn &
until [ -S /run/containerd/containerd.sock ]; do sleep 1; done
dockerd --config-file /run/daemon.json --containerd /run/containerd/containerd.sock --data-root /run/data --bridge none --log-level warn &
