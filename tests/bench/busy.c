/* Clients that each send the next pipeline as soon as the last is answered. One thread, on 127.0.0.1.
 *
 *     cc -O2 -o busy busy.c    (safety.py does that)
 *     ./busy SECONDS CLIENTS LINES PORT PIPELINE [PORT PIPELINE]...
 *
 * The clients are spread over the ports. Each ##### in a pipeline becomes a random number, and its replies have LINES lines.
 * Prints the number of pipelines, then their median and p99 in microseconds. Fails at an error reply. */
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>

enum { TIMES_MAX = 1 << 24, EVENTS_MAX = 64 };

typedef struct {
    int fd, lines;
    const char *pipeline;
    double sent_us;
} Client;

static double now_us(void) {
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return t.tv_sec * 1e6 + t.tv_nsec / 1e3;
}

static void send_next(Client *client) {
    static char request[1 << 17];
    size_t size = strlen(strcpy(request, client->pipeline));
    for (char *at = request; (at = strchr(at, '#')); at++) *at = '0' + rand() % 10;
    client->lines = 0, client->sent_us = now_us();
    if (write(client->fd, request, size) != (ssize_t) size) exit(1);
}

static int compare(const void *a, const void *b) { return (*(float *) a > *(float *) b) - (*(float *) a < *(float *) b); }

int main(int argc, char **argv) {
    static char replies[1 << 16];
    static float took_us[TIMES_MAX];
    struct epoll_event events[EVENTS_MAX];
    int active = atoi(argv[2]), lines = atoi(argv[3]), poller = epoll_create1(0), yes = 1, count = 0;
    Client *clients = calloc(active, sizeof *clients);
    srand(getpid());
    for (int i = 0; i < active; i++) {
        char **target = argv + 4 + 2 * (i % ((argc - 4) / 2));
        struct sockaddr_in address = {AF_INET, htons(atoi(target[0])), {htonl(INADDR_LOOPBACK)}};
        clients[i].fd = socket(AF_INET, SOCK_STREAM, 0), clients[i].pipeline = target[1];
        if (connect(clients[i].fd, (struct sockaddr *) &address, sizeof address)) return perror("connect"), 1;
        setsockopt(clients[i].fd, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes);
        epoll_ctl(poller, EPOLL_CTL_ADD, clients[i].fd, &(struct epoll_event) {EPOLLIN, {&clients[i]}});
    }
    double end_us = now_us() + atof(argv[1]) * 1e6;
    for (int i = 0; i < active; i++) send_next(&clients[i]);
    while (active) {
        int ready = epoll_wait(poller, events, EVENTS_MAX, 30000);
        if (ready <= 0) return fputs("no reply\n", stderr), 1;
        while (ready--) {
            Client *client = events[ready].data.ptr;
            ssize_t size = read(client->fd, replies, sizeof replies);
            if (size <= 0 || memchr(replies, '-', size)) return fprintf(stderr, "%.*s\n", (int) size, replies), 1;
            for (char *at = replies; (at = memchr(at, '\n', replies + size - at)); at++) client->lines++;
            if (client->lines < lines) continue;
            took_us[count++] = now_us() - client->sent_us;
            if (now_us() < end_us && count < TIMES_MAX / 2) send_next(client);
            else active--;
        }
    }
    qsort(took_us, count, sizeof *took_us, compare);
    printf("%d %.1f %.1f\n", count, took_us[count / 2], took_us[count * 99L / 100]);
}
