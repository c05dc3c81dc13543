"""Oscar asks this selector for the prices of each request."""

from typing import Any


class Selector:
    def strategy(self, request: Any = None, user: Any = None, **kwargs: Any) -> Any:
        # Oscar loads this module before its models, which the glue needs.
        from store.glue import SalePrices

        return SalePrices(request)
