"""pack-wheels.py OUT: packs the distributions of the Python that runs this, and its uv, as a package index in OUT.

It is meant for an environment from conda-forge. The same environment gives the same bytes, so lock files stay valid.
"""

import hashlib
import importlib.metadata
import pathlib
import re
import subprocess
import sys
import sysconfig
import zipfile


def write_wheel(name: str, version: str, metadata: dict[str, str], files: dict[str, bytes]) -> None:
    name = re.sub(r"[-_.]+", "_", name).lower()
    info = f"{name}-{version}.dist-info"
    compiled = any(content.startswith(b"\x7fELF") for content in files.values())
    tag = "py3-none-" + (sysconfig.get_platform().replace("-", "_") if compiled else "any")

    metadata["WHEEL"] = f"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: {tag}\n"
    files |= {f"{info}/{file}": text.encode() for file, text in metadata.items()}
    files[f"{info}/RECORD"] = "".join(f'"{file}",,\n' for file in [*files, f"{info}/RECORD"]).encode()

    path = pathlib.Path(sys.argv[1], name.replace("_", "-"), f"{name}-{version}-{tag}.whl")
    path.parent.mkdir(parents=True, exist_ok=True)
    with zipfile.ZipFile(path, "w") as wheel:
        for file, content in files.items():
            entry = zipfile.ZipInfo(file)
            entry.external_attr = 0o100755 << 16
            wheel.writestr(entry, content)

    write_index(path.parent)


def write_index(folder: pathlib.Path) -> None:
    """Lists the wheels of a distribution, including versions from other environments."""
    page = "<!DOCTYPE html>\n"
    for wheel in sorted(folder.glob("*.whl")):
        digest = hashlib.sha256(wheel.read_bytes()).hexdigest()
        page += f'<a href="{wheel.name}#sha256={digest}">{wheel.name}</a>\n'

    (folder / "index.html").write_text(page)


def pack_distribution(dist: importlib.metadata.Distribution) -> None:
    files = {}
    for file in dist.files or []:
        path = pathlib.Path(str(file.locate()))
        made_by_installer = file.parts[0] == ".." or file.parts[0].endswith(".dist-info") or path.suffix == ".pyc"
        if path.is_file() and not made_by_installer:
            files[str(file)] = path.read_bytes()

    metadata = {file: dist.read_text(file) or "" for file in ("METADATA", "entry_points.txt")}
    write_wheel(dist.name, dist.version, metadata, files)


def pack_uv(program: pathlib.Path) -> None:
    """Packs uv, which conda-forge has only as a program."""
    version = subprocess.check_output([program, "--version"], text=True).split()[1]
    metadata = {"METADATA": f"Metadata-Version: 2.1\nName: uv\nVersion: {version}\n"}
    write_wheel("uv", version, metadata, {f"uv-{version}.data/scripts/uv": program.read_bytes()})


for installed in importlib.metadata.distributions():
    if installed.read_text("RECORD"):
        pack_distribution(installed)
pack_uv(pathlib.Path(sys.prefix, "bin", "uv"))
