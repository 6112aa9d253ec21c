"""The console's node is killed while a user publishes an edit, or promotes keys."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from console_site import Site
from playwright.sync_api import Locator, Page, Route, expect
from support.clusters import has_rejoined, is_whole
from support.waiting import wait_until
from test_console_config_in_browser import takes_configuration

import ssgovern.blocking

pytestmark = pytest.mark.parametrize("moment", ["before", "after"])
"""Whether the node dies before the publish arrives, or after it is stored but not yet answered."""


def connect(site: Site, namespace: str) -> ssgovern.blocking.Registry:
    return ssgovern.blocking.connect(site.cluster.addresses, namespace=namespace, timeout=60.0)


def publish_through_a_kill(
    site: Site, registry: ssgovern.blocking.Registry, button: Locator, moment: str
) -> None:
    """Press the button, see that the page reports a failure, and start the node again."""
    page, node, address = button.page, site.cluster.nodes[1], button.page.url
    wait_until(lambda: is_whole(3)(registry.cluster_status()))
    is_back = has_rejoined(1, registry.cluster_status())

    def lose_the_response(route: Route) -> None:
        assert route.fetch().ok
        node.kill()
        route.abort("connectionreset")

    if moment == "before":
        node.kill()
    else:
        page.route("**/do/**", lose_the_response, times=1)
    button.click()
    expect(page.locator("#toasts .bad").last).to_contain_text("check whether it was saved")
    assert (page.url, page.locator("#toasts .good").count()) == (address, 0)
    node.start()
    wait_until(lambda: is_back(registry.cluster_status()), seconds=120)
    site.wait(1)


def press_again(button: Locator) -> bool:
    """Return whether the node has accepted the request."""
    with button.page.expect_response("**/do/**") as sent:
        button.click()
    return sent.value.ok


def test_an_edit_outlives_its_node(site: Site, open_page: Callable[..., Page], moment: str) -> None:
    """The text stays on the page, no success is shown, and a second press adds no third version."""
    name, text = f"edited-{moment}.yaml", "pool: 3\nwait: 2s"
    with connect(site, "default") as registry:
        wait_until(lambda: takes_configuration(registry))
        registry.configuration.publish(name, "pool: 3\n")
        page = open_page(f"/config/default/default/{name}")
        page.locator("#edit").click()
        page.wait_for_load_state()
        content, button = page.locator("textarea[name=content]"), page.locator("#publish")
        content.fill(text)
        page.locator("#check").click()
        expect(button).to_be_visible()
        publish_through_a_kill(site, registry, button, moment)
        expect(content).to_have_value(text)
        reopened = page.context.new_page()
        reopened.goto(page.url)
        expect(reopened.locator("textarea[name=content]")).to_have_value(text)
        assert press_again(button)
        stored = registry.configuration.get(name)
        assert (stored.version, stored.text) == (2, text)


def test_a_promotion_outlives_its_node(
    site: Site, open_page: Callable[..., Page], moment: str
) -> None:
    """The chosen keys stay chosen, no success is shown, and they are published once."""
    name = f"promoted-{moment}.yaml"
    with connect(site, "test") as source, connect(site, "prod") as target:
        wait_until(lambda: takes_configuration(source))
        source.configuration.publish(name, "url: test\nwait: 2s\n")
        target.configuration.publish(name, "url: prod\n")
        page = open_page("/config")
        page.goto(f"{site.address()}/config/compare?ns=test&to=prod&group=default&item={name}")
        item = page.locator(".compared")
        item.get_by_label("wait").check()
        item.get_by_role("button", name="Promote").click()
        expect(button := item.get_by_role("button", name="Publish")).to_be_visible()
        publish_through_a_kill(site, target, button, moment)
        expect(item.get_by_label("wait")).to_be_checked()
        assert press_again(button) == (moment == "before")
        stored = target.configuration.get(name)
        assert (stored.version, stored.text) == (2, "url: prod\nwait: 2s\n")
