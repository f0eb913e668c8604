"""Makes the site from the repository's Markdown files, at the paths that they have there.

Relative links therefore work in both places, and MkDocs checks all of them. The README is the home page.
"""

import os
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).parents[2]
FOLDERS = ("ctl", "deploy", "docs", "examples", "gossip", "node", "shoal", "tests", "tools")
_GROUP = re.compile(r"^### (.+)$", re.MULTILINE)
_PAGE_LINK = re.compile(r"\[([^]]+)\]\(([^):#]+\.md)\)")
_LINK_TARGET = re.compile(r"\]\(([^):#\s]+)")


def on_config(config: MkDocsConfig) -> None:
    """Takes the navigation from the groups of links under "Documentation" in the README."""
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    _, *groups = _GROUP.split(readme.split("\n## Documentation\n")[1].partition("\n## ")[0])
    config.nav = [{"Home": "README.md"}]
    for group, text in zip(groups[::2], groups[1::2], strict=True):
        config.nav.append({group: [{title: path} for title, path in _PAGE_LINK.findall(text)]})


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Returns the theme's files, all pages, and the images and source files that they link to."""
    pages = [*ROOT.glob("*.md"), *(page for folder in FOLDERS for page in (ROOT / folder).rglob("*.md"))]
    pages = [page for page in pages if not page.is_symlink()]  # their relative links hold only at the target
    linked = [page.parent / path for page in pages for path in _LINK_TARGET.findall(page.read_text("utf-8"))]
    paths = {os.path.relpath(path, ROOT) for path in (*pages, *linked) if path.is_file()}
    own = [
        File(path, str(ROOT), config.site_dir, config.use_directory_urls)
        for path in sorted({*paths, *config.extra_css})
        if not path.startswith("..")
    ]
    return Files([*(file for file in files if file.src_dir != config.docs_dir), *own])


def on_page_content(html: str, page: Page, **_: object) -> str:
    """Unescapes pipes in tables' code spans, as GitHub does, and ranks the directives higher in searches."""
    if page.file.src_uri == "docs/reference/directives.md":  # their names are in long tables, not in headings
        page.meta["search"] = {"boost": 3}
    return re.sub(r"<td.*</td>", lambda cell: cell[0].replace("\\|", "|"), html)
