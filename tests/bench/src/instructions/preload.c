// SPDX-License-Identifier: Apache-2.0
// Is loaded with LD_PRELOAD into each broker that runs under callgrind (instructions.rs). Each SIGUSR2 writes a profile. The first
// one also starts the counting, and from then on the monotonic clock runs SLOWDOWN times slower.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <limits.h>
#include <linux/futex.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>
#include <valgrind/callgrind.h>

static constexpr long SECOND = 1'000'000'000;

static int (*real_clock_gettime)(clockid_t, struct timespec *);
static long (*real_syscall)(long, ...);
static sigset_t signals;
// When the clock became slow, in nanoseconds, or 0.
static _Atomic long slow_since;

// Converts a time of the slow clock to the real time. With the origin 0, converts a duration.
static struct timespec stretch(const struct timespec *time, long origin) {
  __int128 distance = (__int128)time->tv_sec * SECOND + time->tv_nsec - origin;
  __int128 real = origin + (distance > 0 ? distance * SLOWDOWN : 0);
  return (struct timespec){real / SECOND, real % SECOND};
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  int result = real_clock_gettime(clock, time);
  if (slow_since && clock == CLOCK_MONOTONIC) {
    long slow = slow_since + (time->tv_sec * SECOND + time->tv_nsec - slow_since) / SLOWDOWN;
    *time = (struct timespec){slow / SECOND, slow % SECOND};
  }
  return result;
}

// Tokio waits for its timers here.
int epoll_wait(int epoll, struct epoll_event *events, int count, int timeout_ms) {
  if (slow_since && timeout_ms > 0) timeout_ms = timeout_ms < INT_MAX / SLOWDOWN ? timeout_ms * SLOWDOWN : INT_MAX;
  return epoll_pwait(epoll, events, count, timeout_ms, nullptr);
}

// Other threads wait for a futex: parking_lot's with a duration, and those of the standard library until a time.
long syscall(long number, ...) {
  long arguments[6];
  va_list list;
  va_start(list, number);
  for (int index = 0; index < 6; index++) arguments[index] = va_arg(list, long);
  va_end(list);
  struct timespec timeout;
  int operation = arguments[1] & FUTEX_CMD_MASK;
  if (slow_since && number == SYS_futex && arguments[3] && (operation == FUTEX_WAIT || operation == FUTEX_WAIT_BITSET)) {
    timeout = stretch((struct timespec *)arguments[3], operation == FUTEX_WAIT ? 0 : slow_since);
    arguments[3] = (long)&timeout;
  }
  return real_syscall(number, arguments[0], arguments[1], arguments[2], arguments[3], arguments[4], arguments[5]);
}

// jemalloc's background thread waits here. A condition does not tell its clock, but only the real-time clock has passed 10^9 s.
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *time) {
  if (time->tv_sec > 1'000'000'000) return pthread_cond_clockwait(condition, mutex, CLOCK_REALTIME, time);
  struct timespec deadline = slow_since ? stretch(time, slow_since) : *time;
  return pthread_cond_clockwait(condition, mutex, CLOCK_MONOTONIC, &deadline);
}

static void *write_profiles(void *) {
  for (int received; sigwait(&signals, &received) == 0;) {
    if (!slow_since) {
      // Valgrind makes the first append slow, and the broker then appends on other threads for a second. That has to end first.
      sleep(2);
      struct timespec now;
      real_clock_gettime(CLOCK_MONOTONIC, &now);
      slow_since = now.tv_sec * SECOND + now.tv_nsec;
      CALLGRIND_START_INSTRUMENTATION;
    }
    CALLGRIND_DUMP_STATS;
  }
  abort();
}

[[gnu::constructor]] static void start() {
  real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
  real_syscall = dlsym(RTLD_NEXT, "syscall");
  // Valgrind's launcher loads this library too.
  if (!RUNNING_ON_VALGRIND) return;
  // All later threads inherit this mask.
  sigaddset(&signals, SIGUSR2);
  pthread_t thread;
  if (pthread_sigmask(SIG_BLOCK, &signals, nullptr) || pthread_create(&thread, nullptr, write_profiles, nullptr)) abort();
}

// A broker receives a small request with one `recv`. `make check-costs` plants a cost there, to prove that it would notice one.
#if defined PLANT_ALLOCATION || defined PLANT_SYSTEM_CALL
ssize_t recv(int socket, void *buffer, size_t size, int flags) {
  ssize_t received = recvfrom(socket, buffer, size, flags, nullptr, nullptr);
  if (received > 0) {
#ifdef PLANT_ALLOCATION
    void *volatile memory = malloc(1);
    free(memory);
#else
    getppid();
#endif
  }
  return received;
}
#endif
