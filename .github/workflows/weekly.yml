name: Full run and campaign
on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:
permissions:
  contents: read
env:
  CARGO_INCREMENTAL: "0"
jobs:
  parts:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: |
          names=$(cargo xtask parts --names)
          echo "names=$names" >>"$GITHUB_OUTPUT"
  full:
    needs: parts
    runs-on: ubuntu-24.04
    # A part's 45 minutes follow the shared build.
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
    steps:
      - uses: actions/checkout@v5
        with:
          # Released versions are built from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: cargo xtask test --full --part "$PART"
        env:
          PART: ${{ matrix.part }}
  campaign:
    runs-on: ubuntu-24.04
    timeout-minutes: 200
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      # Each run has a new seed, which it prints.
      - run: cargo xtask soak --seed "$GITHUB_RUN_ID" --minutes 120
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: campaign-logs
          path: target/soak
