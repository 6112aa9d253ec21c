"""Configuration in the console, in a real browser on real nodes."""

from __future__ import annotations

import zipfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from importlib.resources import files
from pathlib import Path

import pytest
from console_site import Site
from playwright.sync_api import Page, expect
from support.waiting import wait_until

import ssgovern.blocking
from ssgovern.errors import UnsupportedTypeError

Open = Callable[..., Page]
Shot = Callable[[Page, str], None]
SCRIPT = "<img src=x onerror=alert(1)></textarea><script>alert(2)</script>"


@pytest.fixture(scope="module")
def registry(site: Site) -> Iterator[ssgovern.blocking.Registry]:
    with ssgovern.blocking.connect(site.cluster.addresses, timeout=60.0) as registry:
        wait_until(lambda: takes_configuration(registry))
        yield registry


def takes_configuration(registry: ssgovern.blocking.Registry) -> bool:
    """Return whether all nodes are known to support configuration."""
    try:
        registry.configuration.publish("begin.txt", "")
    except UnsupportedTypeError:
        return False
    return True


def test_a_huge_paste_is_refused_at_once(
    registry: ssgovern.blocking.Registry, open_page: Open
) -> None:
    """It would freeze the tab. A small one still arrives."""
    page = open_page("/config")
    page.goto(page.url + "/edit?item=pasted.txt")
    page.wait_for_selector(".ace_editor")
    paste = """([letter, size]) => {
        const clipboardData = new DataTransfer();
        clipboardData.setData("text/plain", letter.repeat(size));
        const event = new ClipboardEvent("paste", { clipboardData, bubbles: true });
        document.querySelector(".ace_text-input").dispatchEvent(event);
    }"""
    for text in (("a", 5_000_000), ("a", 910_000), ("字", 200_000)):
        page.evaluate(paste, text)
    expect(page.locator("#toasts")).to_contain_text("at most 512 KiB")
    page.evaluate(paste, ("a", 3))
    expect(page.locator("textarea[name=content]")).to_have_value("aaa")


def test_an_item_is_made_edited_compared_and_restored(
    registry: ssgovern.blocking.Registry, open_page: Open
) -> None:
    """The editor reports syntax errors, previews diffs, restores versions and escapes text."""
    page = open_page("/config")
    page.locator("#new-item").click()
    page.get_by_role("textbox", name="Name").fill("notes.yaml")
    page.keyboard.press("Enter")
    content, review = page.locator("textarea[name=content]"), page.locator("#review")
    expect(page.locator("select[name=type]")).to_have_value("yaml")
    content.fill("pool: [3\n")
    page.locator("#check").click()
    expect(review.get_by_role("alert")).to_contain_text("not valid yaml")
    expect(page.locator("#publish")).to_have_count(0)
    content.fill(f"\npool: 3\nnote: '{SCRIPT}'\n")
    page.get_by_label("Comment").fill("begin")
    page.locator("#check").click()
    expect(review.locator("ins")).to_have_count(3)
    expect(page.locator("#publish")).to_be_focused()
    page.keyboard.press("Enter")

    expect(page.locator("#config-facts")).to_contain_text("current")
    expect(page.locator("#config-content")).to_contain_text("pool: 3")
    assert registry.configuration.get("notes.yaml").text == f"\npool: 3\nnote: '{SCRIPT}'\n"
    page.get_by_role("link", name="Edit").click()
    content.fill(content.input_value().replace("pool: 3", "pool: 4"))
    page.locator("#check").click()
    expect(review.locator("del")).to_contain_text("pool: 3")
    expect(review.locator("ins")).to_contain_text("pool: 4")
    # An edit made after the preview needs a new preview before it is published.
    content.fill(content.input_value().replace("pool: 4", "pool: 5"))
    page.locator("#publish").click()
    expect(page.locator("#toasts .bad")).to_contain_text("review it again")
    page.locator("#check").click()
    expect(review.locator("ins")).to_contain_text("pool: 5")
    page.locator("#publish").click()

    page.locator("#difference-2").click()
    expect(page.locator("#config-content")).to_contain_text("From version 1 to version 2")
    expect(page.locator("#config-content del")).to_contain_text("pool: 3")
    old, new = (page.locator(f"#config-content {tag}").bounding_box() for tag in ("del", "ins"))
    assert old is not None
    assert new is not None
    assert (old["y"], old["x"] + old["width"] < new["x"]) == (new["y"], True)
    page.goto(page.url.partition("?")[0])
    page.locator("#restore-1").click()
    page.locator("#ask").get_by_role("button", name="Roll back").click()
    expect(page.locator("#toasts")).to_contain_text("notes.yaml as version 3")
    expect(page.locator("#config-content")).to_contain_text("pool: 3")
    expect(page.locator("#config-history")).to_contain_text("rolled back to version 1")
    assert registry.configuration.get("notes.yaml").restores == 1
    page.locator("#delete").click()
    page.locator("#ask").get_by_role("button", name="Delete").click()
    expect(page.locator("#config-facts")).to_contain_text("deleted with version 4")


def test_a_version_is_tried_with_some_and_promoted(
    registry: ssgovern.blocking.Registry, open_page: Open, shot: Shot
) -> None:
    """A trial shows its chosen programs and its diff until it is promoted, all by keyboard."""
    before = "# What the shop's orders run with\npool_size: 10\ntimeout_ms: 2000\n"
    registry.configuration.publish("orders.yaml", before, comment="first sizes")
    page = open_page("/config/default/default/orders.yaml")
    watching = open_page("/config/default/default/orders.yaml", 2)
    page.get_by_role("link", name="Edit").click()
    content = page.locator("textarea[name=content]")
    content.fill(before.replace("10", "20").replace("2000", "1500"))
    page.get_by_label("Comment").fill("more connections, less patience")
    page.locator("#check").click()
    expect(page.locator("#publish")).to_be_focused()
    share = page.locator("#to").get_by_label("Share")
    expect(share).to_be_hidden()
    page.get_by_label("all programs").focus()
    page.keyboard.press("ArrowDown")
    expect(page.get_by_label("some programs first")).to_be_checked()
    expect(share).to_have_value("10")
    share.fill("0")
    page.locator("#publish").click()
    expect(page.locator("#toasts .bad")).to_contain_text("from 1 to 100")
    share.fill("10")
    page.locator("#publish").click()

    trial = page.locator("#config-trial")
    expect(trial).to_contain_text("Version 2 is on trial")
    expect(trial).to_contain_text("10 % of the programs")
    expect(trial.locator("ins")).to_have_count(2)
    expect(page.locator("#config-content")).to_contain_text("pool_size: 10")
    expect(page.locator("#edit")).to_have_count(0)
    expect(watching.locator("#config-trial ins")).to_have_count(2)
    shot(page, "config")
    assert registry.configuration.get("orders.yaml").version == 1
    page.goto(page.url.partition("/config/")[0] + "/config/edit?item=orders.yaml")
    expect(page.locator("main")).to_contain_text("Promote or abandon it")
    expect(content).to_have_count(0)

    page.go_back()
    trial.get_by_label("Share").fill("50")
    page.keyboard.press("Enter")
    expect(trial).to_contain_text("50 % of the programs")
    found = registry.configuration.trial("orders.yaml")
    assert found is not None
    assert found.audience == ssgovern.Audience(percent=50)
    page.locator("#promote").focus()
    page.keyboard.press("Enter")
    page.locator("#ask").get_by_role("button", name="Promote").press("Enter")
    expect(page.locator("#toasts")).to_contain_text("orders.yaml as version 4")
    expect(trial).to_be_empty()
    expect(watching.locator("#config-content")).to_contain_text("pool_size: 20")
    history = page.locator("#config-history tbody tr")
    expect(history.nth(0)).to_contain_text("promoted version 3")
    expect(history.nth(1)).to_contain_text("on trial with 50 % of the programs")
    expect(history.nth(2)).to_contain_text("on trial with 10 % of the programs")
    assert "pool_size: 20" in registry.configuration.get("orders.yaml").text


def test_concurrent_editors_do_not_overwrite_each_other(
    registry: ssgovern.blocking.Registry, open_page: Open
) -> None:
    """The second editor is rejected and can merge both edits; open pages update live."""
    registry.configuration.publish("shared.toml", "a = 1\nb = 1\n")
    watching = open_page("/config/default/default/shared.toml", 2)
    listing = open_page("/config?q=sha", 3)
    expect(listing.locator("#config tr")).to_have_count(1)
    page = open_page("/config/default/default/shared.toml")
    page.get_by_role("link", name="Edit").click()
    page.locator("textarea[name=content]").fill("a = 2\nb = 1\n")
    page.locator("#check").click()
    expect(page.locator("#review ins")).to_have_count(1)
    registry.configuration.publish("shared.toml", "a = 1\nb = 2\n")
    expect(watching.locator("#config-content")).to_contain_text("b = 2")
    expect(listing.locator("#config td").nth(4)).to_have_text("2")
    page.locator("#publish").click()
    expect(page.locator("#toasts .bad")).to_contain_text("it is at version 2")
    page.locator("#check").click()
    expect(page.locator("#review .notice")).to_contain_text(
        "published version 2 while you were editing"
    )
    expect(page.locator("#publish")).to_be_hidden()
    assert registry.configuration.get("shared.toml").text == "a = 1\nb = 2\n"
    page.locator("#merge").click()
    page.locator("#publish:visible").click()
    expect(page.locator("#toasts .good")).to_contain_text("as version 3")
    assert registry.configuration.get("shared.toml").text == "a = 2\nb = 2\n"


def test_configuration_on_a_phone_and_in_chinese(
    registry: ssgovern.blocking.Registry, open_page: Open
) -> None:
    """On a phone, only scrollable elements are wider than the screen."""
    registry.configuration.publish("phone.json", '{"a": "' + "x" * 300 + '"}')
    registry.configuration.publish("phone.json", "{}", audience=ssgovern.Audience(("a" * 60,) * 9))
    phone = {"viewport": {"width": 375, "height": 700}, "locale": "zh-CN", "color_scheme": "dark"}
    for path in ("/config", "/config/default/default/phone.json"):
        page = open_page(path, **phone)
        assert page.evaluate("document.documentElement.scrollWidth") <= 375
    expect(page.locator("#config-history")).to_contain_text("历史")
    expect(page.locator("#config-trial")).to_contain_text("正在灰度")
    page.locator("#abandon").click()
    page.locator("#ask").get_by_role("button", name="放弃").click()
    page.get_by_role("link", name="编辑").click()
    expect(page.locator("#check")).to_have_text("检查并显示差异")
    assert page.evaluate("document.documentElement.scrollWidth") <= 375


def test_a_zip_file_is_imported(
    registry: ssgovern.blocking.Registry, open_page: Open, tmp_path: Path
) -> None:
    """An import is previewed first, and a file that is not a ZIP gets a clear error."""
    registry.configuration.publish("zipped.yaml", "pool: 1\n")
    file = tmp_path / "config.zip"
    with zipfile.ZipFile(file, "w") as archive:
        archive.writestr("default/zipped.yaml", "pool: 2\n")
        archive.writestr("DEFAULT_GROUP/other.txt", SCRIPT)
    page = open_page("/config")
    page.locator("#import").click()
    page.locator("#zip").set_input_files(file)
    page.locator("#check").click()
    review = page.locator("#review")
    expect(review.locator("ins")).to_have_text("pool: 2")
    expect(review).to_contain_text("default / other.txt")
    page.locator("#publish").click()
    wait_until(lambda: registry.configuration.get("zipped.yaml").version == 2)
    wait_until(lambda: bool(registry.configuration.items("other.txt")))
    assert registry.configuration.get("other.txt").text == SCRIPT


def test_an_item_is_copied(registry: ssgovern.blocking.Registry, open_page: Open) -> None:
    """The copy button previews the change and then opens the destination."""
    registry.configuration.publish("copied.yaml", "pool: 1\n")
    page = open_page("/config/default/default/copied.yaml")
    page.locator("#copy").click()
    page.get_by_label("To namespace").fill("prod")
    page.keyboard.press("Enter")
    expect(page.locator("#review")).to_contain_text("default / copied.yaml")
    page.locator("#publish").click()
    expect(page.locator("#search input[name=ns]")).to_have_value("prod")
    expect(page.locator("#config")).to_contain_text("copied from default/default")


def test_items_are_found_everywhere_and_changed_together(
    site: Site, registry: ssgovern.blocking.Registry, open_page: Open
) -> None:
    """A search covers all nodes' shards; ticks last across searches, for all four actions."""
    names = [f"db-{n:02}.yaml" for n in range(52)]
    with ssgovern.blocking.connect(site.cluster.addresses, namespace="uat", timeout=60.0) as uat:
        for n, name in enumerate(names):
            uat.configuration.publish(name, "host: redis-old\n", group=f"g{n % 2}")
    page = open_page("/config?ns=default&text=REDIS-old")
    rows = page.locator("#config tr")
    page.get_by_role("link", name="Search all namespaces").click()
    expect(rows).to_have_count(50)
    page.locator("#next").click()
    expect(rows.locator("a.name")).to_have_text(["db-49.yaml", "db-51.yaml"])
    page.locator("[data-tick-all]").check()
    page.locator("#replace-ticked").click()
    page.get_by_label("Replace", exact=True).fill("redis-old")
    page.get_by_label("With", exact=True).fill("redis-new")
    page.keyboard.press("Enter")
    expect(page.locator("#review ins")).to_have_text(["host: redis-new"] * 2)
    page.locator("#publish").click()
    expect(page.locator("#toasts")).to_contain_text("Items published: 2")

    def tick(*parts: str) -> None:
        for part in parts:
            page.locator("#q").fill(part)
            expect(rows.locator("a.name")).to_have_text([f"db{part}.yaml"])
            rows.get_by_role("checkbox").check()

    page.locator("#text").fill("redis")
    page.locator("#namespace").select_option("uat")
    page.wait_for_url("**/config?ns=uat*")
    expect(page.locator("#text")).to_have_value("redis")
    expect(page.locator("#group option")).to_have_text(["All groups (52)", "g0 (26)", "g1 (26)"])
    tick("-00", "-51")
    page.locator("#copy-ticked").click()
    page.get_by_label("To namespace").fill("uat2")
    page.keyboard.press("Enter")
    expect(page.locator("#destination")).to_contain_text("Did you mean uat?")
    page.locator("#publish").click()
    expect(rows).to_have_count(2)
    expect(page.locator("#ticked")).to_be_hidden()

    tick("-51")
    page.locator("#export-ticked").click()
    with page.expect_download() as download:
        page.locator("#download").click()
    with zipfile.ZipFile(download.value.path()) as archive:
        assert archive.read("g1/db-51.yaml") == b"host: redis-new\n"
    page.get_by_role("link", name="Cancel").click()
    tick("-00")
    page.locator("#delete-ticked").click()
    expect(page.locator("#review h2")).to_have_text(["uat2 / g0 / db-00.yaml"])
    page.locator("#publish").click()
    expect(page.locator("#config-empty")).to_contain_text("other namespaces or groups: 1")


def test_the_editor_highlights_indents_searches_and_marks_errors(
    registry: ssgovern.blocking.Registry, open_page: Open
) -> None:
    """The editor works under the console's policy, which would otherwise log an error."""
    if not files("ssgovern.capabilities.configuration.console").joinpath("static/ace.js").is_file():
        pytest.skip("this build has no editor: install npm, and run scripts/fetch_editor.py")
    registry.configuration.publish("typed.yaml", "# pools\nredis: 'old'\n")
    page = open_page("/config?text=redis%3A+%27old")
    page.get_by_role("link", name="Edit").click()
    expect(page.locator(".ace_comment")).to_have_text("# pools")
    expect(page.locator(".ace_gutter-active-line")).to_have_text("2")
    page.keyboard.press("Control+End")
    page.keyboard.type("pool:\nsize: 3\nname: a: b")
    expect(page.locator(".ace_gutter-cell.ace_error")).to_have_text("5")
    for _ in ": b":
        page.keyboard.press("Backspace")
    page.keyboard.insert_text("订单")
    page.keyboard.press("Control+f")
    page.keyboard.type("pool")
    expect(page.locator(".ace_search_counter")).to_contain_text("of 2")
    page.locator("#check").click()
    page.locator("#publish").click()
    expect(page.locator("#text")).to_have_value("redis: 'old")
    typed = "# pools\nredis: 'old'\npool:\n  size: 3\n  name: a订单"
    assert registry.configuration.get("typed.yaml").text == typed


def test_a_draft_outlives_its_tab_and_a_publish(
    registry: ssgovern.blocking.Registry, open_page: Open
) -> None:
    """A closed tab's edit comes back; a line that both changed must be settled by hand."""
    registry.configuration.publish("draft.txt", "a\nb\n")
    first = open_page("/config/default/default/draft.txt")
    first.locator("#edit").click()
    first.wait_for_load_state()
    first.locator("textarea[name=content]").fill("mine\nb\n")
    page = first.context.new_page()
    address = first.url
    first.close()
    registry.configuration.publish("draft.txt", "theirs\nb\nc\n")
    page.goto(address)
    content = page.locator("textarea[name=content]")
    expect(content).to_have_value("mine\nb\n")
    expect(page.locator("#draft")).to_contain_text("newer version")
    page.locator("#check").click()
    page.locator("#merge").click()
    expect(page.locator("#review .fault")).to_contain_text("line 1: both edits")
    assert content.input_value().endswith("=\ntheirs\n>>>>>>> published meanwhile\nb\nc\n")
    content.fill("ours\nb\nc\n")
    page.locator("#check").click()
    page.locator("#publish").click()
    expect(page.locator("#config-content")).to_contain_text("ours")
    assert page.evaluate("localStorage.length") == 0


def test_a_tab_whose_draft_was_replaced_asks_before_it_closes(open_page: Open) -> None:
    """The storage holds one draft of an item, so the other tab's edit exists only on its page."""
    first = open_page("/config")
    tabs = (first, first.context.new_page())
    for at, page in enumerate(tabs):
        page.goto(first.url.partition("/config")[0] + "/config/edit?item=twice.txt")
        page.locator("textarea[name=content]").fill(f"edit {at}")
    asks = "!dispatchEvent(new Event('beforeunload', {cancelable: true}))"
    first.wait_for_function("() => Object.values(localStorage)[0].includes('edit 1')")
    assert [page.evaluate(asks) for page in tabs] == [True, False]


@dataclass
class Pool:
    size: int


def test_the_page_shows_which_version_programs_use_and_reject(
    registry: ssgovern.blocking.Registry, open_page: Open, shot: Shot
) -> None:
    """The page shows live which versions programs use or reject, with the reason as text."""
    registry.configuration.publish("pool.yaml", "size: 1")
    page = open_page("/config/default/default/pool.yaml")
    panel = page.locator("#config-followers")
    expect(panel).to_contain_text("No running program")
    pool = registry.config("pool.yaml", Pool)
    expect(panel).to_contain_text("1 on version 1")

    registry.configuration.publish("pool.yaml", "size: <b>many</b>")
    expect(panel).to_contain_text("1 rejected an update")
    expect(panel).to_contain_text("<b>many</b>")
    shot(page, "config-followers")
    found = page.request.get(
        f"{page.url.partition('/config')[0]}/api/v1/namespaces/default/config/default/pool.yaml/followers"
    )
    assert found.json()["versions"] == [{"version": 1, "followers": 1}]

    registry.configuration.publish("pool.yaml", "size: 3")
    expect(panel).to_contain_text("1 on version 3")
    expect(panel).not_to_contain_text("rejected")
    pool.close()
