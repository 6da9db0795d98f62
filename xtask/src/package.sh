#!/bin/sh
# The Debian package's postinst and prerm. Says what installing or removing the package leaves as it is.
# Never changes the machine: only `skiff upgrade` restarts services, because it keeps the quorum and can roll back.
set -e
root=${DPKG_ROOT:-}
lib=/usr/local/lib/skiff
command=/usr/local/bin/skiff

say() { printf 'skiff: %s\n' "$@" >&2; }

# The builds that the services of `skiff install` run, as paths.
services=$(readlink "$root$lib/server" "$root$lib/agent" || true)
# Processes that run the package's binary, also if its file has been replaced.
processes=$(find "$root/proc" -maxdepth 2 -name exe -lname '/usr/bin/skiff*' 2>/dev/null || true)

case $1 in
configure)
  build=$(cut -c-12 "$root/usr/share/skiff/sha256")
  if [ -n "$services" ] && echo "$services" | grep -qv "/$build/"; then
    say "The services and $command still run the previous binary." \
      "To switch the cluster to this one, run on a server that has this package: skiff upgrade /usr/bin/skiff"
  fi
  if [ -n "$processes" ]; then
    say "Running processes keep the previous binary until you restart them."
  fi
  case $(readlink "$root$command" || true) in
  "$lib"/*) ;;
  *)
    if [ -e "$root$command" ]; then
      say "$command is not from this package, and hides /usr/bin/skiff in PATH." \
        "Remove it, or run '/usr/bin/skiff install server' (or agent), which replaces it."
    fi
    ;;
  esac
  ;;
remove)
  if [ -n "$services" ]; then
    say "The services and their pods keep running, from $lib." \
      "To remove them, run: $command uninstall"
  fi
  if [ -n "$processes" ]; then
    say "Processes still run /usr/bin/skiff. They keep running, and cannot be started again."
  fi
  ;;
esac
