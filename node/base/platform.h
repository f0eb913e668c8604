/* See platform.pxd. Functions that fail return -1 and set errno. */

#ifndef SHOAL_PLATFORM_H
#define SHOAL_PLATFORM_H

#if !defined(__linux__) && !defined(SHOAL_PORTABLE)
#define SHOAL_PORTABLE
#endif

#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

#ifdef __APPLE__
#include <malloc/malloc.h>
#define malloc_usable_size malloc_size
#else
#include <malloc.h>
#endif

typedef struct {
    int fd, writer;
} Alarm;

#ifndef SHOAL_PORTABLE

#include <sys/eventfd.h>

#ifndef RUSAGE_THREAD
#define RUSAGE_THREAD 1 /* hidden without _GNU_SOURCE */
#endif

#define CONDITION_CLOCK CLOCK_MONOTONIC
#define sync_data fdatasync

static inline int create_alarm(Alarm *alarm) {
    alarm->fd = alarm->writer = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    return alarm->fd < 0 ? -1 : 0;
}

static inline void ring_alarm(const Alarm *alarm) {
    eventfd_write(alarm->writer, 1);
}

static inline void reset_alarm(const Alarm *alarm) {
    eventfd_t rings;
    eventfd_read(alarm->fd, &rings);
}

static inline void init_condition(pthread_cond_t *condition) {
    pthread_condattr_t attributes;
    pthread_condattr_init(&attributes);
    pthread_condattr_setclock(&attributes, CONDITION_CLOCK);
    pthread_cond_init(condition, &attributes);
}

static inline void discard_pages(void *start, size_t size) {
    madvise(start, size, MADV_DONTNEED);
}

static inline size_t program_break(void) {
    return (size_t) sbrk(0);
}

static inline void thread_usage(struct rusage *usage) {
    getrusage(RUSAGE_THREAD, usage);
}

#else

#define sync_data fsync
#define CONDITION_CLOCK CLOCK_REALTIME

/* Makes a new descriptor non-blocking, and closes it on exec. */
static inline void prepare_descriptor(int fd) {
    fcntl(fd, F_SETFL, O_NONBLOCK);
    fcntl(fd, F_SETFD, FD_CLOEXEC);
}

static inline int create_alarm(Alarm *alarm) {
    int ends[2];
    if (pipe(ends)) return -1;
    prepare_descriptor(alarm->fd = ends[0]);
    prepare_descriptor(alarm->writer = ends[1]);
    return 0;
}

static inline void ring_alarm(const Alarm *alarm) {
    ssize_t written = write(alarm->writer, "", 1);
    (void) written; /* a full pipe is readable already */
}

static inline void reset_alarm(const Alarm *alarm) {
    char rings[256];
    while (read(alarm->fd, rings, sizeof rings) == (ssize_t) sizeof rings) continue;
}

static inline void init_condition(pthread_cond_t *condition) {
    pthread_cond_init(condition, NULL);
}

/* Outside Linux, MADV_DONTNEED keeps the content, and so the memory. */
static inline void discard_pages(void *start, size_t size) {
    madvise(start, size, MADV_FREE);
}

static inline size_t program_break(void) {
    return 0;
}

static inline void thread_usage(struct rusage *usage) {
    struct timespec used;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &used);
    *usage = (struct rusage) {.ru_utime = {used.tv_sec, used.tv_nsec / 1000}};
}

#endif

static inline void close_alarm(const Alarm *alarm) {
    close(alarm->fd);
    if (alarm->writer != alarm->fd) close(alarm->writer);
}

static inline int wait_at_most(pthread_cond_t *condition, pthread_mutex_t *mutex, int64_t timeout_ns) {
    struct timespec until;
    clock_gettime(CONDITION_CLOCK, &until);
    timeout_ns += until.tv_nsec;
    until.tv_sec += timeout_ns / 1000000000;
    until.tv_nsec = timeout_ns % 1000000000;
    return pthread_cond_timedwait(condition, mutex, &until);
}

#endif
