# `make up` runs a cluster on this machine, and `make test` runs the quick tests. CONTRIBUTING.md lists the other targets.

ARCHITECTURES := x86_64 aarch64
NATIVE := $(shell uname -m)
# The architecture of `make release`, `make deb` and `make image`. Other tools export ARCH, so only the command line sets it.
ARCH   := $(NATIVE)
ARCH_ORIGIN := $(origin ARCH)
override ARCH := $(patsubst amd64,x86_64,$(patsubst arm64,aarch64,$(ARCH)))
ifeq ($(filter $(ARCH),$(ARCHITECTURES) $(NATIVE)),)
  $(error corediscover cannot be cross-compiled for "$(ARCH)"; pass ARCH=x86_64 or ARCH=aarch64)
endif
# The name of the architecture in Debian and Docker.
DEBIAN_ARCH := $(patsubst x86_64,amd64,$(patsubst aarch64,arm64,$(ARCH)))
CROSS   := $(filter-out $(NATIVE),$(ARCH))
TRIPLE  := $(ARCH)-unknown-linux-gnu
RELEASE := target/$(TRIPLE)/release/corediscover
# A cross-compiled package or image does not replace the native one.
DEB_DIR := $(if $(CROSS),target/$(TRIPLE)/debian,target/debian)
IMAGE   := corediscover:latest$(if $(CROSS),-$(DEBIAN_ARCH))
# The Cargo profile of $(RELEASE). `release` optimises less, and builds much faster.
PROFILE ?= dist
# The static binary of the system tests. It comes from the tests' own unoptimised build, unless PROFILE is set.
UNOPTIMISED  := target/static/corediscover
TEST_PROGRAM := $(if $(filter file,$(origin PROFILE)),$(UNOPTIMISED),$(RELEASE))
# A blank machine in a container, for tests/cluster and Vagrant's docker provider.
NODE_IMAGE := corediscover-node
PYTHON   := /usr/lib/python3/dist-packages
POSTGRES := /usr/lib/postgresql/*/bin/postgres
NGINX    := target/nginx/usr/sbin/nginx

# Cargo runs as the user. Installing packages, Docker and the system tests need root.
SUDO := $(if $(filter 0,$(shell id -u)),,sudo)
export PATH := $(PATH):/usr/sbin:/sbin

# Each pair is a command (or an absolute path, which may be a glob) and the Debian package that provides it.
BUILD_TOOLS := cc:gcc make:make protoc:protobuf-compiler pkg-config:pkg-config /usr/include/openssl/ssl.h:libssl-dev \
  /usr/include/zstd.h:libzstd-dev
# These are the libraries of Debian's port, because the cross-compiler's own glibc gets no security updates.
CROSS_TOOLS := $(ARCH)-linux-gnu-gcc:gcc-$(subst _,-,$(ARCH))-linux-gnu $(ARCH)-linux-gnu-pkg-config:pkgconf:$(DEBIAN_ARCH) \
  /usr/lib/$(ARCH)-linux-gnu/libc.a:libc6-dev:$(DEBIAN_ARCH) /usr/lib/$(ARCH)-linux-gnu/libssl.a:libssl-dev:$(DEBIAN_ARCH) \
  /usr/lib/$(ARCH)-linux-gnu/libzstd.a:libzstd-dev:$(DEBIAN_ARCH)
# Since Debian 13, qemu-user is linked statically. Later releases have no qemu-user-static.
EMULATOR = /usr/bin/qemu-$(ARCH)*:$(or $(shell apt-cache pkgnames qemu-user-static 2>/dev/null),qemu-user)
# The packages of `make test`. Both Debian and Ubuntu must have them.
QUICK_TOOLS := etcd:etcd-server etcdctl:etcd-client dig:bind9-dnsutils haproxy:haproxy curl:curl openssl:openssl faketime:faketime \
  systemd-analyze:systemd bash:bash dash:dash busybox:busybox-static ssh-keygen:openssh-client script:bsdutils groff:groff-base \
  git:git hostname:hostname /bin/kill:procps pebble:pebble age:age shellcheck:shellcheck
SYSTEM_TOOLS := ip:iproute2 iptables:iptables mkfs.ext4:e2fsprogs unshare:util-linux nsenter:util-linux setpriv:util-linux \
  mmdebstrap:mmdebstrap cloud-init:cloud-init ignition-validate:ignition vagrant:vagrant ruby:ruby docker-compose:docker-compose \
  sshd:openssh-server xz:xz-utils dbus-daemon:dbus-daemon chromium:chromium redis-server:redis-server docker-registry:docker-registry \
  musl-gcc:musl-tools tcsh:tcsh fish:fish
SLOW_TOOLS := prometheus:prometheus /usr/sbin/collectd:collectd-core \
  patroni:patroni $(PYTHON)/consul:python3-consul pip:python3-pip $(PYTHON)/pytest:python3-pytest \
  $(PYTHON)/pytest_asyncio:python3-pytest-asyncio $(PYTHON)/pytest_rerunfailures*:python3-pytest-rerunfailures \
  $(PYTHON)/requests:python3-requests $(PYTHON)/aiohttp:python3-aiohttp $(PYTHON)/packaging:python3-packaging
MATRIX_TOOLS := qemu-system-x86_64:qemu-system-x86 dnsmasq:dnsmasq-base restic:restic mkfs.xfs:xfsprogs mkfs.btrfs:btrfs-progs
FUZZ_TOOLS  := c++:g++
# All fuzz targets, unless one is selected with `make fuzz TARGET=dns_message`.
FUZZ_TARGETS = $(or $(TARGET),$(basename $(notdir $(wildcard fuzz/targets/*.rs))))
SECONDS ?= 60
JOBS ?= $(shell nproc)
# The seed of the fuzzers. 0 chooses one at random and prints it.
SEED ?= 0
MINUTES ?= 10
BENCH_TOOLS := dnsperf:dnsperf knotd:knot unbound:unbound etcd:etcd-server haproxy:haproxy

# Simulation tests are selected by module path. They include random runs, regression seeds and injected faults.
SIMULATIONS := simulation::
# The tests of tests/it that need root, Docker, a browser or the static binary are selected in the same way.
SYSTEM_TESTS := system::

.PHONY: up build test test-system test-unit test-simulations test-it test-it-quick test-it-system test-cluster test-apps test-upgrade \
  test-slow test-slow-lib test-slow-it test-slow-cluster test-program link-static test-image test-package slow-tools \
  test-matrix test-matrix-it test-matrix-upgrade test-systems test-haproxy release-check last-release old-program test-old-program dependencies \
  compile-tests compile-unit compile-it node-image needrestart-image stack-images blank-images system-images simulate simulate-mutants \
  lint lint-scripts doc docs fmt release image deb dist dist-files regenerate screenshot bench fuzz fuzz-build \
  build-tools quick-tools test-tools postgres test-clients cross-tools bench-tools bench-network-tools fuzz-tools \
  soak soak-simulations soak-storage soak-processes soak-fuzz

up: build
	@target/debug/corediscover up $(ARGS)

build: build-tools
	cargo build --locked

# Runs test-unit, test-simulations and test-it-quick, with one debug build. It needs root only to install missing packages.
# Each part also runs alone, and takes a filter: make test-it-quick ARGS=dns
test:
	@tests/run quick

# Runs test-it-system, test-upgrade and test-cluster as root, against the static binary.
test-system:
	@tests/run system

# Tests the binary that is shipped, which packaging/release/cargo builds only with a compiler that passes its check. The empty
# filter selects all of tests/it, because `make test` has run a part of it only against a debug binary.
release-check:
	@tests/run release-check PROFILE=dist SYSTEM_TESTS=

# TIMES=1 prints the duration of each test. The option is unstable, so the runner allows it for the test programs only.
TEST_OPTIONS := $(ARGS) $(if $(TIMES),-Zunstable-options --report-time)
ALLOW_TIMES := $(if $(TIMES),env RUSTC_BOOTSTRAP=1)
cargo-test = cargo test --locked --no-fail-fast $(if $(strip $(1)),--config "target.$(TRIPLE).runner='$(strip $(1))'")
TEST := $(call cargo-test,$(ALLOW_TIMES))
# The binary of the earlier release from which tests upgrade. `test-old-program` provides it.
TEST_OLD_PROGRAM := target/released/old
# Runs tests as root, against the static binary.
PROGRAM_TEST = COREDISCOVER_PROGRAM=$(CURDIR)/$(TEST_PROGRAM) COREDISCOVER_OLD=$(CURDIR)/$(TEST_OLD_PROGRAM) \
  $(call cargo-test,$(ALLOW_TIMES) $(if $(SUDO),$(CURDIR)/tests/as-root))
# A filter in ARGS replaces the default selection, because a test runs if it matches any filter.
FILTER := $(filter-out -%,$(subst --skip ,--skip=,$(subst --test-threads ,--test-threads=,$(strip $(ARGS)))))
select = $(if $(FILTER),,$(1)) $(TEST_OPTIONS)
# The filters in a file of tests/slow, and the options that leave their tests out.
slow = $(shell grep '^[a-z]' tests/slow/$(1).txt)
skip-slow = $(addprefix --skip=,$(call slow,$(1)))

dependencies: build-tools
	cargo fetch --locked

test-unit: quick-tools
	$(TEST) --lib -- --skip $(SIMULATIONS) $(call select,$(call skip-slow,lib))

# Runs each simulation with a few seeds. `make simulate` runs all of them.
test-simulations: build-tools
	$(TEST) --lib -- $(call select,$(SIMULATIONS) $(call skip-slow,lib))

# py-consul's own tests run against our agents. pip verifies the download against the hash in requirements.txt.
PY_CONSUL := target/py-consul/PKG-INFO
$(PY_CONSUL): tests/fixtures/py-consul/requirements.txt | slow-tools
	rm -rf $(@D)
	pip download --quiet --no-deps --require-hashes --dest $(@D) --requirement $<
	tar -xzf $(@D)/*.tar.gz -C $(@D) --strip-components=1
	touch $@

# Consul clients that Debian does not package, or builds without Consul support, and an S3 server.
CLIENTS := coredns=1.8.4 nomad=1.11.3 prometheus=2.34.0 seaweedfs=4.18 traefik=3.7.1 vault=2.0.1
CLIENTS_INSTALLED := target/clients/$(subst $() ,+,$(subst =,-,$(CLIENTS)))
test-clients: $(CLIENTS_INSTALLED)
$(CLIENTS_INSTALLED):
	$(call conda,$(CLIENTS))

# The source in migration tests, and the peer in `make bench`. It is from 2020; CONSUL=PATH measures another binary.
CONSUL_VERSION := 1.7.3
CONSUL_INSTALLED := target/consul/consul-$(CONSUL_VERSION)
$(CONSUL_INSTALLED):
	$(call conda,consul=$(CONSUL_VERSION))

# `corediscover deploy` needs Compose 2, and Debian 12 has only 1.29. This is the release in Debian 13. It is not on the PATH,
# because other tests use Debian's package.
COMPOSE_VERSION := 2.26.1
COMPOSE_INSTALLED := target/compose/compose-$(COMPOSE_VERSION)
$(COMPOSE_INSTALLED):
	$(call conda,docker-compose=$(COMPOSE_VERSION))

# Tests the debug binary with real processes on loopback. The tests mostly wait, so there are more threads than cores.
test-it-quick: quick-tools
	RUST_TEST_THREADS=8 $(TEST) --test it -- --skip $(SYSTEM_TESTS) $(call select,$(call skip-slow,it))

SLOW_IT_NEEDS := slow-tools docs $(PY_CONSUL)

# Runs all of tests/it as root against the static binary, or the tests that ARGS selects.
test-it: $(SLOW_IT_NEEDS) test-image
	RUST_TEST_THREADS=8 $(PROGRAM_TEST) --test it -- $(TEST_OPTIONS)

# The floods run alone. If other tests take the processor from an unoptimised server, a flood costs it its leadership.
FLOODS := system::faults::floods::
floods-alone = $(if $(FILTER),,$(PROGRAM_TEST) --test it -- --test-threads=1 $(1) $(TEST_OPTIONS))

# Runs the tests in modules named `system`. A filter can also select a slow test.
test-it-system: test-tools $(if $(FILTER),$(SLOW_IT_NEEDS)) test-image
	RUST_TEST_THREADS=8 $(PROGRAM_TEST) --test it -- $(call select,$(SYSTEM_TESTS) --skip=$(FLOODS) $(call skip-slow,it))
	$(call floods-alone,$(FLOODS) $(call skip-slow,it))

CLUSTER_NEEDS := test-tools node-image test-old-program
SLOW_CLUSTER_NEEDS := needrestart-image stack-images blank-images

# Tests clusters of machines that run in containers, each with systemd, Docker and etcd. ARGS=--nocapture prints how long each step took.
# An idle cluster needs CPU time too, so more threads would make the run longer on two cores.
test-cluster: $(CLUSTER_NEEDS) $(if $(FILTER),$(SLOW_CLUSTER_NEEDS)) test-package
	RUST_TEST_THREADS=3 $(PROGRAM_TEST) --test cluster -- $(call select,$(call skip-slow,cluster))

# Deploys and updates an application on two machines. After an edit in `apps`, it compiles only that crate and the command line.
test-apps:
	@$(MAKE) --no-print-directory test-cluster ARGS='$(if $(FILTER),,guestbook_keeps_its_entries) $(ARGS)' \
	  $(if $(FILTER),,SLOW_CLUSTER_NEEDS=)

# Runs the tests that tests/slow lists, with the gate's build. Every part runs, even after a failure.
test-slow:
	@tests/run slow

# Also runs the simulations with more seeds, and interrupts deployments at their reads as well as their writes.
test-slow-lib: quick-tools
	CDSIM_PERCENT=2 $(TEST) --lib -- $(call select,$(SIMULATIONS) $(call slow,lib))
	COREDISCOVER_SOAK_MINUTES=1 $(TEST) --lib -- $(call select,operations::tests::interruptions::)

test-slow-it: $(SLOW_IT_NEEDS) test-image
	RUST_TEST_THREADS=8 $(PROGRAM_TEST) --test it -- $(call select,$(call slow,it) --skip=$(FLOODS))
	$(call floods-alone,$(filter $(FLOODS)%,$(call slow,it)))

test-slow-cluster: $(CLUSTER_NEEDS) $(SLOW_CLUSTER_NEEDS) test-package
	RUST_TEST_THREADS=3 $(PROGRAM_TEST) --test cluster -- $(call select,$(call slow,cluster))

# Runs the checks that the gate leaves out, on an x86-64 machine. Every part runs, even after a failure, and each also runs alone.
test-matrix:
	@tests/run matrix

# These targets check properties of the optimised binary, such as its backtraces, its architectures and its speed.
test-matrix-it test-systems soak-processes: TEST_PROGRAM := $(RELEASE)

# Tests clients from conda-forge, and the aarch64 binary under qemu-user.
test-matrix-it: slow-tools test-clients $(CONSUL_INSTALLED) image
	$(call need,dnsmasq:dnsmasq-base,--no-install-recommends)
	@$(MAKE) --no-print-directory release ARCH=aarch64
	$(PROGRAM_TEST) --test it -- --ignored $(TEST_OPTIONS)

# Runs the proxy's tests with the HAProxy of Debian 12, 13, unstable and experimental.
test-haproxy: test-tools test-image
	@versions=$$(tests/haproxy/fetch) || exit; failed=; for version in $$versions; do \
	  $$version/bin/haproxy -v | head -n 1; \
	  PATH=$$version/bin:$$PATH RUST_TEST_THREADS=8 $(PROGRAM_TEST) --test it -- $(call select,proxy::) || failed="$$failed $${version##*/}"; \
	done; [ -z "$$failed" ] || { echo "error: the tests failed with HAProxy$$failed" >&2; exit 1; }

# Tests other Debian releases, a virtual machine, Podman, Swarm, aarch64 machines, and the files of `make dist`.
test-systems: $(CLUSTER_NEEDS) system-images stack-images test-clients dist
	RUST_TEST_THREADS=2 $(PROGRAM_TEST) --test cluster -- --ignored $(TEST_OPTIONS)

# Tests the upgrades from releases 0.1, 0.2 and 0.3. OLD is cleared, because it names the binary of the last release.
test-matrix-upgrade:
	@failed=; for commit in 74851b6 13085a5 7dcce18c; do \
	  $(MAKE) --no-print-directory test-upgrade LAST_RELEASE=$$commit OLD= OLD_LINKING= || failed="$$failed $$commit"; \
	done; [ -z "$$failed" ] || { echo "error: the upgrade tests failed for the releases at$$failed" >&2; exit 1; }

# Tests a rolling upgrade from an earlier release, and the downgrade. OLD is that release's binary, optionally compressed with xz.
# Without OLD, the commit LAST_RELEASE is built from git. The default is release 0.4; 0.3 is 7dcce18c, 0.2 is 13085a5, and 0.1 is 74851b6.
LAST_RELEASE := 35460bd2
OLD_PROGRAM  := target/released/$(LAST_RELEASE)/corediscover
# tests/cluster installs the binary on machines that have other libraries, so it is linked statically, like a release.
OLD_LINKING  := OPENSSL_STATIC=1 RUSTFLAGS='-C target-feature=+crt-static -C strip=symbols'
test-upgrade: test-tools test-program test-old-program
	$(PROGRAM_TEST) --test upgrade -- --test-threads=1 $(TEST_OPTIONS)

# Each run renews the file, because OLD or LAST_RELEASE may have changed. It is renamed, because running tests may be executing it.
test-old-program: test-tools old-program
	@mkdir -p $(dir $(TEST_OLD_PROGRAM))
	@case '$(OLD)' in *.xz) xz -dc '$(OLD)';; *) cat '$(or $(OLD),$(OLD_PROGRAM))';; esac >$(TEST_OLD_PROGRAM).new
	@chmod +x $(TEST_OLD_PROGRAM).new && mv $(TEST_OLD_PROGRAM).new $(TEST_OLD_PROGRAM)

last-release:
	@echo $(LAST_RELEASE)

old-program: $(if $(OLD),,$(OLD_PROGRAM))
	@:

# The source is unpacked outside the repository, because Cargo would otherwise treat it as part of this workspace.
$(OLD_PROGRAM): | build-tools
	@git cat-file -e '$(LAST_RELEASE)^{commit}' || { echo 'error: this checkout lacks the commit $(LAST_RELEASE)' >&2; \
	  echo 'hint: run `git fetch --unshallow`, or set OLD to the binary of that release' >&2; exit 1; }
	source=$$(mktemp -d) && trap 'rm -rf "$$source"' EXIT && \
	  git archive --output="$$source/source.tar" $(LAST_RELEASE) && cd "$$source" && tar -xf source.tar && \
	  CARGO_INCREMENTAL=0 $(OLD_LINKING) cargo build --locked --ignore-rust-version --bin corediscover \
	    --target $(TRIPLE) --target-dir target && \
	  install -D target/$(TRIPLE)/debug/corediscover '$(abspath $@).new'
	mv '$@.new' '$@'

# Builds the tests without running them.
compile-tests: build-tools
	$(TEST) --no-run --tests

compile-unit: build-tools
	$(TEST) --no-run --lib

compile-it: build-tools
	$(TEST) --no-run --test it --test cluster --test upgrade

BUILD_NODE := $(SUDO) tests/cluster/node/build
node-image: test-tools
	$(BUILD_NODE) $(NODE_IMAGE)
	@# Debian 13 checks that the binary runs on a system with a different glibc version.
	$(BUILD_NODE) $(NODE_IMAGE)-trixie trixie

# The gate's images lack needrestart, because it needs Perl and binutils.
needrestart-image: test-tools
	$(BUILD_NODE) $(NODE_IMAGE)-needrestart bookworm needrestart

# The images of WordPress, RabbitMQ and Traefik, which tests/cluster imports into its machines.
TRAEFIK := $(filter traefik=%,$(CLIENTS))
TRAEFIK_INSTALLED := target/traefik/$(subst =,-,$(TRAEFIK))
$(TRAEFIK_INSTALLED):
	$(call conda,$(TRAEFIK))
stack-images: test-tools $(TRAEFIK_INSTALLED)
	$(SUDO) tests/cluster/deployments/stacks/images/build target/stack-images target/traefik/bin/traefik

# Machines that have only systemd, sshd and sudo, and the apt repositories from which `fleet up` completes them.
blank-images: test-tools
	$(call need,dnsmasq:dnsmasq-base dpkg-scanpackages:dpkg-dev,--no-install-recommends)
	$(SUDO) tests/cluster/blank/build corediscover-blank-bookworm bookworm target/blank-repositories
	$(SUDO) tests/cluster/blank/build corediscover-blank-trixie trixie target/blank-repositories

PODMAN := podman,crun,netavark,aardvark-dns,catatonit,nftables
system-images: node-image
	$(call need,$(MATRIX_TOOLS),--no-install-recommends)
	$(BUILD_NODE) $(NODE_IMAGE)-bullseye bullseye
	$(BUILD_NODE) $(NODE_IMAGE)-sid sid
	$(BUILD_NODE) $(NODE_IMAGE)-podman trixie $(PODMAN)
	$(BUILD_NODE) $(NODE_IMAGE)-podman4 bookworm $(PODMAN)
	$(SUDO) tests/cluster/vm/build

# Runs the simulations at full length in an optimised build. crates/histories/src/lib.rs lists their environment variables.
simulate: build-tools
	$(TEST) --release --lib -- $(SIMULATIONS) $(ARGS)

# Injects faults into the code, one at a time, and fails if the simulations miss one (crates/histories/src/mutants.rs).
simulate-mutants: build-tools
	CDSIM_PERCENT=0 $(TEST) --release --lib -- $(SIMULATIONS) --nocapture $(ARGS)

# Searches for rare bugs with random seeds, which it prints. It also checks wall-clock limits, so it needs an idle machine.
# MINUTES is the length of each random search. Every part runs, even after a failure. tests/README.md describes the parts.
soak: test-tools fuzz-tools
	@$(MAKE) --no-print-directory --keep-going soak-simulations simulate-mutants soak-storage soak-processes soak-fuzz

SOAK = COREDISCOVER_SOAK_MINUTES=$(MINUTES) \
  PROPTEST_RNG_SEED=$(or $(PROPTEST_RNG_SEED),$(shell od -An -N4 -tu4 /dev/urandom | tr -d ' '))

soak-simulations: build-tools
	CDSIM_MINUTES=$(MINUTES) $(TEST) --release --lib -- $(SIMULATIONS) --test-threads=8

# Runs the crash tests of the Raft log, and the other unit tests.
soak-storage: test-tools
	$(SOAK) COREDISCOVER_CRASH_RUNS=$$(($(MINUTES) * 10)) \
	  $(TEST) --release --lib -- --skip $(SIMULATIONS) $(ARGS)

soak-processes: $(SLOW_IT_NEEDS) $(CLUSTER_NEEDS) $(SLOW_CLUSTER_NEEDS) image
	@$(MAKE) --no-print-directory test-package PROFILE=$(PROFILE)
	$(SOAK) $(PROGRAM_TEST) --test it --test cluster -- --nocapture --test-threads=1 $(ARGS)

soak-fuzz:
	@$(MAKE) --no-print-directory fuzz SECONDS=$$(($(MINUTES) * 12))

# The tests enable features that the shipped binary lacks, so the second command checks that it compiles without them.
lint: build-tools lint-scripts
	cargo clippy --locked --all-targets --all-features -- --deny warnings
	cargo check --locked --package corediscover --bin corediscover

lint-scripts:
	$(call need,shellcheck:shellcheck)
	tests/shellcheck

# Private items are included, so that the links in their comments are checked too.
doc: build-tools
	RUSTDOCFLAGS='--deny warnings' cargo doc --locked --no-deps --lib --all-features --document-private-items --keep-going

fmt:
	cargo fmt --check

STATIC_BUILD := packaging/release/cargo $(TRIPLE) $(PROFILE) --locked --package corediscover
BUILT := $(or $(CARGO_TARGET_DIR),target)/$(TRIPLE)/$(PROFILE)

release: build-tools $(if $(CROSS),cross-tools)
	$(STATIC_BUILD)
	@# An unchanged binary is not replaced, because running tests may be executing it.
	cmp --silent $(BUILT)/corediscover $(RELEASE) || install -D $(BUILT)/corediscover $(RELEASE)

test-program: $(if $(filter $(RELEASE),$(TEST_PROGRAM)),release,link-static)

link-static: build-tools
	tests/static/link $(UNOPTIMISED)

PUBLIC_AUTHORITIES := /usr/share/ca-certificates/mozilla
image: release
image: IMAGE_PROGRAM := $(RELEASE)
test-image: test-program
test-image: IMAGE_PROGRAM := $(TEST_PROGRAM)
image test-image:
	@command -v docker >/dev/null || { echo 'error: docker is missing' >&2; echo 'hint: apt-get install docker.io' >&2; exit 1; }
	rm -rf target/image
	mkdir -p target/image/root/bin target/image/root/config target/image/root/data target/image/root/tmp
	cp $(IMAGE_PROGRAM) target/image/root/bin/corediscover
	ln -s corediscover target/image/root/bin/consul
	ln -s corediscover target/image/root/bin/registrator
	ln -s corediscover target/image/root/bin/consul-template
	ln -s corediscover target/image/root/bin/docker-entrypoint.sh
	chmod 1777 target/image/root/tmp
	mkdir -p target/image/root/usr/local/bin target/image/root/consul-template/config target/image/root/etc/ssl/certs
	@# This machine's own bundle may contain private authorities.
	$(call need,$(PUBLIC_AUTHORITIES):ca-certificates)
	awk 1 $(PUBLIC_AUTHORITIES)/*.crt >target/image/root/etc/ssl/certs/ca-certificates.crt
	ln -s /bin/docker-entrypoint.sh /bin/consul /bin/consul-template target/image/root/usr/local/bin/
	cp packaging/image/agent.json target/image/root/config/
	cp packaging/image/Dockerfile target/image/
	$(SUDO) docker build --quiet --platform linux/$(DEBIAN_ARCH) --tag $(IMAGE) target/image

# Builds a Debian package of the release binary: $(DEB_DIR)/corediscover_VERSION_ARCHITECTURE.deb.
deb: release
	packaging/debian/build $(RELEASE) $(DEB_DIR) $(ARCH)

test-package: test-program
	COREDISCOVER_DEB_COMPRESSION=none packaging/debian/build $(TEST_PROGRAM) target/test-package

# Writes the files of a release page to DIST, for both architectures unless ARCH selects one. target/dist belongs to
# the Cargo profile of that name. The directory is replaced only once all files are complete. PROFILE is ignored,
# because only builds of the profile `dist` check the compiler.
override DIST := target/release-page
dist:
	rm -rf $(DIST).new
	for arch in $(if $(filter file,$(ARCH_ORIGIN)),$(ARCHITECTURES),$(ARCH)); do \
	  $(MAKE) --no-print-directory dist-files ARCH=$$arch PROFILE=dist || exit; done
	cd $(DIST).new && sha256sum -- * >SHA256SUMS
	rm -rf $(DIST) && mv $(DIST).new $(DIST)
	@ls -l $(DIST)

dist-files: deb image
	$(call need,mksquashfs:squashfs-tools)
	SUDO=$(SUDO) packaging/release/dist $(ARCH) $(RELEASE) $(DEB_DIR)/*.deb $(IMAGE) $(DIST).new

# Rewrites units/, packaging/debian/systemd/, cloud-config/, vagrant/, the reference pages in docs/ and the transcripts in tests/scenarios.
# Review the diff before you commit it.
regenerate: quick-tools
	UPDATE_EXPECT=1 cargo test --locked --lib -- --skip $(SIMULATIONS)
	UPDATE_EXPECT=1 cargo test --locked --test it -- --skip $(SYSTEM_TESTS) apps:: provision reference:: registrator::scenarios

MDBOOK_VERSION := 0.5.2
MDBOOK_INSTALLED := target/mdbook/mdbook-$(MDBOOK_VERSION)
$(MDBOOK_INSTALLED):
	$(call conda,mdbook=$(MDBOOK_VERSION))

# Builds the manual as a site in target/manual. With MDBOOK=mdbook, it uses your own mdBook and needs no micromamba.
docs: $(if $(MDBOOK),,$(MDBOOK_INSTALLED))
	$(or $(MDBOOK),target/mdbook/bin/mdbook) build docs
	@rm -f target/manual/book.toml target/manual/screenshot
	@echo 'open file://$(CURDIR)/target/manual/index.html'

# Rewrites docs/web-ui.png, the picture in the README.
screenshot: build
	$(call need,chromium:chromium curl:curl fc-list:fontconfig /usr/share/fonts/truetype/dejavu:fonts-dejavu-core)
	docs/screenshot target/debug/corediscover docs/web-ui.png

# Only the parts `consul`, `network` and `apps` need micromamba, and only the last two need the node image.
# All parts run if ARGS has nothing but options and numbers.
BENCH_PARTS := $(filter-out --% $(addsuffix %,0 1 2 3 4 5 6 7 8 9),$(ARGS))
BENCH_CONSUL := $(if $(CONSUL),,$(if $(filter consul,$(or $(BENCH_PARTS),consul)),$(CONSUL_INSTALLED)))
BENCH_NETWORK := $(if $(filter network,$(or $(BENCH_PARTS),network)),bench-network-tools)
BENCH_APPS := $(if $(filter apps,$(or $(BENCH_PARTS),apps)),node-image)
BENCH_CONTAINERS := $(if $(filter containers,$(or $(BENCH_PARTS),containers)),image)

# Prints the tables for docs/benchmarks.md, which takes about 40 minutes. ARGS='--seconds 1 dns kv' runs a shorter subset.
# ARGS=scale and ARGS=churn run the two parts that take much memory or time.
bench: bench-tools $(BENCH_CONSUL) $(BENCH_NETWORK) $(BENCH_APPS) $(BENCH_CONTAINERS) release
	$(STATIC_BUILD) --features bench --bin corediscover-bench
	cmp --silent $(BUILT)/corediscover-bench $(RELEASE)-bench || install $(BUILT)/corediscover-bench $(RELEASE)-bench
	COREDISCOVER_CONSUL='$(or $(CONSUL),target/consul/bin/consul)' \
	  COREDISCOVER_COMPOSE='$(or $(COREDISCOVER_COMPOSE),target/compose/bin/docker-compose)' $(RELEASE)-bench $(ARGS)

# Runs each target for SECONDS with libFuzzer, JOBS at a time, starting from its seeds and earlier findings. With an empty
# corpus, the same SEED gives the same inputs. No target reaches unsafe code, so no sanitizer and no nightly toolchain is needed.
fuzz: fuzz-build
	@$(MAKE) --no-print-directory --keep-going --output-sync --jobs=$(JOBS) $(addprefix fuzz-,$(FUZZ_TARGETS))

fuzz-build: fuzz-tools
	cd fuzz && cargo fuzz build --fuzz-dir . --sanitizer none --target-dir target

fuzz-%:
	@mkdir -p fuzz/corpus/$* fuzz/found/$* fuzz/artifacts/$*
	@seed=$(SEED); [ $$seed != 0 ] || seed=$$(od -An -N4 -tu4 /dev/urandom | tr -d ' '); \
	echo "fuzzing $* for $(SECONDS) s with SEED=$$seed"; \
	cd fuzz && target/$(TRIPLE)/release/$* -artifact_prefix=artifacts/$*/ corpus/$* seeds/$* found/$* \
	  -seed=$$seed -max_total_time=$(SECONDS) -max_len=4096 -timeout=10 -rss_limit_mb=2048 -print_final_stats=1 -verbosity=0 || \
	  { echo "hint: reduce the input with \`cargo fuzz tmin\`, keep it in fuzz/found/$*, and fix the bug" >&2; exit 1; }

# Installs missing packages, or lists them if it cannot. The second argument is passed to apt-get as options.
define need
	@missing=; for pair in $(1); do case $$pair in /*) ls -d $${pair%%:*};; *) command -v $${pair%%:*};; esac >/dev/null 2>&1 || missing="$$missing $${pair#*:}"; done; \
	[ -z "$$missing" ] && exit 0; \
	if command -v apt-get >/dev/null && $(SUDO) true; then \
	  echo "installing$$missing"; \
	  $(SUDO) apt-get update -qq && $(SUDO) env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq $(2) $$missing || \
	  { echo 'hint: these are the packages of Debian 12 and 13; on another system, install the programs yourself' >&2; exit 1; }; \
	else echo "error: these packages are missing:$$missing" >&2; echo "hint: as root on Debian, run apt-get install$(if $(2), $(2))$$missing" >&2; exit 1; fi
endef

# Installs packages from conda-forge into the directory of the target, which is a stamp file.
define conda
	@command -v micromamba >/dev/null || { echo 'error: micromamba is needed to install $(1), but it was not found' >&2; \
	  echo 'hint: see "Micromamba Installation" in the Mamba documentation' >&2; exit 1; }
	rm -rf $(@D)
	micromamba create --quiet --yes --prefix $(CURDIR)/$(@D) --override-channels --channel conda-forge $(1)
	touch $@
endef

build-tools:
	$(call need,$(BUILD_TOOLS))
	@command -v cargo >/dev/null || { echo 'error: cargo is missing' >&2; echo 'hint: install Rust from https://rustup.rs' >&2; exit 1; }

cross-tools:
	@! grep -qsx ID=ubuntu /etc/os-release || dpkg --print-foreign-architectures | grep -qx $(DEBIAN_ARCH) || \
	  { echo 'error: Ubuntu has the packages for $(DEBIAN_ARCH) on a separate mirror' >&2; \
	    echo 'hint: add that mirror to apt, and run dpkg --add-architecture $(DEBIAN_ARCH)' >&2; exit 1; }
	@! command -v dpkg >/dev/null || dpkg --print-foreign-architectures | grep -qx $(DEBIAN_ARCH) || \
	  { echo 'adding the architecture $(DEBIAN_ARCH) to dpkg'; $(SUDO) dpkg --add-architecture $(DEBIAN_ARCH); }
	$(call need,$(CROSS_TOOLS) $(EMULATOR),--no-install-recommends)

quick-tools: build-tools
	$(call need,$(QUICK_TOOLS),--no-install-recommends)

test-tools: quick-tools postgres $(NGINX) $(COMPOSE_INSTALLED)
	$(call need,docker:docker.io)
	@# These packages recommend daemons that no test needs, such as libvirt and Avahi.
	$(call need,$(SYSTEM_TOOLS),--no-install-recommends)

# The package is only unpacked, because installing it would start a web server.
$(NGINX): | quick-tools
	rm -rf target/nginx && mkdir -p target/nginx
	cd target/nginx && { apt-get -qq download nginx || { $(SUDO) apt-get -qq update && apt-get -qq download nginx; }; }
	dpkg-deb --extract target/nginx/nginx_*.deb target/nginx

# Without this file, installing Debian's PostgreSQL package creates a database cluster and starts it.
NO_DATABASE := /etc/postgresql-common/createcluster.d/corediscover.conf
postgres: quick-tools
	@ls $(POSTGRES) >/dev/null 2>&1 || echo 'create_main_cluster = off' | $(SUDO) install -D -m 644 /dev/stdin $(NO_DATABASE)
	$(call need,$(POSTGRES):postgresql,--no-install-recommends)
	@[ ! -e $(NO_DATABASE) ] || $(SUDO) rm $(NO_DATABASE)

slow-tools: test-tools
	$(call need,$(SLOW_TOOLS),--no-install-recommends)

fuzz-tools: build-tools
	$(call need,$(FUZZ_TOOLS))
	@command -v cargo-fuzz >/dev/null || cargo install --locked --debug cargo-fuzz

bench-tools:
	$(call need,$(BENCH_TOOLS))

bench-network-tools: node-image $(COMPOSE_INSTALLED)
	$(call need,iperf3:iperf3 wg:wireguard-tools,--no-install-recommends)
