# What the rows of the fault campaign do on a machine. Everything here acts inside that machine's namespaces.

# shellcheck disable=SC2016

docker() { timeout 120 /soak/docker "$@"; }

# Docker does not start on a full disk. That is part of the fault, and systemd keeps trying.
systemctl() { command systemctl "$@" || [ "$2" = docker ]; }

# container NAME: the ID of the running container of that name.
container() { docker ps --quiet --filter "label=io.skiff.container=$1" | head -1; }

# in_pod NAME SCRIPT: runs a script in the background in a container.
in_pod() { docker exec --detach "$(container "$1")" sh -c "$2"; }

# Tells the campaign that there was nothing to hit, so that the fault does not count.
missed() { echo missed; }

# send SIGNAL PID. Docker and systemd give 0 for a process that has ended, and `kill 0` would reach the campaign itself.
send() { [ "${2:-0}" != 0 ] && kill "-$1" "$2"; }

# signal_all SIGNAL NAME: signals the main process of each container of that name that runs here.
signal_all() {
  for id in $(docker ps --quiet --filter "label=io.skiff.container=$2"); do
    send "$1" "$(docker inspect --format '{{.State.Pid}}' "$id")" || true
  done
}

# remove NAME…: removes a container of each name.
remove() {
  ids=$(for name; do container "$name"; done)
  # shellcheck disable=SC2086
  if [ "$ids" ]; then docker rm -f $ids >/dev/null || true; else missed; fi
}

# live_restore true|false
live_restore() {
  echo "{\"live-restore\": $1}" >/etc/docker/daemon.json
  systemctl reload docker
  eventually "docker info --format '{{.LiveRestoreEnabled}}' | grep -qx $1"
}

# eventually COMMAND: repeats a command until it succeeds, for at most a minute.
eventually() {
  for _ in $(seq 120); do
    if eval "$1"; then return; fi
    sleep 0.5
  done
  return 1
}

# signal SIGNAL PROCESS: signals one of Skiff's or Docker's processes, if it runs.
signal() {
  case $2 in
  server | agent) pids=$(systemctl show --value --property MainPID "skiff-$2") ;;
  docker | containerd) pids=$(systemctl show --value --property MainPID "$2") ;;
  dns) pids=$(cat /var/lib/skiff-agent/dns/pid || true) ;;
  volume) pids=$(awk 1 /var/lib/skiff-agent/replicated/*/pid || true) ;;
  watchdog) pids=$(ss -Hxlp src /var/lib/skiff-agent/watchdog | grep -o 'pid=[0-9]*' | cut -d= -f2) ;;
  esac
  hit=
  for pid in $pids; do send "$1" "$pid" && hit=yes; done
  [ "$hit" ] || missed
}

# Prints a script that fills the disk of the directory $1 in steps, and keeps it full for at most ten minutes.
filler() {
  echo "busybox timeout 600 sh -c 'n=0; while [ -e /soak/fill ]; do
    n=\$((n + 1)); busybox fallocate -l 100M $1/filler\$n || busybox dd if=/dev/zero bs=4k >>$1/filler0; sleep 0.2
  done'; rm -f $1/filler*"
}

# Likewise, through a file that it has deleted and holds open.
hidden_filler() {
  echo "busybox timeout 600 sh -c 'exec 3>$1/filler; busybox rm $1/filler; while [ -e /soak/fill ]; do
    busybox dd if=/dev/zero bs=1M count=100 >&3; sleep 0.2
  done'"
}

# Likewise, for the disk's inodes.
inode_filler() {
  echo "mkdir $1/filler; cd $1/filler; busybox timeout 600 sh -c 'n=0; while [ -e /soak/fill ]; do
    n=\$((n + 1)); busybox touch \$(busybox seq \${n}000 \${n}999) 2>/dev/null || sleep 1
  done'; rm -rf $1/filler"
}

# fill_from_host FILLER, fill_from_pod NAME FILLER DIRECTORY
fill_from_host() {
  touch /soak/fill
  "$1" /var/lib >/soak/fill.sh
  systemd-run --quiet --setenv "PATH=$PATH:/soak" --property StandardError=null sh /soak/fill.sh
  eventually "stat -f -c ' %a %d ' /var/lib | grep -q ' 0 '"
}
fill_from_pod() {
  touch /soak/fill
  in_pod "$1" "$("$2" "$3")"
}

# Ends all fillers, and deletes their files even if they were killed.
free_disk() {
  rm -f /soak/fill
  sleep 1
  cd /var/lib || exit
  rm -rf filler* skiff-agent/volumes/*/filler* skiff-agent/pods/*/volumes/*/filler* docker/overlay2/*/diff/filler* || true
}

# limit_iops NUMBER|none
limit_iops() {
  device=$(stat -c %Hd:%Ld /var/lib)
  if [ -d /sys/fs/cgroup/blkio ]; then
    # In cgroup v1, this limit does not apply to child groups.
    find /sys/fs/cgroup/blkio -name blkio.throttle.write_iops_device | while read -r file; do
      echo "$device $1" | sed s/none/0/ >"$file" || true
    done
  else
    echo "$device wiops=$1" | sed s/none/max/ >/sys/fs/cgroup/io.max
  fi
}

# limit_memory SIZE|none
limit_memory() {
  if [ -d /sys/fs/cgroup/memory ]; then
    echo "$1" | sed s/none/-1/ >/sys/fs/cgroup/memory/memory.limit_in_bytes
  else
    echo "$1" | sed s/none/max/ >/sys/fs/cgroup/memory.max
  fi
}

# Lets the one-time Job finish, and waits for its container to exit.
finish_job() {
  rm -f /soak/job
  eventually '[ -z "$(container once)" ]'
}

# Leaves Docker without the pod network, and without the firewall chains that it needs to create one.
lose_pod_network() {
  live_restore false
  nft flush ruleset
  eventually 'docker rm -f $(docker ps -aq); docker network prune -f; [ -z "$(docker network ls -qf label=io.skiff.node)" ]'
}

# Makes the machine's replicated volumes read-only, as the kernel does when it finds damage.
abort_volumes() {
  hit=
  for copy in /var/lib/skiff-agent/replicated/*; do
    [ -d "$copy" ] && mount -o remount,abort /run/skiff-volumes-*/"${copy##*/}" && hit=yes
  done
  [ "$hit" ] || missed
}

damage_image_copies() {
  find /var/lib/skiff* -path '*/loaded-images/blobs/*' -type f -print -exec truncate -s 100 {} + | grep -c . || missed
}

# What a Docker daemon does when its storage driver fails to start, as on a full disk.
unmount_containers() {
  awk '$2 ~ "^/var/lib/docker/" {print $2}' /proc/mounts | xargs -r umount --lazy
}

# Overwrites some bytes of a table of PostgreSQL in this machine's image. Their extent has no write-intent mark,
# because damage there would look like a write if the round also crashed the volume process.
damage_block() {
  for copy in /var/lib/skiff-agent/replicated/*; do
    for block in $(debugfs -c -R "blocks /data/$DAMAGED_TABLE" "$copy/image" 2>/dev/null | xargs -rn1 | shuf); do
      if [ "$(od -An -tu1 -j $((block / 256)) -N1 "$copy/intents")" -eq 1 ]; then
        printf skiff-damage | dd of="$copy/image" bs=1 seek=$((block * 4096 + 2000)) conv=notrunc,fsync status=none
        return
      fi
    done
  done
  return 1
}

# The catalog pg_proc of the database that the client uses.
DAMAGED_TABLE=pg/base/5/1255

# Reads that table past all caches, if the volume is mounted here, and fails on an error or on damaged data.
read_damaged_table() {
  for file in /run/skiff-volumes-*/*/data/"$DAMAGED_TABLE"; do
    if [ -e "$file" ]; then
      dd if="$file" of=/run/table iflag=direct bs=64k status=none && ! grep -qaz skiff-damage /run/table || return 1
    fi
  done
}

has_damaged_block() { grep -qsaz skiff-damage /var/lib/skiff-agent/replicated/*/image; }
