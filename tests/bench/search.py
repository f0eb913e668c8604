"""FT.SEARCH on real text, beside tantivy: the CPU for a query, and the longest wait of another client.

The documents are paragraphs of GCIDE, the GNU Collaborative International Dictionary of English, based
on Webster's of 1913 (GPL; Debian's package dict-gcide). No query is sent twice. tantivy
(`pip install tantivy`) runs in this process on one segment, counts its matches, and loads the same ten rows.
A wait is the CPU time that the server spends between a request and its reply, so other load does not count.
"""

import argparse
import gzip
import random
import re
import select
import socket
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import hiredis
import tables
from start import cpu_s

from node.search.index.schema import STOP_WORDS
from shoal.testing import Node

SCHEMA = "body TEXT id TAG kind TAG head TAG SORTABLE n NUMERIC"
PARAGRAPH_WORDS_MAX = 24  # longer ones are cut up, which gives enough documents
COMMON_WORDS = 40


class Connection:
    def __init__(self, node: Node) -> None:
        self.socket, self._reader = socket.create_connection(("127.0.0.1", node.port)), hiredis.Reader()

    def send(self, *requests: tuple[Any, ...]) -> None:
        self.socket.sendall(b"".join(map(hiredis.pack_command, requests)))

    def reply(self) -> Any:
        while (reply := self._reader.gets()) is False:
            if not (data := self.socket.recv(1 << 20)):
                raise SystemExit("bench: the node has ended")
            self._reader.feed(data)
        if isinstance(reply, hiredis.ReplyError):
            raise reply
        return reply

    def call(self, *request: Any) -> Any:
        self.send(request)
        return self.reply()


def paragraphs(path: Path) -> Iterator[str]:
    for paragraph in gzip.decompress(path.read_bytes()).decode("latin-1").split("\n\n"):
        words = re.findall("[A-Za-z]+", paragraph)
        for start in range(0, len(words), PARAGRAPH_WORDS_MAX):
            yield " ".join(words[start : start + PARAGRAPH_WORDS_MAX])


def fill(client: Connection, texts: list[str]) -> None:
    client.call("FT.CREATE", "i", "SCHEMA", *SCHEMA.split())
    for start in range(0, len(texts), 1000):
        requests = [
            ("HSET", f"d:{n}", "body", text, "id", n, "kind", "ab"[n % 2], "head", text[:20], "n", n)
            for n, text in enumerate(texts[start : start + 1000], start)
        ]
        client.send(*requests)
        for _ in requests:
            client.reply()
    client.call("FT.SEARCH", "i", "first")


def tantivy_of(texts: list[str]) -> Callable[[str, list[str]], float] | None:
    """Returns a function that times words in the field `stemmed` or `exact`, in milliseconds for each."""
    try:
        import tantivy
    except ImportError:
        return None
    schema = tantivy.SchemaBuilder().add_text_field("exact", stored=True)
    index = tantivy.Index(schema.add_text_field("stemmed", tokenizer_name="en_stem").build())
    writer = index.writer(500_000_000, 1)
    for text in texts:
        writer.add_document(tantivy.Document(exact=text, stemmed=text))
    writer.commit()
    writer.wait_merging_threads()
    index.reload()
    searcher = index.searcher()

    def time_ms(field: str, words: list[str]) -> float:
        begin_s = time.process_time()
        for word in words:
            for _, address in searcher.search(index.parse_query(word, [field]), 10, count=True).hits:
                searcher.doc(address)
        return (time.process_time() - begin_s) * 1000 / len(words)

    time_ms("exact", ["first"])
    return time_ms


def request_of(query: str, options: str = "") -> tuple[Any, ...]:
    return ("FT.SEARCH", "i", query, *options.split(), "DIALECT", 2)


class Bench:
    def __init__(self, node: Node) -> None:
        self.pid, self.client, self.other = node.pid, Connection(node), Connection(node)

    def cpu_ms(self, requests: list[tuple[Any, ...]]) -> float:
        begin_s = self._cpu_s()
        for request in requests:
            self.client.call(*request)
        return (self._cpu_s() - begin_s) * 1000 / len(requests)

    def _cpu_s(self) -> float:
        return _cpu_in(self.other.call("INFO", "cpu"))

    def beside(self, request: tuple[Any, ...]) -> tuple[float, float]:
        """Returns the longest wait of another client in ms, and the growth of the peak resident set in MB."""
        Path(f"/proc/{self.pid}/clear_refs").write_text("5")
        before_mb, longest_s = self._peak_mb(), 0.0
        self.client.send(request)
        while not select.select([self.client.socket], [], [], 0)[0]:
            self.other.send(("INFO", "cpu"))
            sent_s = cpu_s(self.pid)
            longest_s = max(longest_s, _cpu_in(self.other.reply()) - sent_s)
        self.client.reply()
        return longest_s * 1000, self._peak_mb() - before_mb

    def _peak_mb(self) -> float:
        return int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{self.pid}/status").read_text())[0]) / 1024


def _cpu_in(info: bytes) -> float:
    return sum(map(float, re.findall(rb"used_cpu_(?:sys|user):([\d.]+)", info)))


def row(name: str, took_ms: float, remark: str = "") -> None:
    print(tables.row(name, f"{took_ms:.2f}", remark), flush=True)


def measure_queries(bench: Bench, texts: list[str], common: list[str]) -> None:
    ids, peer = random.Random(1).sample(range(len(texts)), 1000), tantivy_of(texts)
    print(tables.heading("query", "CPU, ms", ""))
    row("one ID", alone := bench.cpu_ms([request_of(f"@id:{{{n}}}") for n in ids[:500]]))
    took = bench.cpu_ms([request_of(f"@kind:{{{'ab'[n % 2]}}} @id:{{{n}}}") for n in ids[500:]])
    row("one ID and a common tag", took, f"{took / alone:.2f} times the ID alone (goal: 2)")
    for field, options in (("stemmed", ""), ("exact", "VERBATIM")):
        took = bench.cpu_ms([request_of(word, options) for word in common])
        remark = (
            f"{took / peer(field, common):.2f} times tantivy (goal: 2)"
            if peer
            else "tantivy is not installed"
        )
        row(f"top ten for a common word, {field}", took, remark)
    for name, offset, goal in (("top ten", 0, 20), ("the last page", len(texts) - 20, 150)):
        requests = [
            request_of("*", f"SORTBY head {('ASC', 'DESC')[n % 2]} LIMIT {offset + n} 10") for n in range(5)
        ]
        _, grown_mb = bench.beside(requests.pop())
        row(f"{name} by a SORTABLE tag", bench.cpu_ms(requests), f"(goal: {goal}), {grown_mb:.0f} MB")


def measure_waits(bench: Bench, count: int, common: list[str]) -> None:
    print("\n" + tables.heading("query", "longest wait of another client, ms (goal: 10)", ""))
    for name, request in {
        "any of the common words": request_of("|".join(common)),
        "a phrase of common words": request_of(f'"{common[1]} {common[0]}"'),
        "a prefix": request_of("co*"),
        "an infix": request_of("*er*"),
        "a fuzzy word": request_of("%%water%%"),
        "a negated range": request_of(f"-@n:[0 {count // 10}]"),
        "the middle page by a SORTABLE tag": request_of("*", f"SORTBY head LIMIT {count // 2} 10"),
        "top ten by text that is not SORTABLE": request_of("*", "SORTBY body"),
        "10,000 rows": request_of("*", "LIMIT 0 10000"),
        "all keys": request_of("*", f"NOCONTENT LIMIT 0 {count}"),
        "all values of a tag": ("FT.TAGVALS", "i", "id"),
        "FT.DROPINDEX DD": ("FT.DROPINDEX", "i", "DD"),
    }.items():
        begin_s = cpu_s(bench.pid)
        wait_ms, grown_mb = bench.beside(request)
        row(name, wait_ms, f"of {(cpu_s(bench.pid) - begin_s) * 1000:.0f} ms, {grown_mb:.0f} MB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--documents", type=int, default=300_000)
    parser.add_argument("--text", type=Path, default=Path("/usr/share/dictd/gcide.dict.dz"))
    args = parser.parse_args()
    if not args.text.exists():
        print(f"bench: search is skipped, since {args.text} is missing (apt install dict-gcide)")
        return
    texts = list(paragraphs(args.text))[: args.documents]
    counts = Counter(word for text in texts[::10] for word in text.lower().split())
    common = [word for word, _ in counts.most_common() if word.encode() not in STOP_WORDS][:COMMON_WORDS]
    with Node(config={"search-timeout": 0}) as node:
        bench = Bench(node)
        fill(bench.client, texts)
        print(f"{len(texts):,} documents, indexed in {cpu_s(bench.pid):.1f} s")
        measure_queries(bench, texts, common)
        measure_waits(bench, len(texts), common)


if __name__ == "__main__":
    main()
