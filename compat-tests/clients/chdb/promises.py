"""Tests minikv with ClickHouse, whose `s3` table function writes and reads files."""

import os

import boto3
import chdb

from clients import recording

BUCKET = os.environ["BUCKET"]
KEYS = f"'{os.environ['AWS_ACCESS_KEY_ID']}', '{os.environ['AWS_SECRET_ACCESS_KEY']}'"


def at(path: str, form: str = "Parquet") -> str:
    return f"s3('{os.environ['ENDPOINT']}/{BUCKET}/{path}', {KEYS}, '{form}')"


def said(query: str) -> str:
    return str(chdb.query(query, "TabSeparated")).strip()


def a_table_is_written_as_parquet_and_read_again():
    boto3.client("s3", endpoint_url=os.environ["ENDPOINT"]).create_bucket(Bucket=BUCKET)
    said(f"INSERT INTO FUNCTION {at('one.parquet')} SELECT number AS n, toString(number) AS text FROM numbers(300000)")
    assert said(f"SELECT count(), sum(n), max(text) FROM {at('one.parquet')}") == "300000\t44999850000\t99999"


def a_large_table_goes_up_in_parts():
    said(f"INSERT INTO FUNCTION {at('large.csv', 'CSV')} SELECT number, randomPrintableASCII(50) FROM numbers(1000000)")
    assert said(f"SELECT count() FROM {at('large.csv', 'CSV')}") == "1000000"


def files_are_found_by_a_pattern():
    for number in range(3):
        said(f"INSERT INTO FUNCTION {at(f'day/{number}.csv', 'CSV')} SELECT {number}")
    assert said(f"SELECT sum(c1) FROM {at('day/*.csv', 'CSV')}") == "3"
    assert said(f"SELECT sum(c1) FROM {at('day/{0,2}.csv', 'CSV')}") == "2"


def an_existing_file_is_replaced_only_when_asked():
    try:
        said(f"INSERT INTO FUNCTION {at('day/0.csv', 'CSV')} SELECT 7")
    except RuntimeError as error:
        assert "already exists" in str(error), error
    else:
        raise AssertionError("the file was overwritten")
    said(f"INSERT INTO FUNCTION {at('day/0.csv', 'CSV')} SETTINGS s3_truncate_on_insert = 1 SELECT 7")
    assert said(f"SELECT c1 FROM {at('day/0.csv', 'CSV')}") == "7"


recording.run("chdb", chdb.__version__, [
    a_table_is_written_as_parquet_and_read_again, a_large_table_goes_up_in_parts, files_are_found_by_a_pattern,
    an_existing_file_is_replaced_only_when_asked,
])
