# cython: language_level=3, boundscheck=True, wraparound=False, cdivision=True
"""Loads the rows that FT.SEARCH returns, and encodes its reply.

A row is an `ordering.Ranked`, followed by the other columns below. Nodes send rows to each other.
"""

cimport cython

from node.engine.core.buffer cimport Buffer, append, close
from node.search.index.reading cimport append_head, append_string, strings_bytes

from node.base.steps import joined
from node.resp.encode import format_double
from node.search.budget import REPLY_COPIES
from node.search.index.schema import KEY as KEY_NAME

PARTIAL = b"Not every shard has answered in time, so the results are incomplete"

cdef enum:
    KEY = 2, DOCUMENT, DISTANCE, SCORE, PAYLOAD, SORT_KEY, PAIRS
    EXPLANATION  # only with EXPLAINSCORE

cdef enum:
    STEP_ROWS = 128
    STEP_BYTES = 1 << 18


@cython.final
cdef class Page:
    """Loads and encodes the rows of a reply.

    `returned` has what to read, and its name in the reply; None: everything. The methods raise CommandError.
    """

    cdef object _budget, _highlighter
    cdef list _returned
    cdef bytes _sort_name, _distance_name
    cdef bint _has_content, _has_scores, _has_payloads, _has_sort_keys, _has_explanations

    def __cinit__(self, budget, set flags not None, list returned, bytes sort_name, bytes distance_name, highlighter):
        self._budget, self._returned, self._highlighter = budget, returned, highlighter
        self._sort_name, self._distance_name = sort_name, distance_name
        self._has_content, self._has_scores = b"NOCONTENT" not in flags, b"WITHSCORES" in flags
        self._has_payloads, self._has_sort_keys = b"WITHPAYLOADS" in flags, b"WITHSORTKEYS" in flags
        self._has_explanations = b"EXPLAINSCORE" in flags

    def loaded(self, selection, list ranked not None, explain):
        """Adds the other columns, for as many rows in a step as their size allows. Empties the list."""
        cdef list rows = [], batch
        cdef Py_ssize_t count = STEP_ROWS // 8, size = 0
        ranked.reverse()
        while ranked:
            if size:
                yield
            batch = self._rows(selection, [ranked.pop() for _ in range(min(count, len(ranked)))])
            size = strings_bytes(batch)
            self._budget.charge(REPLY_COPIES * size)
            if explain is not None:
                found = yield from explain([row[DOCUMENT] for row in batch])
                batch = [(*row, explanation) for row, explanation in zip(batch, found)]
            rows += batch
            count = min(count * STEP_BYTES // size + 1, <Py_ssize_t> STEP_ROWS)
        return rows

    cdef list _rows(self, selection, list ranked):
        cdef list docs = [row[DOCUMENT] for row in ranked], rows = [], distances, scores, payloads, values, pairs
        cdef Py_ssize_t at
        if removed := selection.view.removed(docs):
            return self._rows(selection, [row for row in ranked if row[DOCUMENT] not in removed])
        schema = selection.index.schema
        distances = scores = payloads = values = pairs = [None] * len(docs)
        if self._distance_name is not None:
            distances = selection.distances[self._distance_name].scores(docs)
        if self._has_scores:
            scores = selection.scores(docs)
        if self._has_payloads and schema.payload_field is not None:
            payloads = selection.texts(docs, schema.payload_field)
        if self._has_sort_keys and self._sort_name is not None:
            values = selection.values(docs, self._sort_name)
        if self._has_content:
            pairs = self._pairs(selection, schema, docs)
        for at, (is_missing, rank, key, doc) in enumerate(ranked):
            rows.append((is_missing, rank, key, doc, distances[at], scores[at], payloads[at], _sort_key(values[at]), pairs[at]))
        return rows

    cdef list _pairs(self, selection, schema, list docs):
        """Returns the names and values of each document."""
        cdef list returned = self._returned, lists, pairs
        cdef size_t size = 0
        if returned is None:
            returned, lists = [(name, name) for name in <dict?> selection.distances], selection.contents(docs)
            field = schema.by_name.get(self._sort_name)
            if field is not None and (schema.is_json or field.identifier != field.name):
                returned.append((field.name, field.name))
        else:
            lists = [[] for _ in docs]
        if (payload := schema.payload_field) is not None:
            for pairs in lists:
                _drop_field(pairs, payload)
        for name, label in reversed(returned):
            texts = _texts(selection, docs, name)
            size += strings_bytes(texts)
            if size > STEP_BYTES:
                self._budget.check(size)
            for pairs, text in zip(lists, texts):
                if text is None:
                    continue
                if self._returned is None and label in pairs[::2]:
                    # As in Redis, a hash's field gives way to a distance of its name, but not to an alias.
                    if name not in selection.distances:
                        continue
                    _drop_field(pairs, label)
                pairs[:0] = label, text
        if self._highlighter is None:
            return lists
        terms = frozenset(selection.terms)
        return [self._highlighter.apply(schema, terms, pairs) for pairs in lists]

    def encoded(self, encoder, Py_ssize_t total, list rows not None, bint is_partial):
        """Returns the reply. Empties the list on the way: freeing it at once would delay other clients."""
        cdef Buffer out = Buffer(NULL, 0, 0)
        cdef list pieces = []
        cdef bint as_maps = encoder.version == 3
        cdef Py_ssize_t size = 0, columns = 1 + self._has_scores + self._has_payloads + self._has_sort_keys + self._has_content
        rows.reverse()
        try:
            if as_maps:
                _append(&out, b"%5\r\n+attributes\r\n*0\r\n+format\r\n+STRING\r\n+results\r\n")
                append_head(&out, c"*", len(rows))
            else:
                append_head(&out, c"*", 1 + columns * len(rows))
                append_head(&out, c":", total)
            while True:
                for _ in range(min(len(rows), <Py_ssize_t> STEP_ROWS)):
                    if as_maps:
                        append_head(&out, c"%", columns + 1)
                    self._append_row(&out, encoder, rows.pop(), as_maps)
                    if out.size > STEP_BYTES:
                        break
                if as_maps and not rows:
                    _append(&out, b"+total_results\r\n")
                    append_head(&out, c":", total)
                    _append(&out, b"+warning\r\n*1\r\n+%b\r\n" % PARTIAL if is_partial else b"+warning\r\n*0\r\n")
                pieces.append(out.start[:out.size])
                size, out.size = size + out.size, 0
                if (more := REPLY_COPIES * size - self._budget.size_bytes) > 0:  # for the rows of other nodes
                    self._budget.charge(more)
                if not rows:
                    break
                yield
        finally:
            close(&out)
        return pieces[0] if len(pieces) == 1 else (yield from joined(pieces))

    cdef int _append_row(self, Buffer* out, encoder, row, bint as_map) except -1:
        cdef list pairs
        _append(out, b"+id\r\n", as_map)
        append_string(out, row[KEY])
        if self._has_scores:
            _append(out, b"+score\r\n", as_map)
            _append(out, b"*2\r\n", self._has_explanations)
            _append(out, encoder.double(row[SCORE]))
            if self._has_explanations:
                _append_nested(out, row[EXPLANATION])
        if self._has_payloads:
            _append(out, b"+payload\r\n", as_map)
            _append(out, encoder.optional(row[PAYLOAD]))
        if self._has_sort_keys:
            _append(out, b"+sortkey\r\n", as_map)
            _append(out, encoder.optional(row[SORT_KEY]))
        if self._has_content:
            pairs = row[PAIRS]
            _append(out, b"+extra_attributes\r\n", as_map)
            append_head(out, c"%" if as_map else c"*", len(pairs) >> as_map)
            for text in pairs:
                append_string(out, text)
        return _append(out, b"+values\r\n*0\r\n", as_map)


cdef int _drop_field(list pairs, bytes name) except -1:
    cdef Py_ssize_t at
    for at in range(0, len(pairs), 2):
        if pairs[at] == name:
            del pairs[at:at + 2]
            break
    return 0


cdef list _texts(selection, list docs, bytes name):
    if (distances := selection.distances.get(name)) is not None:
        return [None if each is None else b"%.12g" % each for each in distances.scores(docs)]
    return selection.keys(docs) if name == KEY_NAME else selection.texts(docs, name)


cdef inline object _sort_key(value):
    if value is None:
        return None
    return b"$" + value if isinstance(value, bytes) else b"#" + format_double(value)


cdef inline int _append(Buffer* out, bytes encoded, bint is_wanted=True) except -1:
    if is_wanted:
        append(out, <const char*> encoded, len(encoded))
    return 0


cdef int _append_nested(Buffer* out, lines) except -1:
    if isinstance(lines, bytes):
        return append_string(out, lines)
    append_head(out, c"*", len(lines))
    for each in lines:
        _append_nested(out, each)
    return 0
