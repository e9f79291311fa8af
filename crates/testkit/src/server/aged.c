/* Preloaded into a test server, this library dates its start an hour back.
 *
 * A server that has just started grants no lock for some seconds, and the tests start thousands.
 * Redis and Valkey read their start from time(), and nothing else that a lock relies on. So that
 * function is an hour slow until the event loop runs. From then on, all clocks are true. */

#include <stddef.h>
#include <sys/epoll.h>
#include <time.h>

static time_t age_s = 3600;

time_t time(time_t *result) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    time_t seconds = now.tv_sec - age_s;
    if (result) *result = seconds;
    return seconds;
}

int epoll_wait(int poll, struct epoll_event *events, int count, int timeout_ms) {
    age_s = 0;
    return epoll_pwait(poll, events, count, timeout_ms, NULL);
}
