"""Some requests have a defined outcome only in some states; a request before them creates such a state."""

from random_commands.indexes import writing_of_document
from random_commands.values import Values

_LONGEST_FOR_LCS = 70


def prepared(values: Values, title: str, request: list[bytes]) -> list[list[bytes]]:
    """The request, perhaps changed, after its preparation if it needs one."""
    if title == "lcs" and len(request) > 2:  # its time is the product of the lengths
        one, other = values.element()[:_LONGEST_FOR_LCS], values.element()[:_LONGEST_FOR_LCS]
        return [[b"MSET", request[1], one, request[2], other], request]
    if title.startswith("ft.") and values.random() < 0.5:
        return [writing_of_document(values), request]
    if title == "himport|set" and len(request) > 4 and values.random() < 0.7:
        return [[b"HIMPORT", b"PREPARE", request[3], *(values.element() for _ in request[4:])], request]
    if not values.deterministic:
        return [request]
    if title == "spop" and len(request) == 2:
        request.append(b"1000000")
    elif title == "bitfield" and b"FAIL" in map(bytes.upper, request):
        # If every write fails, Redis extends the string but neither propagates that nor notifies clients.
        request += [b"OVERFLOW", b"WRAP", b"INCRBY", b"u1", b"0", b"1"]
    elif title in ("ts.add", "ts.madd", "ts.incrby", "ts.decrby"):  # their default time is the clock's
        request[:] = [b"100" if argument == b"*" else argument for argument in request]
        options = [*map(bytes.upper, request), b"LABELS"]
        if title.endswith("by") and b"TIMESTAMP" not in options[: options.index(b"LABELS")]:
            request[3:3] = b"TIMESTAMP", b"100"
    elif title == "xadd" and b"*" in request:
        if values.ids_in_future:
            return [[b"XADD", request[1], values.future_id(), b"a", b"1"], request]
        request[request.index(b"*")] = values.new_id()
    elif title[0] == "z" and len(request) > 3 and ("lex" in title or b"BYLEX" in map(bytes.upper, request)):
        # A range of members is only defined if all scores are equal.
        at = 2 if title == "zrangestore" else 1
        source, request[at] = request[at], values.prefix + b"equal scores"
        return [[b"ZUNIONSTORE", request[at], b"1", source, b"WEIGHTS", b"0"], request]
    return [request]
