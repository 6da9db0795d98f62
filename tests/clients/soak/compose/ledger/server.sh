#!/bin/sh
# Keeps writing its own mark to each of its directories. Marks that alternate there show two writers.
mark=$(cut -c 1-8 /proc/sys/kernel/random/uuid)
trap exit TERM
for directory in $DIRECTORIES; do mkdir -p "$directory"; done
while :; do
  for directory in $DIRECTORIES; do echo "$mark" >>"$directory/marks"; done
  usleep 200000
done
