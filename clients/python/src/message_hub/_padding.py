"""Cleans the values of settings."""

# What env files and editors leave around a value.
_PADDING = " \t\r\n\"'\ufeff"


def clean(value: str) -> str:
    return value.strip(_PADDING)
