#!/bin/sh
# Prints the kind of Docker's image store, and then its layers: one line for each image, or for each of containerd's blobs.
set -eu
drivers=$(docker info --format '{{.DriverStatus}}')
case $drivers in
  *io.containerd.snapshotter*)
    echo containerd
    # Docker cannot list the blobs. Before release 27.1, it does not name its containerd either, and this command fails.
    place=$(docker info --format '{{.Containerd.Namespaces.Containers}} {{.Containerd.Address}}')
    ctr --namespace "${place%% *}" --address "${place#* }" content list --quiet
    ;;
  *)
    echo classic
    docker image ls --quiet --no-trunc | sort -u |
      xargs -r docker image inspect --format '{{range .RootFS.Layers}}{{.}} {{end}}'
    ;;
esac
