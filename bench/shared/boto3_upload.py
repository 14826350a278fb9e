"""Uploads a file with boto3's defaults, once for each key. Prints the monotonic times at which that began and ended.

  python3 -m shared.boto3_upload PORT BUCKET FILE upload_file|put_object KEY...

It prints an empty line when it is ready, and starts when its input ends.
`upload_file` sends parts of 8 MiB from ten threads. Over HTTP, boto3 signs each body and adds its CRC32.
"""

import sys
import time
from pathlib import Path

import boto3  # type: ignore[import-untyped]

from shared.launcher import ACCESS, SECRET


def main() -> None:
    port, bucket, file, method, *keys = sys.argv[1:]
    s3 = boto3.client("s3", "us-east-1", endpoint_url=f"http://127.0.0.1:{port}", aws_access_key_id=ACCESS, aws_secret_access_key=SECRET)
    print(flush=True)
    sys.stdin.read()
    began = time.monotonic()
    for key in keys:
        if method == "upload_file":
            s3.upload_file(file, bucket, key)
        else:
            with Path(file).open("rb") as body:
                s3.put_object(Bucket=bucket, Key=key, Body=body)
    print(began, time.monotonic())


if __name__ == "__main__":
    main()
