"""A Django site that stores its uploads and static files in minikv."""

import os
import pathlib
import urllib.request

import boto3
import django
import storages
from django.conf import settings

from clients import recording

BUCKET = os.environ["BUCKET"]
DATA = pathlib.Path(os.environ["DATA"])
WORK = pathlib.Path(os.environ["WORK"])
MIB = 1024 * 1024

(WORK / "assets").mkdir(parents=True, exist_ok=True)
(WORK / "assets" / "site.css").write_text("body { background: url(dot.svg) }", encoding="utf-8")
(WORK / "assets" / "dot.svg").write_text("<svg xmlns='http://www.w3.org/2000/svg'/>", encoding="utf-8")
OPTIONS = {"bucket_name": BUCKET, "endpoint_url": os.environ["ENDPOINT"]}
settings.configure(
    INSTALLED_APPS=["django.contrib.staticfiles"],
    STATIC_URL="/static/",
    STATICFILES_DIRS=[WORK / "assets"],
    STORAGES={
        "default": {"BACKEND": "storages.backends.s3.S3Storage", "OPTIONS": OPTIONS},
        "staticfiles": {"BACKEND": "storages.backends.s3.S3ManifestStaticStorage", "OPTIONS": OPTIONS | {"location": "static"}},
    },
)
django.setup()

from django.contrib.staticfiles.storage import staticfiles_storage
from django.core.files.base import ContentFile, File
from django.core.files.storage import default_storage
from django.core.management import call_command


def fetched(url: str) -> bytes:
    with urllib.request.urlopen(url, timeout=20) as answer:
        return answer.read()


def an_upload_is_kept_and_its_link_opens():
    boto3.client("s3", endpoint_url=os.environ["ENDPOINT"]).create_bucket(Bucket=BUCKET)
    name = default_storage.save("photos/summer äöü.jpg", ContentFile(b"a photo"))
    assert default_storage.exists(name)
    assert default_storage.size(name) == 7
    assert default_storage.open(name).read() == b"a photo"
    assert default_storage.get_modified_time(name).year > 2000
    assert fetched(default_storage.url(name)) == b"a photo"


def a_second_upload_of_a_name_gets_a_name_of_its_own_if_files_are_not_overwritten():
    default_storage.file_overwrite = False
    first = default_storage.save("same.txt", ContentFile(b"first"))
    second = default_storage.save("same.txt", ContentFile(b"second"))
    assert first != second
    assert default_storage.open(first).read() == b"first"


def a_large_file_goes_up_in_parts_and_is_read_in_pieces():
    with open(DATA / "100MiB", "rb") as source:
        name = default_storage.save("large.bin", File(source))
    kept = default_storage.open(name)
    assert kept.size == 100 * MIB
    assert b"".join(kept.chunks(8 * MIB)) == (DATA / "100MiB").read_bytes()


def a_file_can_be_written_piece_by_piece():
    with default_storage.open("written.bin", "wb") as target:
        for number in range(12):
            target.write(bytes([number]) * MIB)
    assert default_storage.size("written.bin") == 12 * MIB


def collectstatic_publishes_a_site():
    call_command("collectstatic", interactive=False, verbosity=0)
    css = staticfiles_storage.open(staticfiles_storage.stored_name("site.css")).read()
    assert staticfiles_storage.stored_name("dot.svg").encode() in css, css


def folders_are_listed_and_files_removed():
    folders, files = default_storage.listdir("")
    assert {"photos", "static"} <= set(folders) and "large.bin" in files, (folders, files)
    for name in files:
        default_storage.delete(name)
    assert default_storage.listdir("")[1] == []


recording.run("django-storages", storages.__version__, [
    an_upload_is_kept_and_its_link_opens, a_second_upload_of_a_name_gets_a_name_of_its_own_if_files_are_not_overwritten,
    a_large_file_goes_up_in_parts_and_is_read_in_pieces, a_file_can_be_written_piece_by_piece, collectstatic_publishes_a_site,
    folders_are_listed_and_files_removed,
])
