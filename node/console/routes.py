"""The routes of the console."""

from __future__ import annotations

from node.api.edge.route import Route
from node.console import (
    activity_file,
    activity_page,
    approval_pages,
    attachments,
    block_pages,
    cluster_page,
    events_page,
    ledger_pages,
    passkeys,
    proofs,
    query_page,
    series_events_page,
    series_page,
    sign_in,
    static_files,
    table_csv,
    table_page,
    trust_page,
)

ROUTES: tuple[Route, ...] = (
    *cluster_page.ROUTES,
    *series_page.ROUTES,
    *series_events_page.ROUTES,
    *ledger_pages.ROUTES,
    *table_page.ROUTES,
    *events_page.ROUTES,
    *attachments.ROUTES,
    *table_csv.ROUTES,
    *activity_page.ROUTES,
    *activity_file.ROUTES,
    *block_pages.ROUTES,
    *query_page.ROUTES,
    *approval_pages.ROUTES,
    *passkeys.ROUTES,
    *trust_page.ROUTES,
    *proofs.ROUTES,
    *sign_in.ROUTES,
    *static_files.ROUTES,
)
