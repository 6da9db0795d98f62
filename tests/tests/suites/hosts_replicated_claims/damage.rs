//! Blocks that a disk has damaged without an error.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use skiff_tests::cluster::copies;
use skiff_tests::skiff::run;

use super::*;

const RIGHT: &str = "balance=100";
const WRONG: &str = "balance=999";
/// Bypasses the pod's cache.
const READ: &str = "exec db-0 -- busybox dd if=/data/account iflag=direct bs=4k count=1";

/// The first block of a file in the volume.
pub(super) struct Block {
    pub(super) volume: Copies,
    offset: u64,
}

impl Site {
    pub(super) fn block_of(&self, path: &str) -> Block {
        self.skiff("exec db-0 -- busybox sync -f /data");
        self.apply("64Mi", 0);
        self.0.check_closed("data");
        self.apply("64Mi", 1);
        let volume = self.0.wait_until_in_sync("data");
        let mut debugfs = Command::new("debugfs");
        debugfs.args(["-c", "-R", &format!("bmap {path} 0")]);
        let block = run(debugfs.arg(self.0.image(volume.primary, &volume))).ok();
        let offset = block.trim().parse::<u64>().expect("a block number") * 4096;
        Block { volume, offset }
    }

    /// Creates the file that the tests damage.
    pub(super) fn open_account(&self) -> Block {
        let program = format!(r#"BEGIN{{print"{RIGHT}">"/data/account"}}"#);
        self.skiff(&format!("exec db-0 -- busybox awk {program}"));
        self.block_of("/data/account")
    }

    pub(super) fn damage(&self, host: usize, block: &Block, bytes: &[u8]) {
        let path = self.0.image(host, &block.volume);
        let image = File::options().write(true).open(path).expect("the image is accessible");
        image.write_all_at(bytes, block.offset).expect("the image is accessible");
        image.sync_all().expect("the image is accessible");
    }

    fn stored(&self, host: usize, block: &Block) -> String {
        let mut bytes = [0; RIGHT.len()];
        let image = File::open(self.0.image(host, &block.volume)).expect("the image is accessible");
        image.read_exact_at(&mut bytes, block.offset).expect("the image is accessible");
        String::from_utf8_lossy(&bytes).into()
    }

    fn wait_for_repair(&self, host: usize, block: &Block) {
        wait::until("the block is repaired", RECOVERY_MAX, || {
            let stored = self.stored(host, block);
            (stored == RIGHT).then_some(()).ok_or(stored)
        });
    }

    pub(super) fn forget_checksums(&self, host: usize, block: &Block) {
        copies::forget_checksums(&self.0.data_dir(host), &self.0.image(host, &block.volume));
    }

    /// A read, a backup and a scrub each repair a damaged block from the other copy.
    pub(super) fn repair_damage(&self) {
        let block = self.open_account();
        let primary = block.volume.primary;
        let secondary = block.volume.secondaries[0];
        self.skiff("volume scrub data");
        self.damage(primary, &block, WRONG.as_bytes());
        assert!(self.skiff(READ).contains(RIGHT));
        assert_eq!(self.stored(primary, &block), RIGHT);
        self.shows("get events", &format!("Repaired damaged data in the copy on n{primary}"));

        self.damage(secondary, &block, WRONG.as_bytes());
        let archive = self.0.world.cluster.file("verified.tar", "");
        self.skiff(&format!("volume backup data --to {archive}"));
        let saved = std::fs::read(archive).expect("an archive");
        assert!(String::from_utf8_lossy(&saved).contains(RIGHT));

        self.damage(secondary, &block, WRONG.as_bytes());
        let said = self.skiff("volume scrub data");
        assert!(said.contains(&format!("KiB on n{secondary}")), "{said}");
        assert_eq!(self.stored(secondary, &block), RIGHT);
        self.skiff("exec db-0 -- busybox rm /data/account");
    }
}

mod full {
    use super::*;
    use crate::hosts_replicated_claims::full::start;

    #[test]
    fn a_resync_spares_the_good_copy_and_a_dispute_waits_for_a_choice() {
        let mut site = start(None);
        let block = site.open_account();
        let primary = block.volume.primary;
        let secondary = block.volume.secondaries[0];
        site.skiff("volume scrub data");
        site.fail(secondary);
        site.append("c", "aaccountbc");
        site.damage(primary, &block, WRONG.as_bytes());
        site.0.start_agent(secondary);
        site.wait_for_repair(primary, &block);
        assert_eq!(site.stored(secondary, &block), RIGHT);

        site.skiff("volume scrub data");
        site.apply("64Mi", 0);
        site.0.check_closed("data");
        site.damage(primary, &block, WRONG.as_bytes());
        site.forget_checksums(primary, &block);
        site.shows("volume scrub data", "no copy can repair 4.0 KiB");
        site.refuses("status", "Volume damaged");
        site.shows("volume ls", "damaged");
        assert_eq!(site.stored(primary, &block), WRONG);
        assert_eq!(site.stored(secondary, &block), RIGHT);
        site.skiff(&format!("volume scrub data --keep n{secondary}"));
        assert_eq!(site.stored(primary, &block), RIGHT);
        site.apply("64Mi", 1);
        site.shows("status", "All is well.");
    }

    #[test]
    fn damage_on_all_copies_fails_reads_and_backups_and_the_advised_restore_ends_it() {
        let site = start(None);
        let block = site.open_account();
        let spare = HOSTS - block.volume.primary - block.volume.secondaries[0];
        site.skiff(&format!("volume backup data --to node/n{spare}"));
        site.append("c", "aaccountbc");
        site.skiff(&format!("volume backup data --to node/n{spare}"));
        for host in [block.volume.primary, block.volume.secondaries[0]] {
            site.damage(host, &block, WRONG.as_bytes());
        }
        site.refuses(READ, "Input/output error");
        site.refuses(&format!("volume backup data --to node/n{spare}"), "Input/output error");
        site.shows("why statefulset/db", "skiff volume restore");
        let advice = site.0.world.cluster.skiff("why pvc/data").out;
        let advice = advice.split_whitespace().collect::<Vec<_>>().join(" ");
        let command = advice.split('`').find(|part| part.starts_with("skiff volume restore"));
        site.apply("64Mi", 0);
        site.skiff(&command.expect(&advice)["skiff ".len()..]);
        site.apply("64Mi", 1);
        assert!(site.skiff(READ).contains(RIGHT));
        site.append("d", "aaccountbcd");
        site.shows("status", "All is well.");
    }

    #[test]
    fn three_copies_outvote_one_and_survive_the_loss_of_two() {
        let mut site = start(None);
        let block = site.open_account();
        let primary = block.volume.primary;
        site.skiff("annotate pvc data skiff.io/copies=3");
        let all_in_sync = |now: &Copies| now.secondaries.len() == 2;
        site.0.wait_for_copies("data", "three copies are in sync", all_in_sync);
        site.apply("64Mi", 0);
        site.0.wait_for_copies("data", "it is closed", |now| !now.is_open);
        site.damage(primary, &block, WRONG.as_bytes());
        site.forget_checksums(primary, &block);
        site.shows("volume scrub data", "data is intact on");
        assert_eq!(site.stored(primary, &block), RIGHT);

        site.apply("64Mi", 1);
        site.append("c", "aaccountbc");
        let before = site.0.wait_for_copies("data", "three copies are in sync", all_in_sync);
        let lost = [before.primary, before.secondaries[0]];
        lost.into_iter().for_each(|host| site.fail(host));
        site.shows("get pod db-0 -o wide", &format!(" n{} ", before.secondaries[1]));
        site.shows("get pod db-0", "1/1");
        site.append("d", "aaccountbcd");
        lost.into_iter().for_each(|host| site.0.start_agent(host));
        site.0.wait_for_copies("data", "three copies are in sync", all_in_sync);
        site.skiff("annotate pvc data skiff.io/copies-");
        site.0.wait_until_in_sync("data");
        assert!(site.skiff(READ).contains(RIGHT));
    }
}
