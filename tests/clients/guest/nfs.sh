# Starts an NFS server with an empty export in a guest. Needs the mounts of node.sh.
mkdir -p /run/export /var/lib/nfs && mount -t tmpfs export /run/export && touch /etc/exports /var/lib/nfs/etab /var/lib/nfs/rmtab
modprobe nfsd && mount -t nfsd nfsd /proc/fs/nfsd
(
  export PATH="$GUEST/usr/sbin:$PATH" LD_LIBRARY_PATH="$GUEST/lib/x86_64-linux-gnu:$GUEST/usr/lib/x86_64-linux-gnu"
  exportfs -o rw,fsid=0,no_root_squash,no_subtree_check '*:/run/export'
  rpc.mountd -N 2 -N 3 && rpc.nfsd -N 3 --grace-time 10
)
