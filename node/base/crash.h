/* The handler of fatal signals: writes a report to the log, then lets the signal end the process.

The heap may be corrupt and any lock may be held, so nothing here allocates, uses stdio or takes the GIL. Reading
stacks and requests may fault again: that ends only the current section of the report. The unwinder and dladdr
take the dynamic linker's lock, so they come last, and an alarm ends a report that hangs. */

#ifndef SHOAL_CRASH_H
#define SHOAL_CRASH_H

#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stdint.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#include "platform.h"

enum { CRASH_SIGNALS = 5, CRASH_STACK_BYTES = 1 << 17, CRASH_FRAMES_MAX = 64, CRASH_REPORT_S = 20 };

static const int crash_signals[CRASH_SIGNALS] = {SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGABRT};
static const char *const crash_names[CRASH_SIGNALS] = {"SIGSEGV", "SIGBUS", "SIGFPE", "SIGILL", "SIGABRT"};

typedef struct {
    int is_enabled;
    const char *path;  /* of the log; empty: standard output */
    const char *version;
    int python_signal;  /* whose handler writes the Python stacks to standard error */
    void (*write_commands)(void);
} CrashSettings;

static CrashSettings crash_settings;

static struct sigaction crash_before[CRASH_SIGNALS];

static long crash_thread;  /* the thread that reports; 0: none */
static int crash_signal;
static sigjmp_buf *volatile crash_escape;  /* out of the current section; NULL: there is none */

/* Output. During a report, standard error is the log. */

static void crash_write(const char *text, size_t size) {
    ssize_t written;
    for (; size && (written = write(STDERR_FILENO, text, size)) > 0; size -= (size_t) written)
        text += written;
}

static void crash_text(const char *text) {
    crash_write(text, strlen(text));
}

static void crash_number(const char *before, uint64_t number, unsigned base) {
    char digits[20], *end = digits + sizeof(digits), *at = end;
    do
        *--at = "0123456789abcdef"[number % base];
    while (number /= base);
    crash_text(before);
    crash_write(at, (size_t) (end - at));
}

/* Keeps standard error as descriptor 0. That needs no free descriptor, of which a node may have none. */
static void crash_open_log(void) {
    int log = STDOUT_FILENO;
    dup2(STDERR_FILENO, STDIN_FILENO);
    if (crash_settings.path[0]) {
        close(STDERR_FILENO);
        log = open(crash_settings.path, O_WRONLY | O_APPEND | O_CREAT, 0644);
    }
    dup2(log < 0 ? STDIN_FILENO : log, STDERR_FILENO);
}

/* Threads and the C stack */

#ifndef SHOAL_PORTABLE

#include <link.h>
#include <sys/syscall.h>

static int (*crash_unwind)(int (*each)(void *frame, void *given), void *given);
static uintptr_t (*crash_address_of)(void *frame, int *is_exact);

static void crash_prepare_stacks(void) {
    /* glibc's backtrace() loads the same library; musl has no such function. */
    void *unwinder = dlopen("libgcc_s.so.1", RTLD_NOW);
    if (unwinder) {
        crash_unwind = dlsym(unwinder, "_Unwind_Backtrace");
        crash_address_of = dlsym(unwinder, "_Unwind_GetIPInfo");
    }
}

/* That of the main thread is the process id. */
static long crash_thread_id(void) {
    return syscall(SYS_gettid);
}

/* The function at `address` in an ELF file that is loaded at `base`. Unlike dladdr, this finds static ones. */
static const char *crash_function_in(const char *file, uintptr_t base, uintptr_t address) {
    const ElfW(Ehdr) *header = (const void *) file;
    const ElfW(Shdr) *sections = (const void *) (file + header->e_shoff);
    address -= header->e_type == ET_DYN ? base : 0;
    for (const ElfW(Shdr) *section = sections; section < sections + header->e_shnum; section++) {
        const ElfW(Sym) *symbols = (const void *) (file + section->sh_offset);
        for (size_t at = 0; section->sh_type == SHT_SYMTAB && at < section->sh_size / sizeof(*symbols); at++)
            if (address - symbols[at].st_value < symbols[at].st_size)
                return file + sections[section->sh_link].sh_offset + symbols[at].st_name;
    }
    return NULL;
}

static void crash_write_function(const Dl_info *place, uintptr_t address) {
    int fd = open(place->dli_fname, O_RDONLY);
    size_t size = (size_t) lseek(fd, 0, SEEK_END);
    char *file = mmap(NULL, size, PROT_READ, MAP_PRIVATE, fd, 0);
    const char *name = NULL;
    close(fd);
    if (file != MAP_FAILED && memcmp(file, ELFMAG, SELFMAG) == 0)
        name = crash_function_in(file, (uintptr_t) place->dli_fbase, address);
    crash_text(name ? name : place->dli_sname ? place->dli_sname : "?");
    if (file != MAP_FAILED)
        munmap(file, size);
}

/* Returns whether to stop. */
static int crash_write_frame(void *frame, void *given) {
    int *written = given, is_exact;
    uintptr_t address = crash_address_of(frame, &is_exact);
    Dl_info place;
    /* The first exact address is the one that the signal interrupted. The frames before it are this handler's. */
    if (!address || (!*written && !is_exact))
        return 0;
    address -= !is_exact;  /* a return address is behind its call */
    crash_text("  ");
    if (dladdr((void *) address, &place)) {
        crash_write_function(&place, address);
        crash_text(" in ");
        crash_text(place.dli_fname);
        crash_number("+0x", address - (uintptr_t) place.dli_fbase, 16);
    } else {
        crash_number("0x", address, 16);
    }
    crash_text("\n");
    return ++*written == CRASH_FRAMES_MAX;
}

static void crash_write_c_stack(void) {
    int written = 0;
    if (crash_unwind && crash_address_of)
        crash_unwind(crash_write_frame, &written);
    else
        crash_text("  not available: libgcc_s.so.1 is not installed\n");
}

#else

#include <execinfo.h>

static pthread_t crash_main_thread;

static void crash_prepare_stacks(void) {
    void *address;
    backtrace(&address, 1);
    crash_main_thread = pthread_self();
}

static long crash_thread_id(void) {
    return pthread_equal(pthread_self(), crash_main_thread) ? getpid() : (long) pthread_self();
}

/* It begins with the frames of this handler. */
static void crash_write_c_stack(void) {
    void *addresses[CRASH_FRAMES_MAX];
    backtrace_symbols_fd(addresses, backtrace(addresses, CRASH_FRAMES_MAX), STDERR_FILENO);
}

#endif

/* The report */

static void crash_write_python_stacks(void) {
    struct sigaction action;
    sigaction(crash_settings.python_signal, NULL, &action);
    if (action.sa_handler != SIG_DFL && action.sa_handler != SIG_IGN)  /* Python removes it when it ends */
        action.sa_handler(crash_settings.python_signal);
}

static void crash_section(const char *title, void (*write_it)(void)) {
    sigjmp_buf next_section;
    crash_text(title);
    if (sigsetjmp(next_section, 1)) {
        crash_text("\n  (the rest is not readable)\n");
    } else if (write_it) {
        crash_escape = &next_section;
        write_it();
    }
    crash_escape = NULL;
}

static void crash_report(const char *name, const siginfo_t *info) {
    crash_text("\n=== CRASH REPORT BEGINS ===\nVersion: ");
    crash_text(crash_settings.version);
    crash_number("\nUnix time: ", (uint64_t) time(NULL), 10);
    crash_number("\nProcess: ", (uint64_t) getpid(), 10);
    if (crash_thread == getpid())
        crash_text(", main thread");
    else
        crash_number(", thread ", (uint64_t) crash_thread, 10);
    crash_text("\nSignal: ");
    crash_text(name);
    if (info->si_code > 0) {
        crash_number(", code ", (uint64_t) info->si_code, 10);
        crash_number(", fault address 0x", (uintptr_t) info->si_addr, 16);
    } else {
        crash_number(", sent by process ", (uint64_t) info->si_pid, 10);
    }
    crash_section("\n\nCommands being run:\n", crash_settings.write_commands);
    crash_section("\nPython stacks:\n", crash_write_python_stacks);
    crash_section("\nC stack:\n", crash_write_c_stack);
    crash_text("=== CRASH REPORT ENDS ===\n");
}

static void crash_unblock(int number) {
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, number);
    pthread_sigmask(SIG_UNBLOCK, &signals, NULL);
}

/* Ends the process by the signal of the crash, whichever signal it is called for. */
static void crash_die(int number) {
    (void) number;
    signal(crash_signal, SIG_DFL);
    crash_unblock(crash_signal);
    raise(crash_signal);
    _exit(128 + crash_signal);  /* a container's first process is immune to signals that it sends itself */
}

static void crash_handle(int number, siginfo_t *info, void *context) {
    long thread = crash_thread_id(), reporter = 0;
    int which = 0;
    if (!__atomic_compare_exchange_n(&crash_thread, &reporter, thread, 0, __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST)) {
        if (reporter == thread && crash_escape)
            siglongjmp(*crash_escape, 1);
        if (reporter == thread)
            crash_die(number);
        for (;;)
            pause();  /* until the other thread ends the process */
    }
    crash_signal = number;
    while (crash_signals[which] != number)
        which++;
    if (crash_settings.is_enabled) {
        signal(SIGALRM, crash_die);
        crash_unblock(SIGALRM);
        alarm(CRASH_REPORT_S);
        crash_open_log();
        crash_report(crash_names[which], info);
        dup2(STDIN_FILENO, STDERR_FILENO);
        alarm(0);
    }
    for (int each = 0; each < CRASH_SIGNALS; each++)
        sigaction(crash_signals[each], &crash_before[each], NULL);
    if (crash_before[which].sa_flags & SA_SIGINFO)  /* a sanitizer, which writes a report of its own */
        crash_before[which].sa_sigaction(number, info, context);
    crash_die(number);
}

/* Setting up */

static pthread_key_t crash_stack_key;

static void crash_free_stack(void *start) {
    stack_t none = {.ss_size = CRASH_STACK_BYTES, .ss_flags = SS_DISABLE};
    sigaltstack(&none, NULL);
    munmap(start, CRASH_STACK_BYTES);
}

/* The stack takes no memory until it is used, and is freed when the thread ends. */
static void crash_prepare_thread(void) {
    stack_t stack = {.ss_size = CRASH_STACK_BYTES};
    stack.ss_sp = mmap(NULL, stack.ss_size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (stack.ss_sp != MAP_FAILED) {
        sigaltstack(&stack, NULL);
        pthread_setspecific(crash_stack_key, stack.ss_sp);
    }
    for (int each = 0; each < CRASH_SIGNALS; each++)
        crash_unblock(crash_signals[each]);
}

static void crash_install(void) {
    struct sigaction action = {.sa_sigaction = crash_handle, .sa_flags = SA_SIGINFO | SA_ONSTACK | SA_NODEFER};
    crash_prepare_stacks();
    pthread_key_create(&crash_stack_key, crash_free_stack);
    crash_prepare_thread();
    sigemptyset(&action.sa_mask);
    for (int each = 0; each < CRASH_SIGNALS; each++)
        sigaction(crash_signals[each], &action, &crash_before[each]);
}

static void crash_segfault(void) {
    *(volatile char *) mmap(NULL, 1, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0) = 0;
}

#endif
