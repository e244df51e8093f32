#!/bin/sh
# Begins every probe. `field NAME` begins a field, whose value is the output up to the next field. `file_field NAME PATH`
# reports a file with its length; only its name may contain spaces.
export LC_ALL=C
has() { command -v "$1" >/dev/null; }
field() { printf '\n\036%s\n' "$1"; }
file_field() { field "$1 $(wc -c <"$2")"; cat "$2"; }
# A unit that is being restarted counts too. The restart may end between the first two commands.
is_running() {
  systemctl is-active --quiet "$1" || systemctl list-jobs --no-legend "$1" | grep -qE ' (re)?start ' || systemctl is-active --quiet "$1"
}
