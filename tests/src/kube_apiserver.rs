//! Kubernetes' own API server with its etcd, on loopback ports, as a reference for tests and benchmarks. It has
//! no nodes, and controllers and a scheduler only on request.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{CertificateParams, DnType, KeyPair};
use serde_json::json;

use crate::api::{Api, Call, Identity};
use crate::clients::installed;
use crate::cluster::{SERVICES, free_address};
use crate::process::Process;
use crate::wait;

/// The timeout for the API server to become ready on a loaded machine.
const READY_MAX: Duration = Duration::from_secs(180);

/// A running kube-apiserver. Its data is deleted when it is dropped.
pub struct KubeApiserver {
    /// The API server's process.
    pub server: Process,
    /// The process of its etcd.
    pub etcd: Process,
    temp_dir: tempfile::TempDir,
}

impl KubeApiserver {
    /// Starts both processes and waits until the API is ready.
    ///
    /// # Panics
    /// If they are not installed or do not start.
    #[must_use]
    pub fn start() -> Self {
        Self::start_at(&free_address())
    }

    /// Like [`Self::start`], with the API at `IP:PORT`.
    ///
    /// # Panics
    /// If the processes are not installed or do not start.
    #[must_use]
    pub fn start_at(address: &str) -> Self {
        let temp_dir = tempfile::tempdir().expect("a temporary directory");
        let dir = temp_dir.path();
        write_credentials(dir, address);
        let etcd_url = format!("http://{}", free_address());
        let mut started = Self {
            etcd: start_etcd(dir, &etcd_url),
            server: start_server(dir, address, &etcd_url),
            temp_dir,
        };
        let api = started.api();
        for path in ["/readyz", "/api/v1/namespaces/default"] {
            wait::until("kube-apiserver is ready", READY_MAX, || {
                assert!(started.server.runs(), "kube-apiserver has exited");
                serves(&api, path)
            });
        }
        started
    }

    /// Starts kube-scheduler, and kube-controller-manager with only the controllers that a Deployment needs. Neither
    /// limits its request rate.
    ///
    /// # Panics
    /// If the controllers do not prepare the namespace `default` for pods.
    #[must_use]
    pub fn start_controllers(&self) -> [Process; 2] {
        let dir = self.temp_dir.path();
        let start = |name: &str, flags: &[&str]| {
            let mut command = Command::new(installed(&format!("kube-apiserver/bin/{name}")));
            command.current_dir(dir).args(flags).args([
                "--kubeconfig=admin.kubeconfig",
                "--kube-api-qps=-1",
                "--leader-elect=false",
                "--secure-port=0",
            ]);
            Process::start(name, &mut command, dir)
        };
        let only = "--controllers=deployment,replicaset,serviceaccount,root-ca-cert-publisher";
        let started = [start("kube-scheduler", &[]), start("kube-controller-manager", &[only])];
        let api = self.api();
        for object in ["serviceaccounts/default", "configmaps/kube-root-ca.crt"] {
            let path = format!("/api/v1/namespaces/default/{object}");
            wait::until("the controllers run", READY_MAX, || serves(&api, &path));
        }
        started
    }

    /// The administrator's kubeconfig.
    #[must_use]
    pub fn kubeconfig(&self) -> PathBuf {
        self.temp_dir.path().join("admin.kubeconfig")
    }

    /// An API client with admin rights.
    #[must_use]
    pub fn api(&self) -> Api {
        Api::new(Identity::of(&self.kubeconfig()))
    }
}

fn serves(api: &Api, path: &str) -> Result<(), String> {
    let response = api.try_send(&Call::get(path))?;
    (response.status == 200).then_some(()).ok_or_else(|| response.text())
}

fn start_etcd(dir: &Path, url: &str) -> Process {
    let peer = format!("http://{}", free_address());
    let mut command = Command::new(installed("kube-apiserver/bin/etcd"));
    command.current_dir(dir).args([
        format!("--listen-client-urls={url}"),
        format!("--advertise-client-urls={url}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--initial-cluster=default={peer}"),
    ]);
    Process::start("etcd", &mut command, dir)
}

fn start_server(dir: &Path, address: &str, etcd_url: &str) -> Process {
    let (host, port) = address.split_once(':').expect("host:port");
    let mut command = Command::new(installed("kube-apiserver/bin/kube-apiserver"));
    command.current_dir(dir).args([
        &format!("--etcd-servers={etcd_url}"),
        &format!("--bind-address={host}"),
        &format!("--advertise-address={host}"),
        &format!("--secure-port={port}"),
        &format!("--service-cluster-ip-range={SERVICES}"),
        &format!("--service-account-issuer=https://{address}"),
        // A loopback address is not a valid endpoint of the Service `kubernetes`.
        "--endpoint-reconciler-type=none",
        "--tls-cert-file=server.crt",
        "--tls-private-key-file=server.key",
        "--client-ca-file=admin.crt",
        "--service-account-key-file=server.crt",
        "--service-account-signing-key-file=server.key",
        "--authorization-mode=RBAC",
        "--allow-privileged",
        // Skiff supports these features, which this version has off by default.
        "--feature-gates=ImageVolume=true,MutatingAdmissionPolicy=true",
        "--runtime-config=admissionregistration.k8s.io/v1beta1=true",
    ]);
    Process::start("kube-apiserver", &mut command, dir)
}

/// Writes self-signed certificates for the server and the administrator, and a kubeconfig.
fn write_credentials(dir: &Path, address: &str) {
    let (host, _) = address.split_once(':').expect("host:port");
    let write = |name: &str, text: String| {
        fs::write(dir.join(name), &text).expect("write a credential");
        STANDARD.encode(text)
    };
    let [(authority, _), (certificate, key)] = ["server", "admin"].map(|name| {
        let mut params = CertificateParams::new([host.to_owned()]).expect("parameters");
        let subject = &mut params.distinguished_name;
        subject.push(DnType::CommonName, name);
        subject.push(DnType::OrganizationName, "system:masters");
        let key = KeyPair::generate().expect("a key");
        let certificate = params.self_signed(&key).expect("a certificate");
        (
            write(&format!("{name}.crt"), certificate.pem()),
            write(&format!("{name}.key"), key.serialize_pem()),
        )
    });
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test",
            "cluster": {"server": format!("https://{address}"), "certificate-authority-data": authority}}],
        "users": [{"name": "admin", "user": {"client-certificate-data": certificate, "client-key-data": key}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "current-context": "test",
    });
    write("admin.kubeconfig", config.to_string());
}
