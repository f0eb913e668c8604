/* See system.pxd. Functions that fail return -1 and set errno. */

#include <arpa/inet.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/uio.h>

#include "../base/platform.h"

#ifndef SHOAL_PORTABLE

#ifndef _GNU_SOURCE
int accept4(int, struct sockaddr *, socklen_t *, int);
#endif

#define SEND_WITH_NEXT MSG_MORE

static inline int accept_nonblocking(int listener, struct sockaddr *address, socklen_t *size) {
    return accept4(listener, address, size, SOCK_NONBLOCK | SOCK_CLOEXEC);
}

#else

#define SEND_WITH_NEXT 0

static inline int accept_nonblocking(int listener, struct sockaddr *address, socklen_t *size) {
    int fd = accept(listener, address, size);
    if (fd >= 0) prepare_descriptor(fd);
    return fd;
}

#endif

#define ADDRESS_BYTES_MAX 64

static inline ssize_t receive_bytes(int fd, char *data, size_t size) {
    return recv(fd, data, size, 0);
}

/* With `with_next`, the kernel may hold the data until the next send, `send_corked`, or for 0.2 s. */
static inline ssize_t send_parts(int fd, struct iovec *parts, int count, int with_next) {
    int flags = MSG_NOSIGNAL | (with_next ? SEND_WITH_NEXT : 0);
    struct msghdr message = {.msg_iov = parts, .msg_iovlen = count};
    return count == 1 ? send(fd, parts->iov_base, parts->iov_len, flags) : sendmsg(fd, &message, flags);
}

/* Setting the option again flushes. A unix socket has no such option, and holds nothing. */
static inline void send_corked(int fd) {
    int on = 1;
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
}

/* A failing accept costs ten times as much as this: it creates a socket first. */
static inline int has_connection(int listener) {
    struct pollfd polled = {.fd = listener, .events = POLLIN};
    return poll(&polled, 1, 0) > 0;
}

static inline char *write_decimal(char *text, unsigned number) {
    if (number >= 10) text = write_decimal(text, number / 10);
    *text = '0' + number % 10;
    return text + 1;
}

/* `127.0.0.1:6379`, `[::1]:6379`; empty for a unix socket. */
static inline void write_address(const struct sockaddr_storage *address, char *text) {
    struct sockaddr_in6 six;
    struct sockaddr_in four;
    memcpy(&six, address, sizeof six);
    memcpy(&four, address, sizeof four);
    if (address->ss_family == AF_INET) {
        for (int part = 0; part < 4; part++) {
            text = write_decimal(text, ntohl(four.sin_addr.s_addr) >> (24 - 8 * part) & 255);
            *text++ = part < 3 ? '.' : ':';
        }
        text = write_decimal(text, ntohs(four.sin_port));
    } else if (address->ss_family == AF_INET6) {
        *text++ = '[';
        text += strlen(inet_ntop(AF_INET6, &six.sin6_addr, text, INET6_ADDRSTRLEN));
        *text++ = ']';
        *text++ = ':';
        text = write_decimal(text, ntohs(six.sin6_port));
    }
    *text = 0;
}

/* Returns a non-blocking descriptor, and writes the peer's address. */
static inline int accept_connection(int listener, char *peer) {
    struct sockaddr_storage address = {0};
    socklen_t size = sizeof address;
    int fd = accept_nonblocking(listener, (struct sockaddr *) &address, &size);
    write_address(&address, peer);
    return fd;
}

static inline void local_address_of(int fd, char *text) {
    struct sockaddr_storage address = {0};
    socklen_t size = sizeof address;
    getsockname(fd, (struct sockaddr *) &address, &size);
    write_address(&address, text);
}
