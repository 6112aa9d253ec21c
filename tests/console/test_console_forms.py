"""Every form of the console, found from its routes: Enter, double clicks, stale tabs and width.

The pages are those of the routes, and one link of each further kind that they hold. A dialog is
opened by its button. So a new form is covered as soon as the sample data shows it.
"""

from __future__ import annotations

import json
import re
import signal
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import partial
from itertools import count
from pathlib import Path
from typing import NamedTuple
from urllib.parse import parse_qsl, urlsplit

import pytest
from playwright.sync_api import (
    Browser,
    BrowserContext,
    ElementHandle,
    Locator,
    Page,
    Response,
    Route,
)
from support import web
from support.forked import run_forked
from support.nacos_users import dump
from test_console_log_in import ADMIN, Guarded, enter

import ssgovern.blocking
from ssgovern import Audience
from ssgovern.server.api.http.console.console import Console
from ssgovern.server.api.http.port.routing import Routes

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

FORMS = "main form:not(#reviewed), #sheet form"
SAMPLES = {"namespace": "default", "group": "default", "service": "orders"}
"""The values of the routes' parameters. A route with another parameter is reached by a link."""
WITH_A_QUERY = (
    "/config/compare?ns=default&to=test",
    *(f"/config/ticked?action={action}" for action in ("replace", "delete", "export")),
)
"""Pages that only a script or a submitted form leads to."""
WITHOUT_A_FORM = re.compile(
    r"/do/(nodes/|shards/|transactions/|rollouts/.*/(admit|{do})$|telemetry/(silence|receivers)/{)"
)
"""Routes of plain buttons that the sample data does not show. Other tests press them."""
REFUSAL = json.dumps({"detail": "refused by the test", "fields": {}})
RULES = {
    "limit": "rules:\n- {name: all, rate: 5/s}",
    "route": "rules:\n- {name: canary, split: [{to: {version: v1}, weight: 50},"
    " {to: {version: v2}, weight: 50}]}",
    "switch": "rules:\n- {name: rush}",
    "alarm": "rules:\n- {name: slow, when: {metric: p99, above: 1s}}",
}


class Form(NamedTuple):
    """Where a form is: on a page, or in the dialog that a button of the page opens."""

    path: str
    opener: str
    position: int
    action: str
    """The route to which it posts; empty if it only navigates."""


class Survey(NamedTuple):
    forms: list[Form]
    out_of_view: dict[str, list[str]]
    unvisited: set[str]
    """The routes to which no visited form or button posts."""


@pytest.fixture(scope="module")
def context(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrowserContext]:
    """An admin's browser, at a node with something of each kind."""
    node = Guarded(root := tmp_path_factory.mktemp("forms"))
    node.node.arguments += ("--telemetry-start", "always", "--telemetry-free-bytes", "0")
    node.node.arguments += ("--telemetry-http-port", "0", "--telemetry-grpc-port", "0")
    try:
        node.start()
        _add_samples(node, root)
        with browser.new_context(
            base_url=f"http://127.0.0.1:{node.http_port}",
            locale="en-US",
            viewport={"width": 1280, "height": 800},
        ) as opened:
            opened.set_default_timeout(90_000)
            # The probe would hold back the login form.
            with opened.new_page() as page:
                enter(page, "admin", ADMIN)
            opened.add_init_script(path=Path(__file__).with_name("form_probe.js"))
            yield opened
    finally:
        node.registry.close()
        node.node.kill(signal.SIGTERM)


def _add_samples(node: Guarded, root: Path) -> None:
    items, metadata = node.registry.configuration, {"team": "checkout", "rack": "north-17"}
    for port, version in enumerate(("v1", "v2"), 1):
        place = {"version": version, "zone": "eu-central-1a", "metadata": metadata}
        node.registry.register("orders", host="127.0.0.1", port=port, ephemeral=False, **place)
    for kind, rules in RULES.items():
        items.publish(f"@orders/ssg-rules.{kind}.yaml", f"kind: {kind}\nservice: orders\n{rules}\n")
    items.publish("orders", "size: 1\n", type="yaml")
    items.publish("orders.yaml", "pool: 5\n", audience=Audience(percent=10))
    node.administer("roles", "set", "team", "--grant", "prod * config-read,config-approve")
    node.administer("users", "add", "zoe", "--role", "team", "--password-stdin")
    server = "-s", node.node.address, "--token", node.token
    (users := root / "users.sql").write_text(dump())
    publish = "config", "publish", "-", "--as", "orders", "--type", "yaml", "-n", "test"
    for words in (("migrate", "import-users", "--dump", str(users), "--without-tokens"), publish):
        done = run_forked(*words, *server, typed="size: 2\n")
        assert done.returncode == 0, done.stderr
    created = node.administer("tokens", "create", "--role", "config-publisher", "--json")
    token = json.loads(created)["token"]
    with ssgovern.blocking.connect(node.node.address, token=token, namespace="prod") as author:
        author.configuration.publish("pay.yaml", "fee: 1\n")


class ConsoleRoutes:
    """The patterns of the routes that a console adds."""

    def __init__(self) -> None:
        self.added: list[tuple[str, str]] = []
        site = web.Site()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Routes, "add", lambda _, *route: self.added.append(route[:2]))
            Console(site, int)
        self._by_method: dict[str, Routes[str]] = defaultdict(Routes)
        for method, pattern in self.added:
            self._by_method[method].add(method, pattern, pattern)

    def pattern(self, method: str, address: str) -> str:
        found = self._by_method[method].find(urlsplit(address).path)
        return "" if found is None else found.by_method[method]

    def sample_paths(self) -> list[str]:
        return [
            pattern.format_map(SAMPLES)
            for method, pattern in self.added
            if method == "GET" and {*re.findall(r"{(\w+)}", pattern)} <= SAMPLES.keys()
        ]


def _settle(page: Page) -> None:
    page.wait_for_function("() => probe.open === 0")


def _open_dialog(page: Page, opener: str) -> None:
    page.locator(f'[id="{opener}"]').dispatch_event("click")
    page.wait_for_selector("#sheet[open] form")
    _settle(page)


def _show(page: Page, path: str, opener: str = "") -> None:
    page.goto(path)
    _settle(page)
    if opener:
        _open_dialog(page, opener)


def _filled(page: Page, place: Form, number: int = 1) -> Locator:
    form = page.locator(FORMS).nth(place.position)
    form.evaluate("(form, number) => probe.fill(form, number)", number)
    return form


def _kind_of(routes: ConsoleRoutes, link: str) -> tuple[object, ...]:
    """Return what tells a link's page from others. Items differ by state, and editors by rule."""
    pattern, address = routes.pattern("GET", link), urlsplit(link)
    if pattern.startswith("/config/{"):
        return pattern, address.path.rpartition("ssg-rules")[1] or address.path
    query = dict(parse_qsl(address.query))
    return (
        (pattern, query.get("kind"), "rule" in query) if pattern.endswith("/edit") else (pattern,)
    )


@pytest.fixture(scope="module")
def survey(context: BrowserContext) -> Survey:
    routes, page = ConsoleRoutes(), context.new_page()
    waiting = [*routes.sample_paths(), *WITH_A_QUERY]
    pages, dialogs = {("",), *(_kind_of(routes, url) for url in waiting)}, set()
    forms: dict[tuple[str, str], Form] = {}
    out_of_view = {}
    unvisited = {pattern for method, pattern in routes.added if method == "POST"}

    def collect(path: str, opener: str = "") -> None:
        out_of_view[f"{path} {opener}"] = page.evaluate("probe.outOfView()")
        for address in page.evaluate("probe.targets()"):
            # The result of a check holds the button that acts.
            for url in (address, address.replace("/review/", "/do/")):
                unvisited.discard(routes.pattern("POST", url))
        found = page.locator(FORMS).evaluate_all("forms => forms.map(probe.describe)")
        for position, (address, is_dialog, names) in enumerate(found):
            if is_dialog == bool(opener):
                action = address and routes.pattern("POST", address)
                forms.setdefault((action, names), Form(path, opener, position, action))

    for path in waiting:
        answer = context.request.get(path, headers={"accept": "text/html"})
        assert answer.status < 500, path
        if not answer.ok or not answer.body().startswith(b"<!doctype"):
            pages.discard(_kind_of(routes, path))
            continue
        _show(page, path)
        collect(path)
        for link in page.evaluate("probe.links()"):
            if (kind := _kind_of(routes, link)) not in pages and link not in waiting:
                pages.add(kind)
                waiting.append(link)
        # The last row is not the admin's own.
        for opener, method, address, label in reversed(page.evaluate("probe.openers()")):
            if (kind := (routes.pattern(method, address), label)) not in dialogs:
                dialogs.add(kind)
                _open_dialog(page, opener)
                collect(path, opener)
                page.evaluate("document.getElementById('sheet').close()")
                page.wait_for_selector("#sheet form", state="detached")
    page.close()
    return Survey([*forms.values()], out_of_view, unvisited)


def test_the_sample_data_shows_every_form(survey: Survey) -> None:
    """A new form that needs further data fails here, instead of going untested."""
    assert [path for path in survey.unvisited if not WITHOUT_A_FORM.match(path)] == []


def test_every_button_is_in_view_at_1280_px(survey: Survey) -> None:
    """No page or dialog has to be scrolled sideways for one of its actions."""
    assert {place: labels for place, labels in survey.out_of_view.items() if labels} == {}


def _sent_by(page: Page, act: Callable[[], object]) -> list[str]:
    """Return the actions, checks and navigations that follow from a key or a click."""
    _settle(page)
    page.evaluate("probe.sent.length = 0")
    act()
    _settle(page)
    return [path for path in page.evaluate("probe.sent") if "only=" not in path]


def _main_button(form: Locator) -> ElementHandle | None:
    return form.evaluate_handle("form => probe.buttons(form).at(-1)").as_element()


def _refuse(route: Route) -> None:
    route.fulfill(status=400, content_type="application/problem+json", body=REFUSAL)


def _faults_of_enter(page: Page, form: Locator, *, is_dialog: bool) -> Iterator[str]:
    """Press Enter in each field. A check may add fields, which are then tried too."""
    for number in count():
        field = form.evaluate_handle("(form, n) => probe.fields(form)[n]", number).as_element()
        if field is None:
            return
        name, is_reviewed = field.evaluate("it => [it.name, it.closest('#review') !== null]")
        if field.get_attribute("type") == "radio":
            field.check()
        entered = form.evaluate("probe.values")
        sent = _sent_by(page, partial(field.press, "Enter"))
        actions = sum(path.startswith("/do/") for path in sent)
        if bool(sent) != form.evaluate("form => form.noValidate || form.checkValidity()"):
            yield f"Enter in {name} sent {sent}"
        if actions > 1 or (is_reviewed and not actions):
            yield f"Enter in {name} made {actions} actions"
        if lost := {*entered} - {*form.evaluate("probe.values")}:
            yield f"Enter in {name} reset {lost}"
        if not is_dialog and page.locator("#sheet[open]").count():
            page.keyboard.press("Escape")
            return


def test_enter_and_double_clicks_act_once_and_lose_nothing(
    context: BrowserContext, survey: Survey
) -> None:
    """Enter in a field presses the next main button. No check or error changes an entry."""
    page, faults, acted = context.new_page(), {}, set()
    page.route("**/do/**", _refuse)
    for place in survey.forms:
        _show(page, place.path, place.opener)
        form = _filled(page, place)
        faults[place] = [*_faults_of_enter(page, form, is_dialog=bool(place.opener))]
        if place.action and (button := _main_button(form)):
            actions = [path for path in _sent_by(page, button.dblclick) if path.startswith("/do/")]
            if len(actions) > 1:
                faults[place].append(f"a double click sent {actions}")
            acted.update(actions)
    page.close()
    assert {place: found for place, found in faults.items() if found} == {}
    assert len(acted) >= 20, "the sample data no longer shows the forms that act"


def _submit(page: Page, form: Locator) -> bool:
    """Press the main button, and return whether the node has accepted an action."""
    statuses: list[int] = []

    def note(response: Response) -> None:
        if "/do/" in response.url:
            statuses.append(response.status)

    if (button := _main_button(form)) is None:
        return False
    page.on("response", note)
    button.click()
    _settle(page)
    page.remove_listener("response", note)
    return 200 in statuses


def _reviewed(page: Page, place: Form, number: int) -> Locator:
    """Fill a form, and go as far as its last button."""
    form = _filled(page, place, number)
    if "input" in (form.get_attribute("hx-trigger") or ""):
        # It checks itself after a pause. A late check would show the other tab's change.
        page.evaluate("probe.sent.length = 0")
        form.dispatch_event("input")
        page.wait_for_function("() => probe.sent.length > 0 && probe.open === 0")
    if (
        place.action.startswith("/review/")
        and (button := form.locator("button:not([type=button])")).count()
    ):
        _sent_by(page, button.first.click)
    return page.locator("#sheet form") if page.locator("#sheet[open]").count() else form


def _values(page: Page, place: Form) -> list[str] | None:
    """Return what a form shows now, or None if it is gone."""
    _show(page, place.path)
    if place.opener:
        if not page.locator(f'[id="{place.opener}"]').count():
            return None
        _open_dialog(page, place.opener)
    form = page.locator(FORMS).nth(place.position)
    return form.evaluate("probe.values") if form.count() else None


def test_a_stale_tab_overwrites_nothing(context: BrowserContext, survey: Survey) -> None:
    """If one tab changes what a form shows, the node refuses the same form from an older tab."""
    first, stale, overwrites = context.new_page(), context.new_page(), {}
    stale.route("**/live/**", lambda route: route.abort())
    # Dialogs come last, because some delete what the other forms edit.
    for place in sorted(survey.forms, key=lambda form: bool(form.opener)):
        if not place.action or (shown := _values(first, place)) is None:
            continue
        _show(stale, place.path, place.opener)
        outdated = _reviewed(stale, place, 2)
        is_accepted = _submit(first, _reviewed(first, place, 1))
        if is_accepted and (changed := _values(first, place)) != shown:
            # The node may accept the very same change again, such as a deletion.
            overwrites[place] = _submit(stale, outdated) and _values(first, place) != changed
    assert [place for place in overwrites if overwrites[place]] == []
    assert len(overwrites) >= 10, "the sample data no longer shows the forms that edit"
