name: Prepare
description: Gives a GitHub runner the compiler and the free disk that the tests need. xtask installs the rest.
runs:
  using: composite
  steps:
    # A newer clippy has new warnings, which are denied.
    - run: |
        rustup toolchain install 1.95.0 --profile minimal --component clippy,rustfmt
        rustup default 1.95.0
      shell: bash
    # Test clusters report a disk with less than 15 % free. The lints are for the distribution's TypeScript and ESLint.
    - run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup /usr/local/bin/tsc /usr/local/bin/eslint
      shell: bash
