name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: rust:1.100-bookworm
      # The tests check that processes are gone, so orphans must be reaped.
      options: --privileged --init
      volumes:
        - /var/lib/docker
    steps:
      # The upgrade tests build the earlier releases from git.
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Check that the tag names the version
        run: |
          version=$(cargo pkgid --package corediscover | sed 's/.*[#@]//')
          [ "$GITHUB_REF_NAME" = "v$version" ] || { echo "error: the tag must be v$version, as in Cargo.toml" >&2; exit 1; }
      - uses: ./.github/actions/machine
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # Nothing is restored from a cache, so that the files come only from the tagged source.
      - run: make test-all PROFILE=dist
      - run: make dist
      - uses: actions/upload-artifact@v4
        with:
          name: release-page
          path: target/release-page
          if-no-files-found: error
