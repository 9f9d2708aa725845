"""Builds and runs the programs in the last release's manual with this tree, after the steps in upgrades.toml.

`.ci/compat manual` unpacks the release and runs this. languages.py knows how to build and run each program.
"""

import argparse
import re
import sys
import tomllib
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from languages import C, Failure, Language, Program, Python, Rust, Scene

UPGRADES = Path(__file__).with_name("upgrades.toml")
LANGUAGES: dict[str, type[Language]] = {"rust": Rust, "c": C, "python": Python}
BLOCK = re.compile(r"^( *)```([^\n]*)\n(.*?)^\1```$", re.MULTILINE | re.DOTALL)


@dataclass(frozen=True)
class Upgrade:
    program: str
    step: str
    old: str
    new: str


def read_manual(release: Path) -> dict[str, Program]:
    """Returns each block of code by its name, such as `docs/guide.md rust 2`."""
    pages = [release / "README.md", *sorted(release.glob("docs/*.md")), *sorted(release.glob("crates/*/README*.md"))]
    programs = {}
    for page in pages:
        counts: Counter[str] = Counter()
        for _, fence, source in BLOCK.findall(page.read_text()):
            tag, *attributes = fence.split(",")
            counts[tag] += 1
            name = f"{page.relative_to(release)} {tag} {counts[tag]}"
            programs[name] = Program(name, tag, source, is_no_run="no_run" in attributes)
    return programs


def read_upgrades(programs: dict[str, Program]) -> list[Upgrade]:
    upgrades = [Upgrade(**entry) for entry in tomllib.loads(UPGRADES.read_text()).get("upgrade", [])]
    for upgrade in upgrades:
        program = programs.get(upgrade.program)
        if program is None or not any(program.tag in language.tags for language in LANGUAGES.values()):
            raise Failure(f"{UPGRADES.name}: the manual has no program `{upgrade.program}`")
        if upgrade.old not in program.source:
            raise Failure(f"{UPGRADES.name}: `{upgrade.program}` does not contain {upgrade.old!r}")
    return upgrades


def upgraded(program: Program, upgrades: list[Upgrade]) -> Program:
    source = program.source
    for upgrade in upgrades:
        if upgrade.program == program.name:
            source = source.replace(upgrade.old, upgrade.new)
    return program._replace(source=source)


def check(scene: Scene, upgrades: list[Upgrade]) -> None:
    """Fails unless the scene passes with all of its upgrade steps, and fails without any one of them."""

    def play(steps: list[Upgrade]) -> None:
        scene.play(*(upgraded(program, steps) for program in scene.programs))

    own = [upgrade for upgrade in upgrades if any(upgrade.program == program.name for program in scene.programs)]
    play(own)
    for index, upgrade in enumerate(own):
        try:
            play(own[:index] + own[index + 1 :])
        except Failure:
            print(f"`{upgrade.program}` needs this step: {upgrade.step}")
        else:
            raise Failure(f"{UPGRADES.name}: `{upgrade.program}` also runs without this step: {upgrade.step}")


def check_all(release: Path, language: Language) -> None:
    manual = read_manual(release)
    programs = {name: program for name, program in manual.items() if program.tag in language.tags}
    if not programs:
        raise Failure(f"the manual in {release} has no block of {', '.join(language.tags)}")
    upgrades = read_upgrades(manual)
    scenes = language.scenes(programs)
    if left_out := programs.keys() - {program.name for scene in scenes for program in scene.programs}:
        raise Failure(f"languages.py has no scene for {sorted(left_out)}")

    failures = 0
    for scene in scenes:
        try:
            check(scene, upgrades)
        except Failure as failure:
            failures += 1
            print(f"FAILED: {', '.join(program.name for program in scene.programs)}\n{failure}\n", file=sys.stderr)
    if failures:
        raise Failure(f"{failures} of {len(scenes)} scenes; mend the tree, or the steps in {UPGRADES}")
    print(f"the manual's {len(programs)} blocks of {', '.join(language.tags)} pass")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", type=Path, help="the unpacked release")
    parser.add_argument("work", type=Path, help="a folder for the programs and their builds")
    parser.add_argument("language", choices=LANGUAGES)
    arguments = parser.parse_args()
    work = arguments.work.absolute() / arguments.language
    work.mkdir(parents=True, exist_ok=True)
    try:
        check_all(arguments.release, LANGUAGES[arguments.language](work))
    except Failure as failure:
        sys.exit(f"FAILED: {failure}")


if __name__ == "__main__":
    main()
