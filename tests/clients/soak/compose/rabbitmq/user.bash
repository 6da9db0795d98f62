amqp() { timeout 5 "$CLIENTS/image-rabbitmq/bin/amqp-$1" -s "$(address broker)" "${@:2}"; }

# collect QUEUE: moves its messages to the file of that name.
collect() {
  local code=0
  amqp declare-queue -d -q "$1" >/dev/null
  while [ $code = 0 ]; do
    # shellcheck disable=SC2094 # The argument names the queue.
    amqp get -q "$1" >>"$1" || code=$?
    echo >>"$1"
  done
  # The queue is empty.
  [ $code = 2 ]
}

# give_job NAME: the worker takes it.
give_job() {
  collect taken
  amqp publish -r jobs -b "$1"
  for _ in 1 2 3 4 5; do
    sleep 0.1
    collect taken
    if grep -qx "$1" taken; then return; fi
  done
  echo "the worker takes no job" >&2
  return 1
}

send_message() {
  collect messages
  collect saved
  amqp publish -p -r messages -b "$MARK"
  give_job "long-$MARK"
  # The client asks for no confirmation, and the broker writes to its disk when it is idle.
  sleep 0.5
}

find_message() {
  collect messages
  if grep -qx "$MARK" messages; then echo "broker keeps its message"; fi
}

find_saved_job() {
  collect saved
  if grep -qx "long-$MARK" saved; then echo "worker saves its job"; fi
}
