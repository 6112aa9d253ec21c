"""The leader on a service's page, in a real browser."""

from __future__ import annotations

from collections.abc import Callable

from console_site import Site
from playwright.sync_api import Page, expect

from ssgovern import blocking


def test_the_page_follows_the_leader(
    site: Site,
    open_page: Callable[..., Page],
    accessible: Callable[[Page], None],
    shot: Callable[[Page, str], None],
) -> None:
    """The panel appears with the first leader, and changes without a reload."""
    with blocking.connect(site.cluster.addresses, timeout=90) as registry:
        registry.register("billing", host="10.0.0.7", port=8080)
        page = open_page("/services/default/default/billing")
        panel = page.locator("#election")
        expect(panel).to_be_empty()
        with registry.election("billing") as election, election.lead(timeout=90) as token:
            expect(panel).to_contain_text(str(token))
            expect(panel).to_contain_text("10.0.0.7:8080")
            accessible(page)
            shot(page, "leader")
        expect(panel).to_contain_text("The last leader was 10.0.0.7:8080.")
        page.close()
