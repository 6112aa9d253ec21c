"""The company's cluster is the west. A link in each direction joins it to a cluster in the east."""

from __future__ import annotations

from faults.eight_faults import WAIT_S_MAX

from company.applications import CALLERS
from company.site import EAST, HOST, NODES, Part, eventually, expect, get
from ssgovern import blocking

_PORTS = {"west": 9051, "east": 9052}
_EXPORT = "default default/search* read,config-read"
_IMPORT = (
    "default default/search* read,register,write,config-read,config-publish",
    "default ssg-sites/* read,register,write",
)


def _answers() -> set[tuple[int, str]]:
    return {get(port, "to/search/1") for port in CALLERS.values() for _ in range(4)}


class SecondSite(Part):
    """The changes alternate between a failover and a failback, and items pass both ways."""

    _changes, _serving = 0, "west"

    def start(self) -> None:
        site, ca = self.site, str(self.site.east / "ca.pem")
        servers = (
            f"server {{ listen {port}; return 200 {name}; }}" for name, port in _PORTS.items()
        )
        site.start("search", site.nginx("search", "\n".join(servers)))
        self._node = site.start("east", f"env -u SS_GOVERN_TLS_CA sh {site.east}/start.sh")
        admin = (site.east.parent / "operator/admin.token").read_text().strip()
        east = blocking.connect(EAST, timeout=WAIT_S_MAX, token=admin, tls=ca)
        self._registries = {"west": site.registry, "east": site.stack.enter_context(east)}
        self._logins = {
            "west": (",".join(NODES), site.ca, site.admin),
            "east": (EAST, ca, admin),
        }
        for name, registry in self._registries.items():
            registry.register("search", host=HOST, port=_PORTS[name], ephemeral=False)
        self._link("west", "east")
        self._link("east", "west")
        eventually(self._check_copy_stays)

    def _token(self, name: str, role: str, *grants: str) -> str:
        nodes, ca, admin = self._logins[name]
        there, rights = (
            f"-s {nodes} --tls-ca {ca}",
            " ".join(f"--grant '{grant}'" for grant in grants),
        )
        self.site.run(f"access roles set {role} {rights} {there}", token=admin)
        return self.site.run(f"access tokens create --role {role} {there}", token=admin).strip()

    def _link(self, here: str, other: str) -> None:
        (nodes, ca, _), (their_nodes, their_ca, _) = self._logins[here], self._logins[other]
        self.site.start(
            f"link-{here}",
            f"ss-govern sites link {other}={their_nodes} --site-tls-ca {other}={their_ca}"
            f" --config search-{other}.txt -s {nodes} --tls-ca {ca}",
            self._token(here, "import", *_IMPORT),
            **{f"SS_GOVERN_SITE_TOKEN_{other.upper()}": self._token(other, "export", _EXPORT)},
        )

    def _check_copy_stays(self) -> None:
        """No fault of the west removes its instance from the east."""
        ports = {instance.port for instance in self._registries["east"].get("search")}
        assert ports == {*_PORTS.values()}, ports

    def _serve_from(self, name: str) -> None:
        self.site.registry.update(
            "search", f"{HOST}:{_PORTS['west']}", enabled=name == "west", any_owner=True
        )
        self._serving = name
        expect(_answers, {(200, name)})

    def _checksums(self) -> list[str]:
        items = (registry.configuration.items("search-") for registry in self._registries.values())
        return [item.version.checksum for listed in items for item in listed]

    def change(self) -> None:
        self._changes += 1
        for name, registry in self._registries.items():
            made = registry.configuration.publish(f"search-{name}.txt", str(self._changes))
        self._serve_from("east" if self._serving == "west" else "west")
        expect(self._checksums, [made.checksum] * 4)

    def check_in_fault(self) -> None:
        answers = _answers()
        assert answers == {(200, self._serving)}, answers
        self._check_copy_stays()

    check_repaired = check_in_fault

    def finish(self) -> None:
        """Calls still fail over once the east has lost its registry."""
        self._serve_from("west")
        self._node.kill()
        self._serve_from("east")
