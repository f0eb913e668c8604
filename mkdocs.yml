# `make docs` builds this. tools/docs/mkdocs_hooks.py supplies the pages and the navigation.
site_name: Shoal
site_dir: build/site
strict: true
hooks: [tools/docs/mkdocs_hooks.py]
extra_css: [tools/docs/site.css]

validation:
  nav: {omitted_files: ignore}
  links: {not_found: warn, anchors: warn, absolute_links: warn, unrecognized_links: warn}

theme:
  name: material
  font: false  # web fonts would be loaded from another host
  features: [navigation.tabs, navigation.top, content.code.copy, search.highlight]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: teal
      toggle: {icon: material/weather-night, name: Switch to dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: teal
      toggle: {icon: material/weather-sunny, name: Switch to light mode}

plugins:
  - search:
      separator: '[\s\-,:;()\[\]"/]+|\.(?!\w)'  # FT.SEARCH is one word

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - sane_lists
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}  # GitHub's anchors
