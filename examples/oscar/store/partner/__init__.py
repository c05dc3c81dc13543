"""Replaces Oscar's partner app, which is how an Oscar project sets its prices."""
