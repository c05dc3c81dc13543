"""Client for the qiang flash-sale engine, with automatic batching and failover."""

from ._client import AsyncClient
from ._errors import ApiError, OutcomeUnknownError, QiangError, UnavailableError
from ._feed import AsyncChangeFeed
from ._sync import ChangeFeed, Client
from ._types import (
    AddedUnits,
    Availability,
    Change,
    ChangeItem,
    Draw,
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
    Waiting,
    WaitingList,
)

__all__ = [
    "AddedUnits",
    "ApiError",
    "AsyncChangeFeed",
    "AsyncClient",
    "Availability",
    "Change",
    "ChangeFeed",
    "ChangeItem",
    "Client",
    "Draw",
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
    "Waiting",
    "WaitingList",
]
