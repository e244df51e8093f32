# What people type: `make up` and `make test`. Every other target is a step of those, or of a release.

TRIPLE  := x86_64-unknown-linux-gnu
RELEASE := target/$(TRIPLE)/release/corediscover
IMAGE   := corediscover:latest
# A blank machine in a container, for tests/cluster and Vagrant's docker provider.
NODE_IMAGE := corediscover-node
PYTHON   := /usr/lib/python3/dist-packages
POSTGRES := /usr/lib/postgresql/*/bin/postgres
# program (or a file's whole path, which may be a pattern):Debian package.
BUILD_TOOLS := cc:gcc make:make protoc:protobuf-compiler pkg-config:pkg-config /usr/include/openssl/ssl.h:libssl-dev
TEST_TOOLS  := etcd:etcd-server etcdctl:etcd-client dig:dnsutils busybox:busybox-static systemd-analyze:systemd bash:bash dash:dash ip:iproute2 faketime:faketime mkfs.ext4:e2fsprogs \
  mmdebstrap:mmdebstrap cloud-init:cloud-init ignition-validate:ignition vagrant:vagrant ruby:ruby docker-compose:docker-compose unshare:util-linux sshd:openssh-server ssh-keygen:openssh-client script:bsdutils \
  hostname:hostname curl:curl xz:xz-utils dbus-daemon:dbus-daemon nsenter:util-linux setpriv:util-linux groff:groff-base haproxy:haproxy prometheus:prometheus chromium:chromium \
  patroni:patroni $(PYTHON)/consul:python3-consul $(POSTGRES):postgresql pip:python3-pip $(PYTHON)/pytest:python3-pytest \
  $(PYTHON)/pytest_asyncio:python3-pytest-asyncio $(PYTHON)/pytest_rerunfailures*:python3-pytest-rerunfailures \
  $(PYTHON)/requests:python3-requests $(PYTHON)/aiohttp:python3-aiohttp $(PYTHON)/packaging:python3-packaging
FUZZ_TOOLS  := c++:g++
# All of them, or `make fuzz TARGET=dns_message`.
FUZZ_TARGETS = $(or $(TARGET),$(basename $(notdir $(wildcard fuzz/targets/*.rs))))
SECONDS ?= 60
JOBS ?= $(shell nproc)
# 0: by chance, and told.
SEED ?= 0
MINUTES ?= 10
BENCH_TOOLS := dnsperf:dnsperf knotd:knot unbound:unbound etcd:etcd-server haproxy:haproxy

# Tests whose names begin so are simulations: random histories, those of earlier faults, and planted faults.
SIMULATIONS := births_ clusters_
PLANTED     := planted_

.PHONY: up build test test-unit test-it test-cluster test-upgrade last-release dependencies compile-tests compile-unit compile-it node-image simulate simulate-mutants lint fmt release image deb regenerate bench fuzz build-tools test-tools test-clients bench-tools fuzz-tools soak soak-simulations soak-storage soak-processes soak-fuzz fuzz-build

up: build
	@target/debug/corediscover up $(ARGS)

build: build-tools
	cargo build --locked

# Runs test-unit, simulate, test-it and test-cluster. Each runs alone as well, with ARGS for its tests: make test-it ARGS=dns
test:
	@tests/run

# Tests and the program have the release profile: dependencies are compiled once, and simulations of whole
# clusters run at full speed. To try one test after an edit, `cargo test NAME` is quicker.
# `embed-bitcode` lets the program alone be optimised as a whole. OpenSSL, on which SSH stands, is linked in.
RELEASE_BUILD := OPENSSL_STATIC=1 RUSTFLAGS='--cfg tokio_unstable -C embed-bitcode=yes' cargo
# LINT=1: clippy compiles the tests, so that the linter needs no build of its own. Make has a default for `LINT`, so the value counts.
CARGO      := $(if $(filter 1,$(LINT)),RUSTC_WORKSPACE_WRAPPER=$(CURDIR)/.ci/clippy) $(RELEASE_BUILD)
TEST_FLAGS := --locked --release --all-features
OUR_CRATE  := --config profile.release.package.corediscover
ALL_CRATES := -p corediscover -p corediscover-model -p histories -p base2histogram
# Unit tests and simulations. In few pieces the compiler inlines more, which makes simulations faster.
UNIT_TEST := $(CARGO) test $(TEST_FLAGS) --target-dir target/unit $(OUR_CRATE).codegen-units=2
# Tests that start the released program. They wait for it, so they are not optimised.
UNOPTIMISED  := --target-dir target/it $(OUR_CRATE).opt-level=0
PROGRAM_TEST := $(CARGO) test $(TEST_FLAGS) $(UNOPTIMISED)

# The profile `bench` is that for releases, with the dependencies of tests. `--version` ends the compiler when the turn of the last
# crate has come.
dependencies: build-tools
	$(CARGO) rustc --locked --profile bench -p corediscover --lib -- --version

# Cargo lets one command at a time into a folder. So each build of tests has its own, which begins with the same dependencies.
target/unit target/it:
	@$(MAKE) --no-print-directory dependencies
	rm -rf $@.new && mkdir -p $@.new && cp -a $(or $(CARGO_TARGET_DIR),target)/release $@.new/ && mv $@.new $@

test-unit: test-tools | target/unit
	$(UNIT_TEST) --lib $(ALL_CRATES) -- $(addprefix --skip ,$(SIMULATIONS) $(PLANTED)) $(ARGS)

# Has the tests by which py-consul judges our agents. pip compares the source with the hash in the requirements.
PY_CONSUL := target/py-consul/PKG-INFO
$(PY_CONSUL): tests/fixtures/py-consul/requirements.txt | test-tools
	rm -rf $(@D)
	pip download --quiet --no-deps --require-hashes --dest $(@D) --requirement $<
	tar -xzf $(@D)/*.tar.gz -C $(@D) --strip-components=1
	touch $@

# Clients of Consul that Debian does not have, or builds without their part for Consul.
CLIENTS := prometheus=2.34.0 traefik=3.7.1
CLIENTS_INSTALLED := target/clients/$(subst $() ,+,$(subst =,-,$(CLIENTS)))
test-clients: $(CLIENTS_INSTALLED)
$(CLIENTS_INSTALLED):
	@command -v micromamba >/dev/null || { echo 'error: micromamba is missing, which installs $(CLIENTS)' >&2; \
	  echo 'hint: it is a single program; "Micromamba Installation" in the manual of Mamba tells how to get it' >&2; exit 1; }
	rm -rf $(@D)
	micromamba create --quiet --yes --prefix $(CURDIR)/$(@D) --override-channels --channel conda-forge $(CLIENTS)
	touch $@

# The released program against real etcd, Docker and DNS clients. Most of it is waiting, so more tests than cores run at once.
test-it: test-tools test-clients image $(PY_CONSUL) | target/it
	RUST_TEST_THREADS=8 COREDISCOVER_PROGRAM=$(CURDIR)/$(RELEASE) $(PROGRAM_TEST) --test it -- $(ARGS)

# Clusters of three machines, each with systemd, Docker and etcd. ARGS='--nocapture' tells how long each step took.
test-cluster: test-tools deb node-image | target/it
	RUST_TEST_THREADS=4 $(PROGRAM_TEST) --test cluster -- $(ARGS)

# From an earlier release to this one and back, machine by machine. OLD is its binary, packed by xz or not; without it, the
# commit LAST_RELEASE is built from git. That is release 0.2; release 0.1 is LAST_RELEASE=74851b6.
LAST_RELEASE := 13085a5
OLD_PROGRAM  := target/released/$(LAST_RELEASE)/corediscover
test-upgrade: test-tools release $(if $(OLD),,$(OLD_PROGRAM)) | target/it
	@mkdir -p target/released
	@case '$(OLD)' in *.xz) xz -dc '$(OLD)' >target/released/old;; *) cp '$(or $(OLD),$(OLD_PROGRAM))' target/released/old;; esac
	@chmod +x target/released/old
	COREDISCOVER_OLD=$(CURDIR)/target/released/old COREDISCOVER_PROGRAM=$(CURDIR)/$(RELEASE) \
	  $(PROGRAM_TEST) --test upgrade -- --test-threads=1 $(ARGS)

last-release:
	@echo $(LAST_RELEASE)

# The source goes into a temporary directory: below this one, Cargo would take it for a part of our workspace.
$(OLD_PROGRAM): | build-tools
	source=$$(mktemp -d) && trap 'rm -rf "$$source"' EXIT && \
	  git archive --output="$$source/source.tar" $(LAST_RELEASE) && cd "$$source" && tar -xf source.tar && \
	  cargo build --locked --bin corediscover --target-dir "$(CURDIR)/$(@D)/build"
	mv $(@D)/build/debug/corediscover $@
	rm -rf $(@D)/build

# The tests, without running them.
compile-tests: compile-unit compile-it

compile-unit: build-tools | target/unit
	$(UNIT_TEST) --no-run --lib $(ALL_CRATES)

compile-it: build-tools | target/it
	$(PROGRAM_TEST) --no-run --test it --test cluster --test upgrade

node-image: test-tools
	tests/cluster/node/build $(NODE_IMAGE)
	@# Debian 13 has another glibc than the one that is linked into the binary.
	tests/cluster/node/build $(NODE_IMAGE)-trixie trixie

# Only the simulations. ARGS='--nocapture' and the environment (crates/histories/src/lib.rs) go through to them.
simulate: build-tools | target/unit
	$(UNIT_TEST) --lib -- $(SIMULATIONS) $(PLANTED) $(ARGS)

# Plants faults in the code, one at a time, and fails when the simulations do not find one (crates/histories/src/mutants.rs).
simulate-mutants: build-tools | target/unit
	$(UNIT_TEST) --lib -- $(PLANTED) --nocapture $(ARGS)

# The long form of all that looks for rare faults, with fresh seeds, which are printed: MINUTES=60 make soak, a whole number.
# Every part is run; it fails at the end if one of them has failed. The processes alone take a quarter of an hour at least: ten
# minutes of them are one test. docs/guarantees.md has the last results.
soak: test-tools fuzz-tools
	@$(MAKE) --no-print-directory --keep-going soak-simulations simulate-mutants soak-storage soak-processes soak-fuzz

soak-simulations: | target/unit
	CDSIM_MINUTES=$(MINUTES) $(UNIT_TEST) --lib -- $(SIMULATIONS) --test-threads=8

soak-storage: | target/unit
	COREDISCOVER_CRASH_RUNS=$$(($(MINUTES) * 10)) $(UNIT_TEST) --lib -- crash_tests

soak-processes: release | target/it
	COREDISCOVER_SOAK_MINUTES=$(MINUTES) COREDISCOVER_PROGRAM=$(CURDIR)/$(RELEASE) \
	  $(PROGRAM_TEST) --test it -- --nocapture --test-threads=1 linearizability stress

soak-fuzz:
	@$(MAKE) --no-print-directory fuzz SECONDS=$$(($(MINUTES) * 12))

# The quick way after an edit. The gate lints the same code while it compiles the tests (LINT=1).
lint: build-tools
	cargo clippy --locked --all-targets --all-features -- -D warnings
	@# `--all-targets` leaves out those that `cargo test` does not run.
	cargo clippy --locked --all-features --test it --test cluster --test upgrade -- -D warnings

fmt:
	cargo fmt --check

# The library itself built as a program, in one piece and with glibc linked in: no dynamic library is needed where it runs. It
# ends at a panic, so that nothing is unwound, which saves 4 MB; the tables stay for backtraces. Packed relocations save
# 1.4 MB; glibc applies them from 2.36 on (Debian 12, Ubuntu 24.04). SSH needs OpenSSL's ciphers, but not its TLS: without the
# start of that, 0.4 MB of it are left out. OpenSSL must not read the machine's openssl.cnf, which can make it load shared
# libraries: the function that reads it is replaced by one that does nothing and returns a positive number, which means success.
WHOLE := -- -C target-feature=+crt-static -C lto=fat -C panic=abort -C force-unwind-tables=yes \
  -C link-arg=-Wl,-z,pack-relative-relocs -C link-arg=-Wl,--icf=all \
  -C link-arg=-Wl,--defsym=OPENSSL_init_ssl=OPENSSL_init_crypto -C link-arg=-Wl,--defsym=CONF_modules_load_file_ex=OPENSSL_version_major

release: build-tools
	RUSTC_WORKSPACE_WRAPPER=$(CURDIR)/.cargo/release-rustc $(RELEASE_BUILD) rustc --locked --release -p corediscover --lib --crate-type bin $(WHOLE)
	@mkdir -p $(dir $(RELEASE))
	@# The names of its own functions stay, for backtraces.
	strip --wildcard --keep-symbol='_ZN1[28]corediscover*' -o $(RELEASE) $(or $(CARGO_TARGET_DIR),target)/release/corediscover
	@$(RELEASE) version >/dev/null || { echo 'error: the released program does not start' >&2; echo 'hint: build it where glibc is 2.36 or later' >&2; exit 1; }

image: release
	@command -v docker >/dev/null || { echo 'error: docker is missing' >&2; echo 'hint: apt-get install docker.io' >&2; exit 1; }
	rm -rf target/image
	mkdir -p target/image/root/bin target/image/root/config target/image/root/data target/image/root/tmp
	cp $(RELEASE) target/image/root/bin/corediscover
	ln -s corediscover target/image/root/bin/consul
	ln -s corediscover target/image/root/bin/registrator
	ln -s corediscover target/image/root/bin/consul-template
	cp units/image/agent.json target/image/root/config/
	cp units/image/Dockerfile target/image/
	docker build --quiet --tag $(IMAGE) target/image

# A Debian package of the released binary: target/debian/corediscover_VERSION_ARCHITECTURE.deb.
deb: release
	units/debian/build $(RELEASE) target/debian

# Rewrites units/, cloud-config/, vagrant/ and the transcripts; review the difference before committing it.
regenerate: build-tools
	UPDATE_EXPECT=1 cargo test --locked --lib
	UPDATE_EXPECT=1 cargo test --locked --test it provision

# Prints the table of docs/benchmarks.md about ten minutes after the build; ARGS='--seconds 1 dns kv' measures less.
# The load generator needs next to nothing of the library, so only its own code is optimised.
bench: bench-tools release | target/it
	$(RELEASE_BUILD) rustc $(TEST_FLAGS) $(UNOPTIMISED) -p corediscover --bin corediscover-bench $(WHOLE) -C opt-level=s
	install target/it/release/corediscover-bench $(dir $(RELEASE))
	$(dir $(RELEASE))corediscover-bench $(ARGS)

# Runs each target for SECONDS with libFuzzer, JOBS of them at once, from its seeds and what was found before. SEED=1 plays
# the same inputs again where the corpus is empty; 0 is chance.
# No sanitizer: this program has no unsafe code, and without one the stable toolchain is enough.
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
	  { echo "hint: reduce the input with \`cargo fuzz tmin\`, keep it in fuzz/found/$*, and correct what it shows" >&2; exit 1; }

# Installs what is missing when it may, else names it. The second argument has options for apt-get.
define need
	@missing=; for pair in $(1); do case $$pair in /*) ls -d $${pair%%:*};; *) command -v $${pair%%:*};; esac >/dev/null 2>&1 || missing="$$missing $${pair##*:}"; done; \
	[ -z "$$missing" ] && exit 0; \
	if [ "$$(id -u)" = 0 ] && command -v apt-get >/dev/null; then \
	  apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq $(2) $$missing; \
	else echo "error: these packages are missing:$$missing" >&2; echo "hint: sudo apt-get install$(if $(2), $(2))$$missing" >&2; exit 1; fi
endef

build-tools:
	$(call need,$(BUILD_TOOLS))
	@command -v cargo >/dev/null || { echo 'error: cargo is missing' >&2; echo 'hint: install Rust from https://rustup.rs' >&2; exit 1; }

# Debian's PostgreSQL would make a database of its own when it is installed, and serve it.
NO_DATABASE := /etc/postgresql-common/createcluster.d/corediscover.conf
test-tools: build-tools
	@ls $(POSTGRES) >/dev/null 2>&1 || [ "$$(id -u)" != 0 ] || \
	  { mkdir -p $(dir $(NO_DATABASE)) && echo 'create_main_cluster = off' >$(NO_DATABASE); }
	$(call need,docker:docker.io)
	@# What the others recommend includes daemons that no test needs: libvirt, Avahi, an exporter of metrics.
	$(call need,$(TEST_TOOLS),--no-install-recommends)
	@rm -f $(NO_DATABASE)

fuzz-tools: build-tools
	$(call need,$(FUZZ_TOOLS))
	@command -v cargo-fuzz >/dev/null || cargo install --locked --debug cargo-fuzz

bench-tools:
	$(call need,$(BENCH_TOOLS))
