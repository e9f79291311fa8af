/* Preloaded into the processes of `cargo xtask slow stress`: puts single threads to sleep at random, as a
 * busy scheduler does. A stop of a whole process keeps the order of its threads, and these do not.
 *
 * Each thread draws its delays from its own generator. That of the first thread follows from
 * REDISMUTEX_DELAY_SEED and the arguments, and that of any other from its parent's. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <pthread.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

/* One in so many calls is delayed. The library makes some system calls without libc, so only the
 * allocations around them can be. */
enum { SYSTEM_CALLS_PER_DELAY = 60, ALLOCATIONS_PER_DELAY = 3000 };
/* A delay is the shortest one, doubled fewer than so many times: 50 us to 26 ms. */
enum { SHORTEST_DELAY_NS = 50000, DOUBLINGS = 10 };

/* Zero in a thread without a seed. The model keeps the first access from allocating. */
static __thread uint64_t state __attribute__((tls_model("initial-exec")));

/* Marsaglia's xorshift, which never reaches zero. */
static uint64_t draw(void) {
  state ^= state << 13;
  state ^= state >> 7;
  state ^= state << 17;
  return state;
}

static void maybe_delay(unsigned calls_per_delay) {
  if (state == 0 || draw() % calls_per_delay != 0) return;
  int saved = errno;
  struct timespec delay = {0, (long)SHORTEST_DELAY_NS << draw() % DOUBLINGS};
  nanosleep(&delay, NULL);
  errno = saved;
}

static void mix(const char *text) {
  for (; *text; text++) state = (state ^ (unsigned char)*text) * 0x100000001b3;
  state |= 1;
}

__attribute__((constructor)) static void seed_first_thread(int count, char **arguments) {
  const char *seed = getenv("REDISMUTEX_DELAY_SEED");
  if (!seed) return;
  mix(seed);
  for (int at = 0; at < count; at++) {
    /* Ports, tokens and temporary paths differ between two runs of one seed. */
    if (!strpbrk(arguments[at], "/0123456789")) mix(arguments[at]);
  }
}

/* Replaces a function whose arguments and result are integers or pointers. The real one is looked
 * up at the start, because a signal handler may be its first caller. */
typedef long Function(long, long, long, long, long, long, long);
#define DELAY(name, calls_per_delay)                                                  \
  static Function *real_##name;                                                       \
  __attribute__((constructor)) static void find_##name(void) {                        \
    real_##name = (Function *)dlsym(RTLD_NEXT, #name);                                \
  }                                                                                   \
  Function delayed_##name __asm__(#name);                                             \
  long delayed_##name(long a, long b, long c, long d, long e, long f, long g) {       \
    if (!real_##name) find_##name();                                                  \
    maybe_delay(calls_per_delay);                                                     \
    long result = real_##name(a, b, c, d, e, f, g);                                   \
    maybe_delay(calls_per_delay);                                                     \
    return result;                                                                    \
  }
#define DELAY_SYSTEM_CALL(name) DELAY(name, SYSTEM_CALLS_PER_DELAY)

DELAY(malloc, ALLOCATIONS_PER_DELAY)
DELAY_SYSTEM_CALL(connect)
DELAY_SYSTEM_CALL(epoll_wait)
DELAY_SYSTEM_CALL(fork)
DELAY_SYSTEM_CALL(kill)
DELAY_SYSTEM_CALL(poll)
DELAY_SYSTEM_CALL(recv)
DELAY_SYSTEM_CALL(send)
DELAY_SYSTEM_CALL(sigaction)
/* Rust waits for its mutexes and channels through this. */
DELAY_SYSTEM_CALL(syscall)
DELAY_SYSTEM_CALL(waitpid)
DELAY_SYSTEM_CALL(write)

struct Start {
  void *(*function)(void *);
  void *argument;
  uint64_t seed;
};

static void *start_thread(void *boxed) {
  struct Start start = *(struct Start *)boxed;
  free(boxed);
  state = start.seed;
  /* A thread that starts late is the commonest race of all. */
  maybe_delay(4);
  return start.function(start.argument);
}

int pthread_create(pthread_t *thread, const pthread_attr_t *attributes, void *(*function)(void *),
                   void *argument) {
  __typeof__(pthread_create) *real = dlsym(RTLD_NEXT, "pthread_create");
  struct Start *start = malloc(sizeof *start);
  if (!start) return EAGAIN;
  /* The odd factor moves the child away from its parent's next draws. */
  *start = (struct Start){function, argument, draw() * 0x9e3779b97f4a7c15};
  int error = real(thread, attributes, start_thread, start);
  if (error) free(start);
  return error;
}
