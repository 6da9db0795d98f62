# shellcheck disable=SC2034 # The scripts that follow this one use its variables.
# The start of each orchestrator's script for `cargo xtask bench peers`. $ADDRESSES are its three machines.
# $TUNED is set if it gets short delays and a gateway. Each script defines:
#   install NUMBER      sets up the machine with that index, after those before it
#   ready               succeeds if three machines can run replicas
#   leader              prints the leader's host name
#   deploy COUNT HOST PORT    creates or updates the service, and does not wait. Its replicas connect to HOST:PORT
#   remove              removes the service
#   open_gateway, close_gateway    serves the service on this machine's port 80, and ends that
image=skiff-test/busybox:1
first=${ADDRESSES%% *}
others=${ADDRESSES#* }

# replica HOST PORT: prints the script of a replica, which serves HTTP and fails when its connection is closed.
replica() {
  echo "trap exit TERM; echo ok >/index.html; httpd -p 8080 -h /; nc $1 $2 -e /bin/cat & wait; exit 1"
}

# The arguments that both of Traefik's uses share.
traefik_flags='--entrypoints.web.address=:80 --global.checknewversion=false --global.sendanonymoususage=false'
