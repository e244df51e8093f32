# `make up` runs a cluster on this machine, and `make test` runs the quick tests. CONTRIBUTING.md describes the other targets.
# packaging/tools installs the programs that a target needs.

NATIVE := $(shell uname -m)
# The architecture of `release`, `deb`, `image` and `dist`. Other tools export ARCH, so only the command line sets it.
ARCH := $(NATIVE)
DIST_ARCHITECTURES := $(if $(filter file,$(origin ARCH)),x86_64 aarch64,$(ARCH))
override ARCH := $(patsubst amd64,x86_64,$(patsubst arm64,aarch64,$(ARCH)))
DEBIAN_ARCH := $(patsubst x86_64,amd64,$(patsubst aarch64,arm64,$(ARCH)))
TRIPLE := $(ARCH)-unknown-linux-gnu
# A cross-compiled package or image does not replace the native one.
CROSS := $(filter-out $(NATIVE),$(ARCH))
DEB_DIR := $(if $(CROSS),target/$(TRIPLE)/debian,target/debian)
IMAGE := corediscover:latest$(if $(CROSS),-$(DEBIAN_ARCH))
# `dist` is the Cargo profile that is shipped. `release` optimises less, and builds much faster.
BUILD_PROFILE := $(or $(PROFILE),dist)
BUILD := packaging/release/cargo $(TRIPLE) $(BUILD_PROFILE) --locked --package corediscover
BUILT := $(or $(CARGO_TARGET_DIR),target)/$(TRIPLE)/$(BUILD_PROFILE)/corediscover
RELEASE := target/$(TRIPLE)/release/corediscover
override DIST := target/release-page

.PHONY: up build test test-all test-cluster soak simulate fuzz lint node-image release image deb dist dist-files regenerate \
  docs screenshot bench

up: build
	@target/debug/corediscover up $(ARGS)

build:
	@packaging/tools build
	cargo build --locked

test:
	@tests/areas quick

test-all:
	@tests/areas $(AREA)

test-cluster:
	@ONLY=cluster tests/areas $(AREA)

soak simulate:
	@tests/areas $@

fuzz:
	fuzz/run $(or $(SECONDS),60) $(or $(SEED),0) $(or $(JOBS),$$(nproc)) $(TARGET)

lint:
	@packaging/tools build
	tests/lint
	cargo clippy --locked --all-targets --all-features -- --deny warnings

# A blank machine in a container, for tests/cluster and Vagrant's docker provider.
node-image:
	tests/prepare node

# An unchanged binary is not replaced, because running tests may be executing it.
release:
	@packaging/tools build-$(ARCH)
	$(BUILD)
	cmp --silent $(BUILT) $(RELEASE) || install -D $(BUILT) $(RELEASE)

image: release
	packaging/image/build $(RELEASE) $(IMAGE) $(DEBIAN_ARCH)

deb: release
	packaging/debian/build $(RELEASE) $(DEB_DIR) $(ARCH)

# DIST is replaced only once all files are complete. PROFILE is ignored, because only builds of `dist` check the compiler.
dist:
	rm -rf $(DIST).new
	for arch in $(DIST_ARCHITECTURES); do $(MAKE) --no-print-directory dist-files ARCH=$$arch PROFILE=dist || exit; done
	cd $(DIST).new && sha256sum -- * >SHA256SUMS
	rm -rf $(DIST) && mv $(DIST).new $(DIST)
	@ls -l $(DIST)

dist-files: deb image
	@packaging/tools sysext
	packaging/release/dist $(ARCH) $(RELEASE) $(DEB_DIR)/*.deb $(IMAGE) $(DIST).new

regenerate:
	@UPDATE_EXPECT=1 ONLY=unit ARGS='--skip simulation::' tests/areas quick
	@UPDATE_EXPECT=1 ONLY=it ARGS='apps:: provision reference:: registrator::scenarios' tests/areas quick

docs:
	$(if $(MDBOOK),,@packaging/tools mdbook)
	$(or $(MDBOOK),target/mdbook/bin/mdbook) build docs
	@rm -f target/manual/book.toml target/manual/screenshot
	@echo 'open file://$(CURDIR)/target/manual/index.html'

screenshot: build
	@packaging/tools screenshot
	docs/screenshot target/debug/corediscover docs/web-ui.png

bench: release
	$(BUILD) --features bench --bin corediscover-bench
	cmp --silent $(BUILT)-bench $(RELEASE)-bench || install $(BUILT)-bench $(RELEASE)-bench
	benches/run $(RELEASE)-bench $(ARGS)
