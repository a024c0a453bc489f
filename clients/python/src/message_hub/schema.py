"""The SDK's tables as SQL. `python -m message_hub.schema postgresql` prints it."""

import argparse

from ._schema import statements

__all__ = ["sql"]


def sql(dialect: str) -> str:
    """A script for `postgresql` or `sqlite` that creates the tables which are missing."""
    return "\n\n".join(f"{statement};" for table in statements(dialect).values() for statement in table)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Prints the SQL that creates the SDK's tables.")
    parser.add_argument("dialect", choices=["postgresql", "sqlite"])
    print(sql(parser.parse_args().dialect))
