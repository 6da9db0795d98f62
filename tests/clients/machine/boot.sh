#!/bin/sh -e
# Boots systemd as process 1 of new namespaces. Run it in the machine's network namespace.
# Usage: boot.sh ROOT DOCKER DIRECTORY HOSTNAME CGROUP [DISK]. Changes to ROOT go to DIRECTORY, and survive a reboot.
# The directory DISK becomes /var/lib, and gives the machine the devices for replicated volumes.
root=$1 docker=$2 directory=$3 hostname=$4 cgroup=$5 disk=$6
hierarchies=$(awk '$3 ~ /^cgroup2?$/ {print $2 "," $3 "," $4}' /proc/mounts)

if [ $$ != 1 ]; then
  # Confine the machine to its own subtree of each cgroup hierarchy.
  for hierarchy in $hierarchies; do
    parent=${hierarchy%%,*}
    parent=$parent$(awk -F: -v controller="${parent##*/}" '$2 == controller {print $3}' /proc/self/cgroup)
    mkdir -p "$parent/$cgroup"
    for file in cpuset.cpus cpuset.mems; do
      if [ -f "$parent/$file" ]; then cat "$parent/$file" >"$parent/$cgroup/$file"; fi
    done
    echo $$ >"$parent/$cgroup/cgroup.procs"
  done
  exec unshare --mount --pid --uts --ipc --cgroup --kill-child sh -e "$0" "$@"
fi

# The network namespace outlives a power cut, so reset what a real machine would lose.
nft flush ruleset
for link in $(ip -brief link | awk '{sub(/@.*/, "", $1); print $1}' | grep -vx 'lo\|eth[01]'); do ip link delete "$link" || true; done
ip route flush proto 91
sysctl -qw net.ipv4.ip_forward=0

cd "$directory"
mkdir -p changes work root docker containerd
mount -t overlay -o "lowerdir=$docker/root:$root,upperdir=changes,workdir=work" root root
cd root
if [ -n "$disk" ]; then
  mount --bind "$disk" var/lib
else
  for data in docker containerd; do mount --mkdir --bind "../$data" "var/lib/$data"; done
fi
echo "$hostname" >etc/hostname
echo "127.0.0.1 localhost $hostname" >etc/hosts

mount -t proc proc proc
cat /proc/sys/kernel/random/uuid >../boot_id
mount --bind ../boot_id proc/sys/kernel/random/boot_id
mount -t sysfs -o ro sys sys
mount -t tmpfs -o mode=755 cgroup sys/fs/cgroup
for hierarchy in $hierarchies; do
  IFS=, read -r path type options <<END
$hierarchy
END
  mkdir -p ".$path"
  mount -t "$type" -o "$options" cgroup ".$path"
done
if [ ! -f sys/fs/cgroup/cgroup.procs ]; then mount -o remount,ro sys/fs/cgroup; fi
mount -t tmpfs -o mode=755 dev dev
for device in null zero full random urandom tty net/tun; do
  if [ -e "/dev/$device" ]; then (cd / && cp -a --parents "dev/$device" "$directory/root"); fi
done
if [ -n "$disk" ]; then
  cp -a /dev/fuse /dev/loop-control dev
  for number in $(seq 0 63); do mknod "dev/loop$number" b 7 "$number"; done
fi
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx

pivot_root . mnt
umount --lazy /mnt
mount --make-rshared /
exec env -i container=other /sbin/init
