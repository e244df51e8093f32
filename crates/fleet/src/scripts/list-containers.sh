#!/bin/sh
# Prints when each running container was started, its name and its id. Without Docker or Podman it prints nothing.
# Podman's lines are given Docker's format: the time in UTC, and a slash before the name.
list() {
  running=$($1 ps --quiet 2>/dev/null)
  # shellcheck disable=SC2086 # The variable is a list of ids.
  [ -z "$running" ] || $1 inspect --format "$2" $running 2>/dev/null
}
list docker '{{.State.StartedAt}} {{.Name}} {{.Id}}'
[ -d /run/libpod ] && list podman '{{.State.StartedAt.UTC.Format "2006-01-02T15:04:05Z"}} /{{.Name}} {{.ID}}'
exit 0
