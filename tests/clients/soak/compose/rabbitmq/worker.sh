# Takes jobs, and reports each one. On SIGTERM, it needs a second to save the last one.
trap 'sleep 1; amqp-publish -s broker -p -r saved </job; exit' TERM
while :; do
  amqp-consume -s broker --heartbeat 5 -q jobs -- sh -c 'cat >/job; amqp-publish -s broker -r taken </job'
  sleep 0.5
done &
wait
