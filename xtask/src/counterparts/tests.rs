use std::process::Command;

use super::UNPACK;

/// Makes apt read only this directory. `listed URL SUITE COMPONENT ORIGIN LABEL` does what `apt-get update` would.
const MACHINE: &str = r#"cd "$(mktemp -d)"; trap 'rm -r "$PWD"' EXIT
    mkdir -p etc/sources.list.d lists/partial
    touch status
    export APT_CONFIG=$PWD/config
    printf '%s "%s";\n' Dir::Etc "$PWD/etc" Dir::State "$PWD" Dir::State::status "$PWD/status" Dir::Cache "$PWD" >config
    listed() {
        start=lists/$(echo "${1#*:}" | sed -E 's,^//([^/]),\1,; s,^/+,/,; s,/$,,' | tr / _)_dists_$2
        printf 'Origin: %s\nLabel: %s\nSuite: %s\nComponents: %s\n' "$4" "$5" "$2" "$3" >"${start}_Release"
        : >"${start}_$3_binary-$(dpkg --print-architecture)_Packages"
    }
    line() { echo "deb $1 $2 $3" >>etc/sources.list; listed "$@"; }
    deb822() { printf 'Types: deb\nURIs: %s\nSuites: %s\nComponents: %s\n\n' $1 $2 $3 >>etc/sources.list.d/a.sources; listed "$@"; }
    docker() { line https://docker.example/linux/debian bookworm stable Docker 'Docker CE'; }"#;

fn shell(script: &str) -> String {
    let script = format!("{UNPACK}\n{MACHINE}\n{script}");
    let output = Command::new("sh").args(["-ec", &script]).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

#[test]
fn the_mirror_is_debians_own_repository() {
    let default = shell("echo $DEBIAN");
    // Without apt, no source is read.
    let has_apt = crate::tools::on_path("apt-get");
    let own = if has_apt { "http://mirror.example/debian" } else { &default };
    let cases = [
        ("no sources", ":", &*default),
        ("one line", "line http://mirror.example/debian/ bookworm main Debian Debian", own),
        (
            "deb822, after the security archive and a DVD",
            "deb822 http://mirror.example/debian-security trixie-security main Debian Debian-Security
             deb822 file:/media/dvd trixie main Debian Debian
             deb822 http://mirror.example/debian trixie main Debian Debian",
            own,
        ),
        (
            "a cloud image with Docker's repository",
            r"docker; printf '# comment\nhttp://mirror.example/debian\tpriority:1\n' >mirrors
              deb822 mirror+file://$PWD/mirrors bookworm main Debian Debian",
            own,
        ),
        (
            "a vendor with Debian's layout",
            "line https://vendor.example/debian bookworm main Vendor Vendor
             deb822 http://mirror.example/debian bookworm main Debian Debian",
            own,
        ),
        (
            "Ubuntu",
            "docker; deb822 http://mirror.example/ubuntu/ noble main Ubuntu Ubuntu",
            &default,
        ),
        (
            "a GitHub runner",
            r"printf 'http://mirror.example/ubuntu/\tpriority:1\n' >mirrors
              deb822 mirror+file:$PWD/mirrors noble main Ubuntu Ubuntu",
            &default,
        ),
    ];
    for (name, sources, expected) in cases {
        assert_eq!(shell(&format!("{sources}\nmirror")), expected, "{name}");
    }
}

#[test]
fn the_keyring_has_debians_keys_also_where_the_machine_lacks_them() {
    // The function `cat` hides the machine's keyring.
    let names = shell("cat() { false; }; grep -aoE 'Key \\([0-9a-z/]+' \"$(keyring)\" | sort");
    assert_eq!(names, "Key (12/bookworm\nKey (13/trixie");
}

#[test]
fn a_suite_that_cannot_be_used_gives_way_to_an_older_one() {
    let script = r#"unpack() { mkdir root; echo "$1" >root/suite; [ "$1" != sid ]; }
        newest '! grep -q testing root/suite' docker.io >/dev/null; cat root/suite
        newest false docker.io >/dev/null || echo none"#;
    assert_eq!(shell(script), "trixie\nnone");
}
