"""Client for the qiang flash-sale engine, with automatic batching and failover."""

from ._client import AsyncClient
from ._errors import ApiError, OutcomeUnknownError, QiangError, UnavailableError
from ._feed import AsyncChangeFeed
from ._sync import ChangeFeed, Client
from ._types import (
    Availability,
    Change,
    ChangeItem,
    FeedPosition,
    Granted,
    GrantedItem,
    Item,
    Limits,
    Order,
    OrderUpdated,
    Price,
    Problem,
    Promotion,
    PromotionTerms,
    Rate,
    Refusal,
)

__all__ = [
    "ApiError",
    "AsyncChangeFeed",
    "AsyncClient",
    "Availability",
    "Change",
    "ChangeFeed",
    "ChangeItem",
    "Client",
    "FeedPosition",
    "Granted",
    "GrantedItem",
    "Item",
    "Limits",
    "Order",
    "OrderUpdated",
    "OutcomeUnknownError",
    "Price",
    "Problem",
    "Promotion",
    "PromotionTerms",
    "QiangError",
    "Rate",
    "Refusal",
    "UnavailableError",
]
