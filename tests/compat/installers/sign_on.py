"""Install two OpenID Connect providers in .compat/: npm's `oidc-provider`, and Keycloak."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from harness.pages import INSTALLED

PROVIDER = INSTALLED / "sign_on"
_VERSION = "26.4.7"
KEYCLOAK = INSTALLED / f"keycloak/keycloak-{_VERSION}"
_UNPACK = f"""
mvn -q -B dependency:copy -Dartifact=org.keycloak:keycloak-quarkus-dist:{_VERSION}:tar.gz \\
  -DoutputDirectory=.
tar xf *.tar.gz && rm *.tar.gz
cd {KEYCLOAK.name} && bin/kc.sh build --db=dev-mem >build.log && touch .installed
"""


def main() -> None:
    print("==> compat: installing an OpenID Connect provider", flush=True)
    shutil.copytree(Path(__file__).parents[1] / "sign_on", PROVIDER, dirs_exist_ok=True)
    subprocess.run(["npm", "install", "--silent", "--no-audit"], cwd=PROVIDER, check=True)
    if shutil.which("mvn") and not (KEYCLOAK / ".installed").exists():
        print("==> compat: installing Keycloak", flush=True)
        KEYCLOAK.parent.mkdir(exist_ok=True)
        subprocess.run(["bash", "-ec", _UNPACK], cwd=KEYCLOAK.parent, check=True)


if __name__ == "__main__":
    main()
