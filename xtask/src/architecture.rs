//! The processor architectures that Skiff is packaged for, and the programs that link, strip and run their binaries.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::process::Command;

use crate::shell::{Done, TaskError};
use crate::tools;

/// The ELF magic number, followed by the codes for 64 bits and for little endian.
const ELF: &[u8] = b"\x7fELF\x02\x01";

/// An architecture of 64-bit Linux.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Architecture {
    Amd64,
    Arm64,
}

impl Architecture {
    /// Parses the name that Debian, the kernel or Rust uses.
    pub(crate) fn parse(name: &str) -> Done<Self> {
        let is_named = |it: &Self| {
            let processor = it.processor();
            let dashed = processor.replace('_', "-");
            [it.name(), processor, &dashed, &it.triple()].contains(&name)
        };
        let found = [Self::Amd64, Self::Arm64].into_iter().find(is_named);
        found.ok_or_else(|| {
            TaskError::Usage(format!("Skiff is packaged for x86-64 and arm64, not for `{name}`"))
        })
    }

    /// The architecture of this machine.
    pub(crate) fn native() -> Done<Self> {
        Self::parse(std::env::consts::ARCH)
    }

    /// The architecture that an ELF file's header names.
    pub(crate) fn of(binary: &Path) -> Done<Self> {
        let mut header = Vec::new();
        let read = File::open(binary).and_then(|file| file.take(20).read_to_end(&mut header));
        read.map_err(TaskError::file(binary))?;
        Self::of_header(&header).ok_or_else(|| {
            TaskError::Usage(format!(
                "{} is not a Linux binary for x86-64 or arm64",
                binary.display()
            ))
        })
    }

    fn of_header(header: &[u8]) -> Option<Self> {
        match header.get(18..20).filter(|_| header.starts_with(ELF))? {
            [62, 0] => Some(Self::Amd64),
            [183, 0] => Some(Self::Arm64),
            _ => None,
        }
    }

    /// The name that Debian and Kubernetes use.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        }
    }

    /// The name that the kernel, compilers and QEMU use.
    const fn processor(self) -> &'static str {
        match self {
            Self::Amd64 => "x86_64",
            Self::Arm64 => "aarch64",
        }
    }

    /// Rust's target.
    pub(crate) fn triple(self) -> String {
        format!("{}-unknown-linux-gnu", self.processor())
    }

    /// Whether this machine runs such binaries without an emulator.
    pub(crate) fn is_native(self) -> bool {
        self.processor() == std::env::consts::ARCH
    }

    /// Provides `program` of the GNU toolchain for this architecture, and returns its name. `package` is the Debian
    /// package of the native program.
    pub(crate) fn tool(self, program: &str, package: &str) -> Done<String> {
        if self.is_native() {
            tools::installed(program, package)?;
            return Ok(program.to_owned());
        }
        let system = format!("{}-linux-gnu", self.processor());
        let program = format!("{system}-{program}");
        tools::installed(&program, &format!("{package}-{}", system.replace('_', "-")))?;
        Ok(program)
    }

    /// Provides the C library and `libgcc_s` of a foreign architecture.
    pub(crate) fn provide_libraries(self) -> Done {
        for (file, package) in [("libc.so", "libc6-dev"), ("libgcc_s.so.1", "libgcc-s1")] {
            let path = format!("{}/lib/{file}", self.library_prefix());
            if !Path::new(&path).exists() {
                tools::install(&path, &format!("{package}-{}-cross", self.name()))?;
            }
        }
        Ok(())
    }

    /// Provides what [`Self::command`] needs.
    pub(crate) fn provide_emulator(self) -> Done {
        if self.is_native() {
            return Ok(());
        }
        tools::installed(&self.emulator(), "qemu-user-static")?;
        self.provide_libraries()
    }

    /// The command that runs `binary`, under qemu-user if it is foreign.
    pub(crate) fn command(self, binary: &Path) -> Command {
        if self.is_native() {
            return Command::new(binary);
        }
        let mut qemu = Command::new(self.emulator());
        qemu.args(["-L", &self.library_prefix()]).arg(binary);
        qemu
    }

    fn emulator(self) -> String {
        format!("qemu-{}-static", self.processor())
    }

    fn library_prefix(self) -> String {
        format!("/usr/{}-linux-gnu", self.processor())
    }
}

#[cfg(test)]
mod tests {
    use super::Architecture::{self, Amd64, Arm64};
    use super::ELF;

    #[test]
    fn every_usual_name_is_accepted() {
        let cases = [
            ("x86-64 x86_64 amd64 x86_64-unknown-linux-gnu", Some(Amd64)),
            ("arm64 aarch64 aarch64-unknown-linux-gnu", Some(Arm64)),
            ("arm aarch64-apple-darwin x86_64-unknown-linux-musl", None),
        ];
        for (names, expected) in cases {
            for name in names.split(' ') {
                assert_eq!(Architecture::parse(name).ok(), expected, "{name}");
            }
        }
    }

    #[test]
    fn the_architecture_comes_from_the_elf_header() {
        let header = |magic: &[u8], machine| [magic, &[0; 12], &[machine, 0]].concat();
        let cases = [
            ("x86-64", header(ELF, 62), Some(Amd64)),
            ("arm64", header(ELF, 183), Some(Arm64)),
            ("RISC-V", header(ELF, 243), None),
            ("32 bits", header(b"\x7fELF\x01\x01", 62), None),
            ("truncated", ELF.to_vec(), None),
        ];
        for (name, header, expected) in cases {
            assert_eq!(Architecture::of_header(&header), expected, "{name}");
        }
    }
}
