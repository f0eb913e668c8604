"""The commands that change users and directives. On a proxy port they do so for the whole cluster."""

from node.base.eager import in_trio
from node.base.errors import CommandError
from node.config.redis_modules import from_older_form
from node.config.table import FT_CONFIG_NAMES
from node.proxy.commands.survey import Survey, replies_of, sending, surveys
from node.resp.encode import OK
from node.shared_settings.directives import SETTABLE_WITH_REDIS
from node.shared_settings.edits import Edit


async def _change(survey: Survey, edit: Edit, for_others: list[bytes] | None = None) -> bytes:
    """The members that cannot share it get the request `for_others`. Without one, they prevent the change."""
    await in_trio()
    result = await survey.deps.settings.change(survey.client, edit, needs_all=for_others is None)
    if for_others is not None:
        replies_of(await survey.ask(result.left_out, sending(for_others), is_brief=True))
    if result.ends_caller:
        survey.client.close_after_reply()
    return result.reply


@surveys(b"ACL|SETUSER", b"ACL|DELUSER")
async def _change_users(survey: Survey, argv: list[bytes]) -> bytes:
    return await _change(survey, survey.deps.settings.edit_of(survey.command.name, argv[2:]))


@surveys(b"CONFIG|SET")
async def _set(survey: Survey, argv: list[bytes]) -> bytes:
    edit = survey.deps.settings.edit_of(b"CONFIG|SET", argv[2:])
    return await _change(
        survey, edit, argv if {arg.lower() for arg in argv[2::2]} <= SETTABLE_WITH_REDIS else None
    )


@surveys(b"FT.CONFIG")
async def _configure_search(survey: Survey, argv: list[bytes]) -> bytes:
    reply: bytes = survey.command.run(survey.client, argv)
    if argv[1].upper() != b"SET":
        return reply
    name = FT_CONFIG_NAMES[argv[2].upper()]
    edit = survey.deps.settings.edit_of(b"CONFIG|SET", [name, from_older_form(name, argv[3])])
    return await _change(survey, edit, argv)


@surveys(b"ACL|SAVE", b"CONFIG|REWRITE")
async def _save(survey: Survey, _argv: list[bytes]) -> bytes:
    """Every change on this port has been saved already, apart from the operator's files."""
    survey.deps.settings.require_supported()
    if reason := survey.deps.settings.local.save_error:
        raise CommandError(f"ERR This node has unsaved changes: {reason}".encode())
    return OK
