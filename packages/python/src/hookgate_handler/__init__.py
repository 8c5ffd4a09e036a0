"""Handlers for hookgate's webhooks, whose database writes happen once."""

from ._context import AsyncContext, Context, EventObject
from ._guards import AsyncStore, Store
from ._outcome import Later, Permanent
from ._receiver import AsyncReceiver, Receiver

__all__ = [
    "AsyncContext",
    "AsyncReceiver",
    "AsyncStore",
    "Context",
    "EventObject",
    "Later",
    "Permanent",
    "Receiver",
    "Store",
]
