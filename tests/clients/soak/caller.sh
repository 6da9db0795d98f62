# Calls a Service every second, by its cluster IP and by the addresses of its pods in turn, and logs each outcome.
while :; do
  for name in slow slow-pods; do
    if busybox timeout 3 wget -qO /dev/null "http://$name" 2>/dev/null; then echo ok; else echo "$name"; fi >>/soak/calls
    sleep 1
  done
done
