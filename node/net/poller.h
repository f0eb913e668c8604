/* See system.pxd. Functions that fail return -1 and set errno. */

#include <poll.h>
#include <stdlib.h>

#include "../base/platform.h"

#ifndef SHOAL_PORTABLE

#include <sys/epoll.h>

typedef int Poller;

static inline int open_poller(Poller *poller) {
    return (*poller = epoll_create1(EPOLL_CLOEXEC)) < 0 ? -1 : 0;
}

static inline void close_poller(Poller poller) {
    close(poller);
}

static inline int poller_descriptor(Poller poller) {
    return poller;
}

static inline int poll_for(Poller poller, int operation, int fd, uint32_t events) {
    struct epoll_event event = {.events = events, .data = {.u64 = (uint32_t) fd}};
    return epoll_ctl(poller, operation, fd, &event);
}

static inline int list_polled(Poller poller, struct pollfd **list) {
    if (!(*list = malloc(sizeof **list))) return -1;
    **list = (struct pollfd) {.fd = poller, .events = POLLIN};
    return 1;
}

#else

/* The same on poll(2), which takes time for each descriptor, whether it is ready or not.

A wait polls a copy of the entries, because other threads may change them meanwhile. A change ends the wait, and the events
of a changed entry are dropped: they are reported again if they still apply. Only one thread at a time waits with a timeout. */

#include <errno.h>
#include <string.h>

enum { EPOLL_CTL_ADD = 1, EPOLL_CTL_DEL, EPOLL_CTL_MOD };
enum { POLLED_MAX = 10240 }; /* in one call on macOS, with our alarm */

#define EPOLLIN POLLIN
#define EPOLLOUT POLLOUT
#define EPOLLERR POLLERR
#define EPOLLHUP POLLHUP
#ifdef POLLRDHUP
#define EPOLLRDHUP POLLRDHUP
#else
#define EPOLLRDHUP POLLHUP /* macOS reports it, if asked, as soon as the peer has closed its side */
#endif
#define EPOLLEXCLUSIVE 0 /* all pollers of the descriptor wake up */
#define EPOLLONESHOT (1u << 30)

typedef union {
    int fd;
} epoll_data_t;

struct epoll_event {
    uint32_t events;
    epoll_data_t data;
};

typedef struct {
    enum { ENTRY_ABSENT, ENTRY_POLLED, ENTRY_SPENT /* its one shot */ } state;
    uint32_t events;
    uint64_t change; /* the poller's `changes` when it was last changed */
} PollEntry;

typedef struct {
    pthread_mutex_t mutex; /* guards the fields below */
    PollEntry *entries;    /* by descriptor */
    int capacity;
    int first; /* where the next list begins, so that all get their turn if more are ready than a wait returns */
    uint64_t changes;
    Alarm changed;
    int must_ring, has_rung;
} *Poller;

static inline int open_poller(Poller *opened) {
    Poller poller = calloc(1, sizeof *poller);
    if (!poller || create_alarm(&poller->changed)) {
        free(poller);
        return -1;
    }
    pthread_mutex_init(&poller->mutex, NULL);
    *opened = poller;
    return 0;
}

static inline void close_poller(Poller poller) {
    if (!poller) return;
    close_alarm(&poller->changed);
    pthread_mutex_destroy(&poller->mutex);
    free(poller->entries);
    free(poller);
}

static inline int poller_descriptor(Poller poller) {
    (void) poller;
    return -1;
}

static inline int grow_entries(Poller poller, int capacity) {
    PollEntry *entries = realloc(poller->entries, capacity * sizeof *entries);
    if (!entries) return -1;
    memset(entries + poller->capacity, 0, (capacity - poller->capacity) * sizeof *entries);
    poller->entries = entries;
    poller->capacity = capacity;
    return 0;
}

/* Returns errno, or 0. */
static inline int change_entry(Poller poller, int operation, int fd, uint32_t events) {
    if (fd < 0) return EBADF;
    if (fd >= POLLED_MAX - 1) return ENOSPC;
    if (fd >= poller->capacity && grow_entries(poller, 2 * fd + 1)) return ENOMEM;
    if (operation != EPOLL_CTL_ADD && poller->entries[fd].state == ENTRY_ABSENT) return ENOENT;
    poller->entries[fd] = (PollEntry) {operation == EPOLL_CTL_DEL ? ENTRY_ABSENT : ENTRY_POLLED, events, ++poller->changes};
    if (poller->must_ring) {
        ring_alarm(&poller->changed);
        poller->must_ring = 0;
        poller->has_rung = 1;
    }
    return 0;
}

static inline int poll_for(Poller poller, int operation, int fd, uint32_t events) {
    pthread_mutex_lock(&poller->mutex);
    int error = change_entry(poller, operation, fd, events);
    pthread_mutex_unlock(&poller->mutex);
    if (error) errno = error;
    return error ? -1 : 0;
}

/* The caller holds the mutex. If it `will_wait`, the last of the list is the alarm for the next change. */
static inline int copy_entries(Poller poller, struct pollfd **list, int will_wait) {
    int count = 0;
    if (!(*list = malloc((poller->capacity + 1) * sizeof **list))) return -1;
    for (int at = 0; at < poller->capacity; at++) {
        int fd = (poller->first + at) % poller->capacity;
        if (poller->entries[fd].state == ENTRY_POLLED)
            (*list)[count++] = (struct pollfd) {.fd = fd, .events = poller->entries[fd].events & ~EPOLLONESHOT};
    }
    if (will_wait) {
        if (poller->has_rung) reset_alarm(&poller->changed);
        poller->has_rung = 0;
        poller->must_ring = 1;
        (*list)[count++] = (struct pollfd) {.fd = poller->changed.fd, .events = POLLIN};
    }
    return count;
}

static inline int list_polled(Poller poller, struct pollfd **list) {
    pthread_mutex_lock(&poller->mutex);
    int count = copy_entries(poller, list, 1);
    pthread_mutex_unlock(&poller->mutex);
    return count;
}

static inline int epoll_wait(Poller poller, struct epoll_event *events, int most, int timeout_ms) {
    struct pollfd *list;
    int count = 0, will_wait = timeout_ms != 0;
    pthread_mutex_lock(&poller->mutex);
    uint64_t changes = poller->changes;
    int listed = copy_entries(poller, &list, will_wait);
    pthread_mutex_unlock(&poller->mutex);

    int ready = listed < 0 ? -1 : poll(list, listed, timeout_ms), error = errno;

    pthread_mutex_lock(&poller->mutex);
    if (will_wait) poller->must_ring = 0;
    for (int at = 0; ready > 0 && at < listed - will_wait && count < most; at++) {
        PollEntry *entry = &poller->entries[list[at].fd];
        if (!list[at].revents || entry->change > changes) continue;
        if (list[at].revents & POLLNVAL) { /* epoll forgets a closed descriptor too */
            entry->state = ENTRY_ABSENT;
            continue;
        }
        if (entry->events & EPOLLONESHOT) entry->state = ENTRY_SPENT;
        events[count++] = (struct epoll_event) {list[at].revents, {list[at].fd}};
        if (count == most) poller->first = list[at].fd + 1;
    }
    pthread_mutex_unlock(&poller->mutex);
    free(list);
    errno = error;
    return ready < 0 ? -1 : count;
}

#endif
