# shellcheck shell=bash
# Runs named steps in the foreground or in the background, and prints a table of their times when the script exits.
# tests/run and .ci/run source this file.

logs=$(mktemp -d)
table=$logs/table
touch "$table"

# A script that a step starts adds its steps to the caller's table, and only the outermost script prints a table.
outer_table=${COREDISCOVER_STEP_TABLE-}
export COREDISCOVER_STEP_TABLE=${outer_table:-$table}

# Runs a step and notes how long it took: `step NAME COMMAND...`.
step() {
  local name=$1 begin=$SECONDS status=0
  shift
  echo "== $name"
  "$@" || status=$?
  printf '%-22s %3d:%02d%s\n' "${outer_table:+  }$name" $(((SECONDS - begin) / 60)) $(((SECONDS - begin) % 60)) \
    "$([ $status = 0 ] || echo '  failed')" >>"$COREDISCOVER_STEP_TABLE"
  return $status
}

# Starts a job in its own process group, so that `report` can kill it with its children. Foreground steps stay
# in this script's group and receive its signals.
background() {
  set -m
  "$@" </dev/null &
  set +m
}

# Runs a step in the background. `finished NAME...` waits for it, and shows its output.
declare -A beside
beside() {
  background step "$@" >"$logs/$1" 2>&1
  beside[$1]=$!
}
finished() {
  local name status
  for name; do
    status=0
    wait "${beside[$name]}" || status=$?
    cat "$logs/$name"
    [ $status = 0 ] || return $status
  done
}

# A background step cannot prompt for a password, so this authenticates now and keeps sudo's credentials fresh.
keep_sudo() {
  [ "$(id -u)" != 0 ] || return 0
  sudo true
  # The loop also ends if this script is killed.
  background sh -c "while sleep 60 && kill -0 $$; do sudo -n true; done"
}

report() {
  local status=$?
  # make forwards a signal that the whole group has received, and this second one must not interrupt the clean-up.
  trap '' HUP INT TERM
  for job in $(jobs -pr); do kill -- "-$job" 2>/dev/null || true; done
  if [ -z "$outer_table" ]; then
    echo "== took"
    cat "$table"
    printf '%-22s %3d:%02d\n' 'in all' $((SECONDS / 60)) $((SECONDS % 60))
  fi
  rm -rf "$logs"
  exit $status
}
trap report EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM
