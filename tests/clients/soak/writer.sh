# writer.sh NAME [FILE]: logs twice a second that this run of a pod is alive, or that it has written and synced FILE.
# Each line has the name, the time before the write, on the clock that all machines share, and the ID of the run.
trap exit TERM
read -r id </proc/sys/kernel/random/uuid
while :; do
  read -r time _ </proc/uptime
  if [ -z "$2" ] || { echo "$id" >"$2" && busybox sync "$2"; }; then echo "$1 $time $id" >/soak/writers.pipe; fi
  sleep 0.5
done
