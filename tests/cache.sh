# shellcheck shell=bash
# Manages the directory in which .ci/run keeps compiled crates, machine images and the last release's binary.

# Selects the directory, and locks it until the script and all its children have exited. Afterwards COREDISCOVER_CACHE is its absolute
# path, or is empty if this run has no cache. The cache only saves time, so a run that cannot use it continues without it.
open_cache() {
  local directory=${COREDISCOVER_CACHE-${XDG_CACHE_HOME:-~/.cache}/corediscover-ci} lock
  export COREDISCOVER_CACHE=
  [ -n "$directory" ] || return 0
  directory=$(realpath --canonicalize-missing -- "$directory")
  # The path becomes part of make targets and mount options, which cannot quote it.
  if [[ $directory == *[^[:alnum:]/._@+-]* ]]; then
    warn_without_cache "the path $directory has spaces or special characters" 'set COREDISCOVER_CACHE to another directory'
  elif ! { mkdir -p "$directory" && exec {lock}>>"$directory/lock"; }; then
    warn_without_cache "cannot write to $directory" 'set COREDISCOVER_CACHE to another directory'
  elif ! flock --nonblock "$lock"; then
    warn_without_cache "another process is using $directory" "\`fuser -v $directory/lock\` lists that process"
  else
    export COREDISCOVER_CACHE=$directory CARGO_BUILD_BUILD_DIR=$directory/build
    echo "== the cache is $directory"
  fi
}

warn_without_cache() {
  printf 'warning: %s, so this run has no cache\nhint: %s\n' "$1" "$2" >&2
}

# Removes our own crates from the tests' build. Cargo compares modification times, so it could mistake another checkout's crates for ours.
remove_own_crates() {
  cargo clean --quiet --workspace
}
