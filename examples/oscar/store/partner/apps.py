"""Registers this app in place of Oscar's."""

from oscar.apps.partner import apps


class PartnerConfig(apps.PartnerConfig):
    name = "store.partner"
