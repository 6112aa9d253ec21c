"""Install npm's `oidc-provider` in .compat/sign_on/."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from pages import INSTALLED

PROVIDER = INSTALLED / "sign_on"


def main() -> None:
    print("==> compat: installing an OpenID Connect provider", flush=True)
    shutil.copytree(Path(__file__).parent / "sign_on", PROVIDER, dirs_exist_ok=True)
    subprocess.run(["npm", "install", "--silent", "--no-audit"], cwd=PROVIDER, check=True)


if __name__ == "__main__":
    main()
