"""Runs a command whose preadv2 calls return 0 from an offset on, as they may on Linux 5.10: see BUGS in readv(2).

  python3 -I short_reads.py OFFSET COMMAND...
"""

import ctypes
import os
import struct
import sys

PREADV2 = {"x86_64": 327, "aarch64": 286}
LOAD, IF_EQUAL, IF_AT_LEAST, RETURN = 0x20, 0x15, 0x35, 0x06
CALL_NUMBER, FOURTH_ARGUMENT = 0, 40
RETURN_ZERO, ALLOW = 0x50000, 0x7FFF0000
PR_SET_NO_NEW_PRIVS, PR_SET_SECCOMP, SECCOMP_MODE_FILTER = 38, 22, 2


def install_filter(offset: int) -> None:
    steps = [
        (LOAD, 0, 0, CALL_NUMBER),
        (IF_EQUAL, 0, 3, PREADV2[os.uname().machine]),
        (LOAD, 0, 0, FOURTH_ARGUMENT),
        (IF_AT_LEAST, 0, 1, offset),
        (RETURN, 0, 0, RETURN_ZERO),
        (RETURN, 0, 0, ALLOW),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program, prctl = struct.pack("HP", len(steps), ctypes.addressof(code)), ctypes.CDLL(None, use_errno=True).prctl
    if prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) or prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, program, 0, 0):
        raise OSError(ctypes.get_errno(), "cannot install the seccomp filter")


if __name__ == "__main__":
    install_filter(int(sys.argv[1]))
    os.execv(sys.argv[2], sys.argv[2:])
