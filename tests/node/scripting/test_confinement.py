"""Which sections of INFO a text may ask for."""

import pytest

from node.scripting.confinement import info_sections


@pytest.mark.parametrize(
    ("text", "sections"),
    [
        (b"local info = t[info] .. 'information'", b""),
        (b"redis.call('INFO')", b"default"),
        (b"redis.call('Info' , [[CPU]], 'search' ) redis.call('info', 'server')", b"cpu search server"),
        (b"redis.call('INFO', 'search', ARGV[1])", b"all search"),
        (b"local name = 'INFO'", b"all default"),
        (b'commands.call(call, b"INFO", b"memory")', b"memory"),
    ],
)
def test_sections_follow_from_the_strings_after_the_name(text, sections):
    assert sorted(info_sections(text, b"INFO")) == sections.split()
