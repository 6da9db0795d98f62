#!/bin/sh
# Holds a lock in each of its directories, as a database does, and leaves a file where another process has it.
for directory in $DIRECTORIES; do
  mkdir -p "$directory"
  (flock -n 3 && exec sleep 86400 || touch "$directory/two-writers") 3>"$directory/lock" &
done
trap exit TERM
sleep 86400 &
wait
