# cython: language_level=3
"""The crash report: after SIGSEGV, SIGBUS, SIGFPE, SIGILL or abort, the log says where the process was.

crash.h is the signal handler. Forked children inherit it.
"""

import faulthandler
import os
import signal
import sys
import threading


cdef extern from "platform.h":
    pass


cdef extern from "crash.h" nogil:
    ctypedef struct CrashSettings:
        bint is_enabled
        const char* path
        const char* version
        int python_signal
        void (*write_commands)() noexcept nogil

    CrashSettings crash_settings
    void crash_install()
    void crash_prepare_thread()
    void crash_write(const char* text, size_t size)
    void crash_number(const char* before, size_t number, unsigned base)
    void crash_segfault()


cdef bytes _path, _version  # the settings point into them


def install(str path not None, str version not None) -> None:
    """Handles fatal signals from now on. `path` is the log file, or empty for standard output."""
    global _path, _version
    is_installed = _path is not None
    _path, _version = os.fsencode(path), version.encode()
    crash_settings.path, crash_settings.version = _path, _version
    if not is_installed:
        # Python has no public function that writes its stacks from a signal handler, but this handler does.
        faulthandler.register(signal.SIGVTALRM, file=2, all_threads=True)
        crash_settings.python_signal = signal.SIGVTALRM
        crash_install()
        threading.setprofile(_prepare_thread)


def enable(bint is_enabled) -> None:
    """Sets whether a crash is reported. The process dies by its signal either way."""
    crash_settings.is_enabled = is_enabled


def segfault() -> None:
    """Writes to memory that is not writable."""
    crash_segfault()


def _prepare_thread(_frame, _event, _argument):
    """Unblocks the fatal signals in this thread, and gives it a stack on which to report that its own is full.

    A profile function is the only hook that runs in every new thread, also in those of trio and of modules.
    """
    sys.setprofile(None)
    crash_prepare_thread()


cdef void set_command_writer(void (*writer)() noexcept nogil) noexcept nogil:
    """`writer` lists the running commands with `write_text` and `write_number`, inside the signal handler."""
    crash_settings.write_commands = writer


cdef void write_text(const char* text, size_t size) noexcept nogil:
    crash_write(text, size)


cdef void write_number(const char* before, size_t number) noexcept nogil:
    crash_number(before, number, 10)
