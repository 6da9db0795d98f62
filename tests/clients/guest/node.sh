# What a guest without systemd does before its agent: the network, Docker, and a shell for the test on port 23.
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
mount -t proc proc /proc && mount -t sysfs sys /sys && mount -t cgroup2 cgroup /sys/fs/cgroup
mount -t devtmpfs dev /dev && mkdir /dev/shm && mount -t tmpfs shm /dev/shm && mount -t tmpfs run /run
ip link set lo up && ip link set eth0 up && ip address add "${address:?}" dev eth0
"$GUEST/bin/busybox" nc -ll -p 23 -e /bin/sh &

echo '{}' >/run/daemon.json
# On a busy machine Docker gives up waiting for a containerd that it has started itself.
containerd --config /dev/null --log-level warn &
until [ -S /run/containerd/containerd.sock ]; do sleep 1; done
dockerd --config-file /run/daemon.json --containerd /run/containerd/containerd.sock --data-root /run/data --bridge none --log-level warn &
