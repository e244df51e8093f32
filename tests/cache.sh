# shellcheck shell=bash
# Manages the directory in which .ci/run keeps compiled dependencies, machine images and the last release's binary.

# Selects the directory, and locks it until the script exits. Afterwards COREDISCOVER_CACHE is its absolute path, or is empty if
# this run has no cache. The cache only saves time, so a run that cannot use it continues without it.
open_cache() {
  local directory=${COREDISCOVER_CACHE-${XDG_CACHE_HOME:-~/.cache}/corediscover-ci} lock
  export COREDISCOVER_CACHE=
  if [ -z "$directory" ]; then
    return
  elif ! { mkdir -p "$directory" && exec {lock}>>"$directory/lock"; }; then
    echo "warning: cannot write to $directory, so this run has no cache; set COREDISCOVER_CACHE to another directory" >&2
  elif ! flock --nonblock "$lock"; then
    echo "warning: another process holds $directory/lock, so this run has no cache" >&2
  else
    COREDISCOVER_CACHE=$(realpath "$directory")
    export CARGO_BUILD_BUILD_DIR=$COREDISCOVER_CACHE/build
    echo "== the cache is $COREDISCOVER_CACHE"
  fi
}

# Removes our crates from the cache, unless this checkout compiled them. Cargo compares modification times, so it could mistake
# another checkout's crates for this one's. A checkout is identified by its path and a random id, because CI reuses paths.
remove_other_checkouts_crates() {
  local owner=$COREDISCOVER_CACHE/checkout id=target/checkout-id checkout
  mkdir -p target || return
  [ -s $id ] || cat /proc/sys/kernel/random/uuid >$id || return
  # Only one profile of the static binary is cleaned, so a change of the profile counts as a change of the checkout.
  checkout="$PWD $(<$id) $PROFILE"
  [ "$(cat "$owner" 2>/dev/null)" != "$checkout" ] || return 0
  cargo clean --quiet --workspace &&
    cargo clean --quiet --workspace --profile "$PROFILE" --target "$(uname -m)-unknown-linux-gnu" &&
    echo "$checkout" >"$owner"
}
