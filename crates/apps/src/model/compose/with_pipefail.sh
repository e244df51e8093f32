#!/bin/sh
# Usage: with_pipefail.sh SCRIPT
# Runs a script so that it fails if any command in a pipe fails. The dash of Debian 12 lacks the option for that.

# shellcheck disable=SC3040
if (set -o pipefail) 2> /dev/null; then
    exec /bin/sh -o pipefail -ec "$1"
elif command -v bash > /dev/null; then
    exec bash -o pipefail -ec "$1"
fi
echo 'The image has no shell with pipefail, so a pipe would hide a failure. Remove the pipe: restic compresses the output.' >&2
exit 1
