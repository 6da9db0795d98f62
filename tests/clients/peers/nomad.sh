# shellcheck disable=SC2154,SC2016,SC2086 # common.sh sets the variables, which hold lists of arguments.
# Nomad with its Docker driver. It has no overlay network, so the gateway is Traefik, which reaches host ports.
# The update check, the cloud fingerprinters, Consul and Vault are off, so that it contacts nothing else.
install() {
  own=$(echo "$ADDRESSES" | cut -d ' ' -f $(($1 + 1)))
  tuning='min_heartbeat_ttl = "1s"
    heartbeat_grace = "1s"
    failover_heartbeat_ttl = "5s"'
  cat >/etc/nomad.hcl <<END
data_dir = "/var/lib/nomad"
disable_update_check = true
advertise { http = "$own", rpc = "$own", serf = "$own" }
server {
  enabled = true
  bootstrap_expect = 3
  server_join { retry_join = ["$first"], retry_interval = "1s" }
  ${TUNED:+$tuning}
}
client {
  enabled = true
  cpu_total_compute = 4000
  network_interface = "eth0"
  options { "fingerprint.denylist" = "env_aws,env_azure,env_digitalocean,env_gce,consul,vault" }
}
consul { auto_advertise = false, client_auto_join = false, server_auto_join = false }
plugin "docker" {
  config {
    gc { image = false }
  }
}
END
  cat >/etc/systemd/system/nomad.service <<END
[Unit]
After=docker.service
[Service]
ExecStart=/usr/local/bin/nomad agent -config /etc/nomad.hcl
KillMode=process
[Install]
WantedBy=multi-user.target
END
  systemctl enable --now nomad
}

ready() {
  [ "$(nomad node status -t '{{range .}}{{.Status}} {{.Drivers.docker.Healthy}}{{"\n"}}{{end}}' | grep -c 'ready true')" = 3 ] &&
    [ "$(nomad operator raft list-peers | grep -cw true)" = 3 ]
}

leader() {
  nomad operator raft list-peers | awk '$4 == "leader" {sub(/\..*/, "", $1); print $1}'
}

deploy() {
  group_tuning='restart { delay = "1ms" }
    update {
      max_parallel = 2
      min_healthy_time = "1ms"
    }
    network {
      port "http" { to = 8080 }
    }
    service {
      name = "web"
      provider = "nomad"
      port = "http"
      tags = ["traefik.http.routers.web.rule=PathPrefix(`/`)"]
    }'
  ports='ports = ["http"]'
  nomad job run -detach - <<END
job "web" {
  group "web" {
    count = $1
    spread { attribute = "\${node.unique.id}" }
    ${TUNED:+$group_tuning}
    task "main" {
      driver = "docker"
      config {
        image = "$image"
        args = ["/bin/sh", "-c", "$(replica "$2" "$3")"]
        ${TUNED:+$ports}
      }
      resources {
        cpu = 20
        memory = 32
      }
    }
  }
}
END
}

remove() {
  nomad job stop -detach -purge web
}

open_gateway() {
  systemd-run --collect --unit traefik /usr/local/bin/traefik $traefik_flags --providers.nomad.refreshinterval=1s \
    --providers.nomad.endpoint.address=http://127.0.0.1:4646 --providers.providersthrottleduration=100ms
}

close_gateway() {
  systemctl stop traefik
}
