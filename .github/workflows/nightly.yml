name: Nightly

on:
  schedule:
    - cron: "43 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # These are the areas of `make test-all`.
  area:
    strategy:
      fail-fast: false
      matrix:
        area: [quick, simulations, consensus, agent, security, discovery, provision, fleet, doctor, clients, ui, proxy, network,
          scheduler, apps, backups, upgrade, systems, release, aarch64]
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: rust:1.100-bookworm
      # The tests check that processes are gone, so orphans must be reaped.
      options: --privileged --init
      volumes:
        - /var/lib/docker
    env:
      CARGO_INCREMENTAL: "0"
    steps:
      # The upgrade tests build the earlier releases from git.
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/machine
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: make test-all AREA=${{ matrix.area }}
