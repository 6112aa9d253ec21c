"""Writing files for `config render` and `run --config`, and the templates that fill them."""

from __future__ import annotations

import asyncio
import os
import stat
from pathlib import Path

import click
import jinja2
import pytest
from support.config_commands import Command, with_commands
from support.nodes import config_of, run_world, serving

import ssgovern
from ssgovern.capabilities.configuration.commands.files import ConfigFile, ConfigFiles, write_file
from ssgovern.capabilities.configuration.commands.render import Output, Sources
from ssgovern.capabilities.configuration.commands.templating import describe_failure, load_template
from ssgovern_sim.world.runtime import SimRuntime


def test_a_replaced_file_keeps_its_owner_and_mode(tmp_path: Path) -> None:
    """The new file is another inode, with the owner, group and mode of the old one."""
    file = tmp_path / "a.conf"
    file.write_text("old")
    owner = (
        (4242, 4243) if os.geteuid() == 0 else (os.geteuid(), [os.getegid(), *os.getgroups()][-1])
    )
    os.chown(file, *owner)
    file.chmod(0o2750)
    before = file.stat()
    assert write_file(file, b"new", secret=True)
    after = file.stat()
    assert (after.st_uid, after.st_gid, stat.S_IMODE(after.st_mode)) == (*owner, 0o2750)
    assert after.st_ino != before.st_ino
    assert not write_file(file, b"new")
    assert list(tmp_path.iterdir()) == [file]


def test_links_stay_links(tmp_path: Path) -> None:
    """A symbolic link is followed, even if it dangles, and hard links keep sharing the content."""
    (tmp_path / "available").mkdir()
    link, file, twin = tmp_path / "enabled", tmp_path / "available/site", tmp_path / "twin"
    link.symlink_to("available/site")
    write_file(link, b"first", secret=True)
    write_file(link, b"second")
    assert (link.is_symlink(), file.read_text()) == (True, "second")
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    twin.hardlink_to(file)
    write_file(link, b"third")
    assert twin.read_text() == "third"


def test_a_pipe_is_written_to(tmp_path: Path) -> None:
    """A file that is not a regular one is neither read nor replaced."""
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    with open(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK), "rb") as reader:
        write_file(pipe, b"text")
        assert reader.read() == b"text"
    assert pipe.is_fifo()


def test_a_mirrored_file_is_written_when_it_can_be(tmp_path: Path) -> None:
    """A file that cannot be written prevents the start; later, the write is retried."""
    folder = tmp_path / "etc"
    file = ConfigFile("key.der", folder / "key.der")

    async def life(runtime: SimRuntime) -> None:
        told: asyncio.Queue[str] = asyncio.Queue()
        async with (
            serving(config_of(), runtime) as stage,
            ssgovern.connect(f"127.0.0.1:{stage.ready.port}") as registry,
        ):
            files = ConfigFiles(
                registry, "default", [file], told.put_nowait, lambda: told.put_nowait("signal")
            )
            await registry.configuration.publish("key.der", b"\xff1")
            with pytest.raises(click.ClickException, match="its folder does not exist"):
                await files.__aenter__()
            folder.mkdir()
            async with files:
                assert (await told.get()).startswith("wrote")
                folder.rename(tmp_path / "away")
                await registry.configuration.publish("key.der", b"\xff2")
                assert (await told.get()).endswith("retrying")
                folder.mkdir()
                assert [await told.get(), await told.get()] == [f"wrote {file.path}", "signal"]

    run_world(0, life)
    assert file.path.read_bytes() == b"\xff2"


def test_a_failed_check_brings_the_old_file_back(tmp_path: Path) -> None:
    """Rejected content does not stay, and is not reloaded."""
    file, reloads = tmp_path / "a.conf", tmp_path / "reloads"
    output = Output(file, f"grep -q good {file}", f"cat {file} >> {reloads}", 60.0)
    for content, left in ((b"bad", None), (b"good", "good"), (b"worse", "good")):
        if content == b"good":
            output.write(content, secret=False)
        else:
            with pytest.raises(click.ClickException, match="failed with 1"):
                output.write(content, secret=False)
        output.maybe_reload()
        assert (file.read_text() if file.exists() else None) == left
    assert reloads.read_text() == "good"
    assert sorted(tmp_path.iterdir()) == [file, reloads]


def test_a_reload_that_hangs_is_repeated_by_the_next_process(tmp_path: Path) -> None:
    """A reload stays due after a time-out and a restart, although the content is unchanged."""
    file, reloads = tmp_path / "a.conf", tmp_path / "reloads"
    first = Output(file, None, "sleep 600", 0.05)
    first.write(b"a", secret=False)
    with pytest.raises(click.ClickException, match="did not end within"):
        first.maybe_reload()
    for _ in range(2):
        later = Output(file, None, f"echo done >> {reloads}", 60.0)
        later.write(b"a", secret=False)
        later.maybe_reload()
    assert reloads.read_text() == "done\n"


def template_of(folder: Path, source: str) -> jinja2.Template:
    (folder / "t.j2").write_text(source)
    return load_template(folder / "t.j2")


def test_a_key_named_like_a_method_is_a_key(tmp_path: Path) -> None:
    """`a.items` is the key and `a.items()` is the method, also on the same mapping."""
    source = "{{ a.items }} {{ a.keys.get }} {{ a.get('x', 3) }} {{ a.items()|length }}"
    template = template_of(tmp_path, source + " {{ a.values|default(4) }} {{ a.copy is defined }}")
    assert template.render(a={"items": 1, "keys": {"get": 2}}) == "1 2 3 2 4 False"


@pytest.mark.parametrize(
    ("expression", "reason"),
    [
        ("a.values", "'dict object' has no attribute 'values'"),
        ("a['pop']", "'dict object' has no attribute 'pop'"),
        ("a.empty", "the value is null"),
        ("a.word.title", "this is a method"),
        ("a.word + 1", "TypeError: can only concatenate"),
        ("a[a.word]", "'dict object' has no attribute 'hush'"),
    ],
)
def test_a_missing_value_is_a_failure(tmp_path: Path, expression: str, reason: str) -> None:
    """The failure names the line, and quotes nothing if the template reads a secret."""
    template = template_of(tmp_path, f"first\n{{{{ {expression} }}}}")
    with pytest.raises((jinja2.TemplateError, TypeError)) as caught:
        template.render(a={"empty": None, "word": "hush"})
    told = describe_failure(template, caught.value, secret=False)
    assert told.startswith(f"t.j2 line 2: {reason}")
    assert "hush" not in describe_failure(template, caught.value, secret=True)


def test_a_name_that_comes_from_a_secret_is_not_quoted(tmp_path: Path) -> None:
    """A missing source is named only if the template spells its name out."""
    words = (tmp_path / "t.j2", "--out", tmp_path / "out", "--once")

    async def body(command: Command, configuration: ssgovern.Configuration) -> None:
        await configuration.publish("db.yaml", "password: hush", secret=True)
        for source, told in (
            ("text(db.password)", "computed name"),
            ("service(db.password ~ ' *')", "computed name"),
            ("text('none.txt')", "there is no none.txt"),
        ):
            template_of(tmp_path, f"{{% set db = config('db.yaml') %}}{{{{ {source} }}}}")
            with pytest.raises(ssgovern.SsGovernError, match=told) as caught:
                await command("render", *words)
            assert "hush" not in f"{caught.value.message} {caught.value.fields}"

    with_commands(body)


def test_a_template_prints_what_was_typed(tmp_path: Path) -> None:
    """`on` and `1.10` keep their spelling, and remain a boolean and a number in expressions."""
    wanted = {
        "{% for k, v in c.http.items() %}{{ k }} {{ v }};{% endfor %}": "gzip on;etag OFF;",
        "{{ c.lands[0] }} {{ c.lands[0]|default('x') }} {{ c.debug }}": "NO NO True",
        "{{ c.tag }} {{ 'app:' ~ c.tag }} {{ c.tag * 2 }}": "1.10 app:1.10 2.2",
        "{{ c.tiny }}": "0.00001",
        "{{ 1 if c.http.etag else 2 }} {{ c.http.gzip == true }}": "2 True",
        "{{ c.http.gzip is true }} {{ c.http.etag is sameas false }}": "True True",
        "{{ c.http|tojson }} {{ c.http.gzip|lower }}": '{"etag": false, "gzip": true} true',
    }
    template = template_of(tmp_path, "{% set c = config('web.yaml') %}" + "\n".join(wanted))
    item = "http: {gzip: on, etag: OFF}\nlands: [NO]\ndebug: true\ntag: 1.10\ntiny: 0.00001"

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            ssgovern.connect(f"127.0.0.1:{stage.ready.port}") as registry,
        ):
            await registry.configuration.publish("web.yaml", item)
            rendered = await Sources(registry, "default").render(template)
            assert rendered.decode().splitlines() == list(wanted.values())

    run_world(0, life)
