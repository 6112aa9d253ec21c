"""Build the clients of test_clients_in_faults.py in .compat/faults/.

Run install.py, install_spring.py and install_spring_config.py first, whose libraries they use.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

from pages import INSTALLED, ROOT

SOURCES, BUILT = Path(__file__).parent / "faults", INSTALLED / "faults"
_STARTER = re.findall("<version>(.+)</version>", (ROOT / "java/pom.xml").read_text())[0]
_COMMANDS = f"""
mvn -q -B dependency:copy-dependencies -DoutputDirectory=lib -DexcludeGroupIds=ch.qos.logback
javac -proc:none -nowarn -cp 'lib/*' -d classes Clients.java
cp -r ../spring-config/boot3/lib spring && rm spring/spring-cloud-starter-bootstrap-*
cp '{ROOT}/java/target/ss-govern-spring-boot-starter-{_STARTER}.jar' spring
javac -proc:none -nowarn -cp 'spring/*' -d classes SpringClients.java
cd ../go && go build -buildvcs=false -o ../faults/nacos-go ../faults/nacos.go
"""


def main() -> None:
    if not all(map(shutil.which, ("mvn", "javac", "go"))):
        print("==> compat: leaving out the table of faults: mvn, javac or go not found")
        return
    print("==> compat: building the clients for the table of faults", flush=True)
    shutil.rmtree(BUILT, ignore_errors=True)
    shutil.copytree(SOURCES, BUILT)
    subprocess.run(["bash", "-ec", _COMMANDS], cwd=BUILT, check=True)


if __name__ == "__main__":
    main()
