"""The command `applications`."""

from importlib import import_module

from bench.common.options import Data, data_folder


def applications(*names: str, data: Data = None) -> None:
    """Time the migrations and three pages of published applications, as ratios to PostgreSQL.

    Parameters
    ----------
    names: folders in tests/drivers/applications; by default all
    """
    with data_folder(data) as folder:
        # The tests own the applications' programs, and have no type annotations.
        import_module("tests.drivers.applications.timing").show_ratios(names, folder)
