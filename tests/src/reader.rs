//! What the reader of the guides has: three rented machines with Docker, a laptop with the example's source, and a
//! bucket. It installs no cluster, because the guides do that.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use crate::bucket::{Fault, Minio, Proxy};
use crate::clients::installed;
use crate::hosts::Hosts;
use crate::machines::Machines;
use crate::manual::{Edit, keeping_state};
use crate::skiff::{CommandOutput, run};
use crate::stand_ins;

/// The number of the laptop. The machines before it are the rented ones.
pub const LAPTOP: usize = 3;
const DISK_MB: u64 = 8000;
/// The host names that the guides use, which lead to the first machine or to the virtual IP.
const NAMES: &str = "store.test staging.store.test notes.test";

/// The reader's machines and bucket.
pub struct Reader {
    /// The rented machines `m0` to `m2`, and the [`LAPTOP`].
    pub machines: Machines,
    bucket: Proxy,
    minio: Minio,
}

impl Reader {
    /// Boots the machines. The first one and the laptop have Skiff's binary and Docker's command with its plugins.
    ///
    /// # Panics
    /// If a file cannot be written.
    #[must_use]
    pub fn start() -> Self {
        let machines = Machines::boot_with_disks(Hosts::new(LAPTOP + 1), LAPTOP + 1, DISK_MB);
        for number in [0, LAPTOP] {
            install_programs(&machines, number);
        }
        // Rented machines would pull these images.
        (0..=LAPTOP).for_each(|number| stand_ins::import(&machines.docker(number)));
        stand_ins::copy_example(&machines.path(LAPTOP, "/root/store"));
        fs::write(machines.path(LAPTOP, "/root/state"), "").expect("create the shell's state");
        let minio = Minio::start();
        let address = machines.hosts().own_address();
        let bucket = Proxy::start(&address, &minio.address, |_| (Fault::None, None));
        let reader = Self { machines, bucket, minio };
        reader.resolve_names_to(&reader.machines.hosts().address(0));
        reader
    }

    /// Replaces a page's addresses, bucket and keys with those that exist here.
    #[must_use]
    pub fn localize(&self, page: &str) -> String {
        let hosts = self.machines.hosts();
        let mut page = page.replace("10.0.0.100", &self.virtual_ip());
        for number in 0..LAPTOP {
            page = page.replace(&format!("10.0.0.{}", number + 1), &hosts.address(number));
        }
        let keys = self.minio.keys();
        for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
            page = page.replace(&format!("{name}=…"), &format!("{name}={}", keys[name]));
        }
        page.replace("https://s3.example.com", &self.bucket.endpoint)
            .replace("s3://my-bucket", "s3://plain")
    }

    /// Changes the DNS records, so that the guides' host names lead to the virtual IP.
    pub fn resolve_names_to_virtual_ip(&self) {
        self.resolve_names_to(&self.virtual_ip());
    }

    /// A free address in the machines' subnet.
    fn virtual_ip(&self) -> String {
        let first = self.machines.hosts().address(0);
        let (subnet, _) = first.rsplit_once('.').expect("an IPv4 address");
        format!("{subnet}.100")
    }

    fn resolve_names_to(&self, address: &str) {
        let records = format!("127.0.0.1 localhost m{LAPTOP}\n{address} {NAMES}\n");
        fs::write(self.machines.path(LAPTOP, "/etc/hosts"), records).expect("write /etc/hosts");
    }

    /// Replaces a machine that is off with a new one, which has the same name and address.
    pub fn replace_machine(&mut self, number: usize) {
        self.machines.wipe(number);
        self.machines.power_on(number);
        self.machines.shell(number, "systemctl start docker").ok();
        stand_ins::import(&self.machines.docker(number));
    }

    /// Runs a command in the laptop's terminal, which shows both outputs as one.
    pub fn run(&self, script: &str) -> CommandOutput {
        let script = keeping_state(&format!("exec 2>&1\n{script}"));
        let mut shell = self.machines.command(LAPTOP, "bash");
        run(shell.args(["-e", "-c", &script]).stdin(Stdio::null()))
    }

    /// Changes a file on the laptop.
    ///
    /// # Panics
    /// If the file is not as the edit expects.
    pub fn edit(&self, edit: &Edit) {
        let directory = self.run("pwd").ok();
        let path = format!("{}/{}", directory.trim(), edit.file);
        let path = self.machines.path(LAPTOP, &path);
        let text = fs::read_to_string(&path).unwrap_or_default();
        fs::write(&path, edit.apply(&text)).expect("write the file");
    }
}

fn install_programs(machines: &Machines, number: usize) {
    machines.download_skiff(number);
    let plugins = "/usr/local/lib/docker/cli-plugins";
    let script = format!("mv skiff /usr/bin/; mkdir -p {plugins}");
    machines.shell(number, &script).ok();
    // The machines have Docker's daemon, but neither its command nor its init process.
    for program in ["docker", "docker-init"] {
        let target = machines.path(number, "/usr/local/bin").join(program);
        fs::copy(Path::new("/usr/bin").join(program), target).expect("copy the program");
    }
    for plugin in ["docker-buildx/docker-buildx", "docker-compose/bin/docker-compose"] {
        let name = Path::new(plugin).file_name().expect("a file");
        let target = machines.path(number, plugins).join(name);
        fs::copy(installed(plugin), target).expect("copy the plugin");
    }
}
