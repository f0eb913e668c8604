"""A backup as an HTML page: its contents, and the size of each shard."""

from pathlib import Path

from ctl.backup.plan.backup import Manifest
from ctl.core.render import html
from ctl.core.render.formatting import duration, memory, plural, rate


def backup_page(manifest: Manifest, directory: Path) -> str:
    names = {shard.primary: shard.source_address for shard in manifest.shards}
    sizes = [
        (
            each.source_address,
            0.0,
            float(each.size_bytes),
            f"{memory(each.size_bytes)}, {plural(each.keys, 'key')}",
        )
        for each in manifest.shards
    ]
    files = [
        (each.file, each.slots, each.source_role, each.server, duration(each.took_ms), each.sha256)
        for each in manifest.shards
    ]
    parts = [
        html.heading("Complete", "good"),
        html.paragraph(f"{manifest.made_at}, every file verified while it was written."),
        html.figures(
            [
                ("keys", f"{manifest.keys:,}"),
                ("size", memory(manifest.size_bytes)),
                ("took", duration(manifest.took_ms)),
                ("speed", rate(manifest.size_bytes, max(manifest.took_ms, 1) / 1000)),
                ("snapshots started within", f"{manifest.cut_within_ms} ms"),
            ]
        ),
        html.heading("Shards"),
        html.slots({each.primary: each.slot_set for each in manifest.shards}, names),
        html.phases(sizes),
        html.heading("Files"),
        html.table(("file", "slots", "source role", "server", "took", "SHA-256"), files),
        *map(html.paragraph, manifest.notes),
    ]
    return html.page(f"Backup {directory.name}", parts)
