name: CI

on:
  push:
    branches: [main]
  pull_request:
  # An advisory can appear without any change of ours.
  schedule:
    - cron: "17 5 * * 1"

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.100-bookworm
      # The tests check that processes are gone, so orphans must be reaped.
      options: --privileged --init
      volumes:
        - /var/lib/docker
    steps:
      # The upgrade test builds the last release from git.
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/machine
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # tests/prepare names the last release, whose binary never changes.
      - uses: actions/cache@v4
        with:
          path: target/released/*/corediscover
          key: last-release-${{ hashFiles('tests/prepare') }}
      - run: .ci/run

  # The gate runs as root on Debian. This job checks that `make test` needs neither.
  ubuntu:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup update --no-self-update stable && rustup default stable
      - run: make test

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check advisories
