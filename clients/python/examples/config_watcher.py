"""config_watcher.py [ENDPOINT...]: prints the settings in kv/config/ whenever they change, and never half of a transaction."""

import json
import sys

from minikv_client import Client

kv = Client(*sys.argv[1:])
for items in kv.view("kv/config/"):
    settings = {key.removeprefix("kv/config/"): item.value.decode() for key, item in items.items()}
    print(json.dumps(settings), flush=True)
