# Boots systemd in a guest, with cgroup v2, Docker with the systemd cgroup driver, and the agent as a service.
# $DOCKER is the folder with dockerd, $AGENT the agent's command line. Port 23 is a shell for the test.
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
mount -t proc proc /proc && mount -t sysfs sys /sys && mount -t devtmpfs dev /dev && mount -t tmpfs run /run
ip link set lo up && ip link set eth0 up && ip address add "$address" dev eth0
# None of this machine's own services, and no sign that it may be a container.
rm -rf /.dockerenv /etc/systemd/system /etc/fstab
mkdir -p /etc/systemd/system/guest.target.wants /etc/systemd/system-generators
for generator in /lib/systemd/system-generators/*; do ln -sf /dev/null "/etc/systemd/system-generators/${generator##*/}"; done
cd /etc/systemd/system
printf '[Unit]\nDefaultDependencies=no\n' >guest.target

# service NAME COMMAND [SETTING]
service() {
  cat >"$1.service" <<END
[Unit]
DefaultDependencies=no
Conflicts=shutdown.target
Before=shutdown.target
$3
[Service]
ExecStart=$2
Environment=PATH=$DOCKER:$PATH
KillMode=process
Delegate=yes
Restart=on-failure
StandardOutput=file:/dev/console
END
  ln -s "../$1.service" guest.target.wants/
}
echo '{"exec-opts": ["native.cgroupdriver=systemd"], "data-root": "/run/data", "log-level": "warn"}' >/run/daemon.json
service containerd "$DOCKER/containerd --config /dev/null --log-level warn"
service docker "$DOCKER/dockerd --config-file /run/daemon.json --containerd /run/containerd/containerd.sock" After=containerd.service
service skiff-agent "$AGENT" After=docker.service
service shell "$GUEST/bin/busybox nc -ll -p 23 -e /bin/sh"
exec /lib/systemd/systemd --unit guest.target
