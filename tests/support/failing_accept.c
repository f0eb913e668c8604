/* A library to preload: accept fails while the file $ACCEPT_FAULT exists, with the errno that the file holds.
 * Each failure appends a byte to the file $ACCEPT_FAILURES. The connection stays in the queue, as it does when
 * the kernel is short of memory. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int accept4(int listener, void *address, void *size, int flags) {
    char number[16] = {0};
    int file = open(getenv("ACCEPT_FAULT"), O_RDONLY);
    if (file < 0) return (int)syscall(SYS_accept4, listener, address, size, flags);
    if (read(file, number, sizeof number - 1) < 0) abort();
    close(file);
    file = open(getenv("ACCEPT_FAILURES"), O_WRONLY | O_APPEND);
    if (write(file, ".", 1) < 0) abort();
    close(file);
    errno = atoi(number);
    return -1;
}
