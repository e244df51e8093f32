# shellcheck shell=bash
# Selects and runs tests in named steps, and prints a table of their times when the script exits. tests/areas and .ci/run
# source this file in the root of the repository.

shopt -s inherit_errexit
export PATH=$PATH:/usr/sbin:/sbin
scratch=$(mktemp -d)
touch "$scratch"/{table,prepared,started}
# What tests/prepare must provide before `run` starts a test. With `binary`, the tests run as root against the static binary.
needs=()
# The user's filters and options for the test programs.
arguments=()

fail() {
  printf 'error: %s\nhint: %s\n' "$1" "$2" >&2
  exit 1
}

# Runs a step and notes how long it took: `step NAME COMMAND...`. Do not test its status with `||`, because bash would then
# ignore `set -e` within the step.
step() {
  local - name=$1 begin=$SECONDS status
  shift
  echo "== $name"
  set +e
  (
    set -e
    "$@"
    exit "${failed_tests:-0}"
  )
  status=$?
  printf '%-12s %3d:%02d%s\n' "$name" $(((SECONDS - begin) / 60)) $(((SECONDS - begin) % 60)) \
    "$([ $status = 0 ] || echo '  failed')" >>"$scratch/table"
  return $status
}

# Starts a job in its own process group, so that `report` can kill it with its children.
background() {
  set -m
  "$@" </dev/null &
  set +m
}

# Long runs outlast sudo's credentials, and a background job cannot prompt for a password, so this keeps them fresh.
keep_sudo() {
  [ "$(id -u)" != 0 ] || return 0
  sudo true
  # The loop also ends if this script is killed.
  background sh -c "while sleep 60 && kill -0 $$; do sudo -n true; done"
}

# Runs `cargo test` for a target, which is `all`, `unit` or a directory of `tests`: `cargo_test TARGET ARGUMENT...`.
cargo_test() {
  local selection
  case $1 in
    all) selection=(--tests) ;;
    unit) selection=(--lib --bin corediscover-bench) ;;
    *) selection=(--test "$1") ;;
  esac
  # The feature adds the benchmarks to the build, so that their tests run and Clippy sees them.
  cargo test --locked --no-fail-fast --features corediscover/bench "${selection[@]}" "${@:2}"
}

# Prints the names of a target's tests: `list TARGET [FILTER...]`.
list() { cargo_test "$1" --quiet -- --list "${@:2}" | sed -n 's/: test$//p'; }

# Prints the tests that match a glob, unless they match one that begins with `!`: `matching TARGET GLOB...`.
matching() {
  local target=$1 glob pattern wanted=() unwanted=(-e '')
  shift
  if [ ! -e "$scratch/$target" ]; then
    prepare build >&2
    # Without `--quiet`, Cargo shows its progress, but also names each test program.
    [ -z "${ARGS-}${ONLY-}" ] || cargo_test "$target" --no-run
    list "$target" >"$scratch/list"
    mv "$scratch/list" "$scratch/$target"
  fi
  for glob; do
    pattern=${glob#!} pattern=${pattern//\*/.*}
    grep -qx "$pattern" "$scratch/$target" || fail "no test of $target matches $glob" 'correct it in tests/areas or .ci/run'
    if [[ $glob == !* ]]; then unwanted+=(-e "$pattern"); else wanted+=(-e "$pattern"); fi
  done
  grep -x "${wanted[@]}" "$scratch/$target" | grep -vx "${unwanted[@]}"
}

prepare() {
  local need
  for need; do
    ! grep -qxF "$need ${PROFILE-}" "$scratch/prepared" || continue
    tests/prepare "$need"
    echo "$need ${PROFILE-}" >>"$scratch/prepared"
  done
}

# Runs the tests that `matching` and the user's filters select: `run TARGET GLOB...`. After a failed test, the step continues.
run() {
  local target=$1 names threads=${RUST_TEST_THREADS-} runner options=()
  [ "${ONLY:-$target}" = "$target" ] || return 0
  names=$(matching "$@")
  if [ ${#arguments[@]} != 0 ]; then
    list "$target" "${arguments[@]}" >"$scratch/filtered"
    names=$(grep -xFf "$scratch/filtered" <<<"$names") || return 0
  fi
  echo "$target" >>"$scratch/started"
  prepare "${needs[@]}"
  # The processes of `it` mostly wait. An idle cluster needs CPU time, so more clusters at once would take longer on two cores.
  case $target in
    unit) : "${threads:=$(nproc)}" ;;
    it) : "${threads:=8}" ;;
    cluster) : "${threads:=3}" ;;
    upgrade) : "${threads:=1}" ;;
  esac
  runner=(env "RUST_TEST_THREADS=$threads")
  # The option is unstable, so the runner allows it for the test programs only.
  [ -z "${TIMES-}" ] || runner+=(RUSTC_BOOTSTRAP=1) options=(-Zunstable-options --report-time)
  if [[ " ${needs[*]} " == *' binary '* ]]; then
    local binary=target/static/corediscover
    [ -z "${PROFILE-}" ] || binary=target/$(uname -m)-unknown-linux-gnu/release/corediscover
    runner+=("COREDISCOVER_PROGRAM=$PWD/$binary" "COREDISCOVER_OLD=$PWD/target/released/0.5/corediscover"
      "COREDISCOVER_OLDER=$PWD/target/released/0.4/corediscover")
    [ "$(id -u)" = 0 ] || runner+=("$PWD/tests/as-root")
  fi
  # shellcheck disable=SC2086 # The names contain no spaces.
  cargo_test "$target" --config "target.'cfg(unix)'.runner=[$(printf "'%s'," "${runner[@]}")]" -- \
    --exact $names "${options[@]}" "${arguments[@]}" || failed_tests=1
}

report() {
  local status=$?
  # make forwards a signal that the whole group has received, and this second one must not interrupt the clean-up.
  trap '' HUP INT TERM
  for job in $(jobs -pr); do kill -- "-$job" 2>/dev/null || true; done
  if [ -s "$scratch/table" ]; then
    echo '== took'
    cat "$scratch/table"
    printf '%-12s %3d:%02d\n' 'in all' $((SECONDS / 60)) $((SECONDS % 60))
  fi
  rm -rf "$scratch"
  exit $status
}
trap report EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM
