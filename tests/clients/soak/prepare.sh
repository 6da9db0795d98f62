# Prepares a machine of the fault campaign, before Skiff is installed. functions.sh is loaded.
set -e
head -c 8 /dev/zero >/soak/clock
cd /etc/systemd/system
mkdir -p /etc/docker skiff-server.service.d skiff-agent.service.d
for role in server agent; do
  printf '[Service]\nEnvironment=LD_PRELOAD=/soak/clock.so\n' >"skiff-$role.service.d/clock.conf"
done

# The links stop working at shutdown, as with ifupdown.
cat >/soak/down.nft <<END
table inet down { chain c { type filter hook prerouting priority -500; iifname "eth*" drop; }; }
END
cat >networking.service <<END
[Unit]
Wants=network.target
Before=network.target network-online.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=true
ExecStop=nft -f /soak/down.nft
[Install]
WantedBy=multi-user.target
END

# A pod that writes to a host path does not fail over, but a pipe takes writes on a read-only mount.
mkfifo /soak/writers.pipe
cat >writers.service <<END
[Unit]
DefaultDependencies=no
[Service]
ExecStart=sh -c 'exec cat <>/soak/writers.pipe >>/soak/writers'
OOMScoreAdjust=-1000
[Install]
WantedBy=multi-user.target
END
systemctl enable --now networking writers
live_restore false
