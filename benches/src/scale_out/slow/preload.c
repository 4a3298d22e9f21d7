// Preloaded into a member: slows its monotonic clocks and its timeouts, and delays its syncs. preload.rs builds and controls it.
// It is C because it replaces the variadic `syscall`, through which Rust waits on futexes.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/futex.h>
#include <poll.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define BILLION 1000000000
// About a year. Longer timeouts are left as they are, so that no product overflows.
#define SECONDS_MAX (1 << 25)
// Declares `libc`, the function that this one replaces.
#define ORIGINAL(name) \
  static __typeof__(name) *_Atomic libc; \
  if (!libc) libc = dlsym(RTLD_NEXT, #name)

// The control file. `start_ns`, on the real CLOCK_MONOTONIC, is valid once `is_set` is not 0.
static const struct control {
  int64_t factor, sync_ns, start_ns;
  _Atomic int64_t is_set;
} unmapped, *control = &unmapped;

__attribute__((constructor)) static void map_control(void) {
  const char *path = getenv("SLOW_MOTION_CONTROL");
  int fd = path ? open(path, O_RDONLY) : -1;
  control = mmap(NULL, sizeof *control, PROT_READ, MAP_SHARED, fd, 0);
  if (control == MAP_FAILED) {
    perror("cannot map SLOW_MOTION_CONTROL");
    _exit(1);
  }
  close(fd);
}

static int64_t to_ns(struct timespec time) { return time.tv_sec * (int64_t)BILLION + time.tv_nsec; }
static struct timespec from_ns(int64_t ns) { return (struct timespec){ns / BILLION, ns % BILLION}; }
static int64_t factor(void) { return control->is_set ? control->factor : 1; }
static int is_slow(clockid_t id) { return control->is_set && (id == CLOCK_MONOTONIC || id == CLOCK_MONOTONIC_COARSE); }
static int real_ms(int ms) { return ms <= 0 ? ms : ms > INT_MAX / factor() ? INT_MAX : ms * factor(); }

static struct timespec real_duration(struct timespec time) {
  return time.tv_sec > SECONDS_MAX ? time : from_ns(to_ns(time) * factor());
}

static struct timespec real_deadline(clockid_t id, struct timespec time) {
  if (!is_slow(id) || time.tv_sec > control->start_ns / BILLION + SECONDS_MAX) return time;
  int64_t elapsed = to_ns(time) - control->start_ns;
  return elapsed > 0 ? from_ns(control->start_ns + elapsed * control->factor) : time;
}

int clock_gettime(clockid_t id, struct timespec *time) {
  ORIGINAL(clock_gettime);
  int result = libc(id, time);
  if (result == 0 && is_slow(id)) {
    int64_t elapsed = to_ns(*time) - control->start_ns;
    if (elapsed > 0) *time = from_ns(control->start_ns + elapsed / control->factor);
  }
  return result;
}

int clock_nanosleep(clockid_t id, int flags, const struct timespec *time, struct timespec *left) {
  ORIGINAL(clock_nanosleep);
  int is_deadline = flags & TIMER_ABSTIME;
  struct timespec real = is_deadline ? real_deadline(id, *time) : real_duration(*time);
  int error = libc(id, flags, &real, left);
  if (error == EINTR && left && !is_deadline && left->tv_sec <= SECONDS_MAX) *left = from_ns(to_ns(*left) / factor());
  return error;
}

int nanosleep(const struct timespec *time, struct timespec *left) {
  int error = clock_nanosleep(CLOCK_MONOTONIC, 0, time, left);
  if (error) errno = error;
  return error ? -1 : 0;
}

int epoll_wait(int fd, struct epoll_event *events, int count, int ms) {
  ORIGINAL(epoll_wait);
  return libc(fd, events, count, real_ms(ms));
}

int poll(struct pollfd *fds, nfds_t count, int ms) {
  ORIGINAL(poll);
  return libc(fds, count, real_ms(ms));
}

long syscall(long number, ...) {
  ORIGINAL(syscall);
  // Like libc, this passes on six arguments, however many the call has.
  long args[6];
  va_list list;
  va_start(list, number);
  for (int i = 0; i < 6; i++) args[i] = va_arg(list, long);
  va_end(list);
  struct timespec real;
  int command = args[1] & FUTEX_CMD_MASK;
  if (number == SYS_futex && args[3] && (command == FUTEX_WAIT || command == FUTEX_WAIT_BITSET)) {
    struct timespec time = *(struct timespec *)args[3];
    clockid_t id = args[1] & FUTEX_CLOCK_REALTIME ? CLOCK_REALTIME : CLOCK_MONOTONIC;
    real = command == FUTEX_WAIT ? real_duration(time) : real_deadline(id, time);
    args[3] = (long)&real;
  }
  return libc(number, args[0], args[1], args[2], args[3], args[4], args[5]);
}

static void wait_for_disk(void) {
  struct timespec left = from_ns(control->sync_ns);
  while (control->sync_ns && clock_nanosleep(CLOCK_MONOTONIC, 0, &left, &left) == EINTR) {}
}

int fdatasync(int fd) {
  ORIGINAL(fdatasync);
  wait_for_disk();
  return libc(fd);
}

int fsync(int fd) {
  ORIGINAL(fsync);
  wait_for_disk();
  return libc(fd);
}
