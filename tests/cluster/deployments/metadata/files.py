"""Usage: files.py create|describe DIRECTORY

Creates files with every kind of metadata, or prints the metadata as JSON. The machines have no getfattr or setfacl.
"""

import json
import os
import stat
import struct
import sys
from pathlib import Path

NO_ID = 0xFFFFFFFF
# user::rwx, user:4321:rw-, group::r--, mask::rw-, other::---. Without the ACL, the same mode would let the group write.
ACL_ENTRIES = [(1, 7, NO_ID), (2, 6, 4321), (4, 4, NO_ID), (16, 6, NO_ID), (32, 0, NO_ID)]
ACL = struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in ACL_ENTRIES)
# cap_net_bind_service=ep
CAPABILITY = struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0)
# These attributes belong to one machine: the guard's stamp, and SELinux's label.
LOCAL = ("trusted.", "security.selinux")


def paths() -> list[Path]:
    return [Path("."), *sorted(Path(".").rglob("*"))]


def create() -> None:
    os.makedirs("tree/shared")
    for name in ["acl", "capable", "setuid", "tagged", "shared/plain"]:
        Path("tree", name).write_text(name)
    os.link("tree/tagged", "tree/hard")
    os.symlink("tagged", "tree/soft")
    os.mkfifo("tree/pipe")
    for path in paths():
        os.lchown(path, 1234, 5678)
    os.chmod("tree/setuid", 0o4751)
    os.chmod("tree/shared", 0o2750)
    os.setxattr(".", "user.top", b"volume")
    os.setxattr("tree/acl", "system.posix_acl_access", ACL)
    os.setxattr("tree/pipe", "system.posix_acl_access", ACL)
    os.setxattr("tree/shared", "system.posix_acl_default", ACL)
    os.setxattr("tree/capable", "security.capability", CAPABILITY)
    os.setxattr("tree/tagged", "user.a", b"\0\xff")
    for number, path in enumerate(paths()):
        time = (1_600_000_000 + number) * 10**9 + 123_456_789
        os.utime(path, ns=(time, time), follow_symlinks=False)


def metadata(path: Path) -> dict[str, object]:
    found = path.lstat()
    is_file = stat.S_ISREG(found.st_mode)
    names = [name for name in os.listxattr(path, follow_symlinks=False) if not name.startswith(LOCAL)]
    return {
        "mode": found.st_mode,
        "owner": f"{found.st_uid}:{found.st_gid}",
        "modified_nanoseconds": found.st_mtime_ns,
        "links": found.st_nlink if is_file else None,
        "content": path.read_text() if is_file else os.readlink(path) if path.is_symlink() else None,
        "attributes": {name: os.getxattr(path, name, follow_symlinks=False).hex() for name in names},
    }


action, directory = sys.argv[1:]
os.chdir(directory)
if action == "create":
    create()
else:
    print(json.dumps({str(path): metadata(path) for path in paths()}))
