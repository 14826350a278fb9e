"""A client for minikv's key-value API. See docs/guides/kv.md."""

from .client import Client, Event, Item
from .lock import Lock
from .transport import ConditionFailed, Error, OutcomeUnknown, Unavailable

__all__ = ["Client", "ConditionFailed", "Error", "Event", "Item", "Lock", "OutcomeUnknown", "Unavailable"]
