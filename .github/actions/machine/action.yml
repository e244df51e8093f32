name: Prepare the machine
description: Starts Docker in the job's privileged Debian container, because the system tests need Debian's packages.
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        rustup component add clippy rustfmt
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -y -qq docker.io zstd
    # A cgroup that contains processes cannot pass controllers to its children, and the nested containers need them.
    - shell: bash
      run: |
        mkdir /sys/fs/cgroup/job
        xargs -rn1 </sys/fs/cgroup/cgroup.procs >/sys/fs/cgroup/job/cgroup.procs || true
        sed -E 's/(^| )/\1+/g' /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control
    # The runner mounts its own Docker socket into the container. That engine cannot see the tests' files or addresses.
    - shell: bash
      run: |
        umount /var/run/docker.sock
        rm /var/run/docker.sock
        setsid dockerd </dev/null >/var/log/dockerd.log 2>&1 &
        timeout 60 sh -c 'until docker info >/dev/null 2>&1; do sleep 1; done' || { cat /var/log/dockerd.log; exit 1; }
