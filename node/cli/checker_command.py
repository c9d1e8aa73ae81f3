"""`steled receipt-checker`: prints an HTML page that verifies receipts offline."""

from __future__ import annotations

import sys

from node.console.receipt_checker import checker_html


def receipt_checker() -> None:
    """Print one HTML file with which anybody checks a receipt in a browser, offline.

    It needs no running node: steled receipt-checker > check-receipt.html
    """
    sys.stdout.buffer.write(checker_html())
