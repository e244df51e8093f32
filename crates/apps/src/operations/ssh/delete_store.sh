#!/bin/sh
# Usage: delete_store.sh VOLUME|PATH
# Deletes a volume or an absolute path if it exists. It fails if a container uses the volume.

case $1 in
    /*) rm -rf --one-file-system -- "$1" ;;
    *)
        # Without Docker, a failed inspection would not show that the volume is gone.
        docker info > /dev/null || exit
        ! docker volume inspect -- "$1" > /dev/null 2>&1 || docker volume rm -- "$1"
        ;;
esac
