"""Packs this installation of Shoal, with its dependencies, for machines of the same platform.

Each release gets an environment of its own under /opt/shoal-releases, and /opt/shoal links to the one that
nodes start with. A node imports some modules late, so the files of its release must not change under it.
"""

import hashlib
import io
import re
import sys
import tarfile
from collections.abc import Iterator
from contextlib import suppress
from importlib import metadata, resources
from pathlib import Path

from ctl.machines.execute.record import DeployedCluster
from node.base.version import SHOAL_VERSION

PYTHON = f"python{sys.version_info.major}.{sys.version_info.minor}{sys.abiflags}"
LINK, RELEASES = "/opt/shoal", "/opt/shoal-releases"
_PACKAGES = ("ctl", "gossip", "node", "shoal")
_SOURCES = (".c", ".h", ".pxd", ".pyx", ".pyi")


def pack(cluster: DeployedCluster) -> str:
    """Stores this installation with the cluster's record, and returns the release's name."""
    files, digest = dict(sorted([*_own_files(), *_files_of("shoal", set())])), hashlib.sha256()
    for name, path in files.items():
        if path.suffix != ".pyc":
            digest.update(name.encode() + path.read_bytes())
    release = f"{SHOAL_VERSION}-{digest.hexdigest()[:12]}"
    if not archive_of(cluster, release).exists():
        data = io.BytesIO()
        with tarfile.open(fileobj=data, mode="w:gz", compresslevel=1, dereference=True) as archive:
            for name, path in files.items():
                archive.add(path, name)
        cluster.write(archive_of(cluster, release).name, data.getvalue())
    return release


def archive_of(cluster: DeployedCluster, release: str) -> Path:
    return cluster.directory / f"{release}.tar.gz"


def install_script(release: str) -> str:
    """Unpacks the archive on standard input, unless the release is there, and makes it the current one."""
    scripts = [
        each for each in metadata.distribution("shoal").entry_points if each.group == "console_scripts"
    ]
    commands = "\n".join(
        f"printf '#!%s\\nfrom {each.module} import {each.attr}\\n{each.attr}()\\n' $d/bin/python"
        f" > $d/bin/{each.name}; chmod 755 $d/bin/{each.name}"
        for each in scripts
    )
    return f"""umask 022; d={RELEASES}/{release}; packages=$d/lib/{PYTHON}/site-packages
if [ -e $d/complete ]; then cat > /dev/null; else
rm -rf $d; {PYTHON} -m venv --without-pip $d
tar -xzo -C $packages; chmod -R u=rwX,go=rX $d
$d/bin/python -m compileall -qq -j0 $packages
{commands}
$d/bin/shoal-node --version > /dev/null; sync -f $d; touch $d/complete
fi
ln -sfn $d {LINK}.new; mv -T {LINK}.new {LINK}; sync -f $d"""


def _own_files() -> Iterator[tuple[str, Path]]:
    """Found by their folders, since an editable installation does not list them."""
    for package in _PACKAGES:
        folder = Path(str(resources.files(package)))
        for path in folder.rglob("*"):
            if path.is_file() and path.suffix not in _SOURCES:
                yield str(path.relative_to(folder.parent)), path


def _files_of(name: str, seen: set[str]) -> Iterator[tuple[str, Path]]:
    """Those of a distribution and of all that it needs. One that is absent is for another platform."""
    with suppress(metadata.PackageNotFoundError):
        found = metadata.distribution(name)
        if found.name not in seen:
            seen.add(found.name)
            if name == "shoal":
                yield f"shoal-{SHOAL_VERSION}.dist-info/METADATA", _metadata_of(found)
            else:
                inside = [each for each in found.files or () if each.parts[0] != ".."]
                yield from ((str(each), Path(each.locate())) for each in inside)
            for needed in found.requires or ():
                if "extra ==" not in needed:
                    yield from _files_of(re.split(r"[^\w.-]", needed)[0], seen)


def _metadata_of(found: metadata.Distribution) -> Path:
    return next(Path(each.locate()) for each in found.files or () if each.name in ("METADATA", "PKG-INFO"))
