/* Skews the wall clock of one process (LD_PRELOAD). The file STELE_CLOCK, mapped by both sides, holds by
   how many nanoseconds it is ahead. The monotonic clock is not changed. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define SECOND INT64_C(1000000000)
#define LOOKED_AT_EVERY (SECOND / 10)

static int64_t none;
static volatile int64_t *ahead = &none;

/* Exported, so that a forked process can take a clock of its own. */
__attribute__((constructor)) void stele_map_clock(void) {
    const char *path = getenv("STELE_CLOCK");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0) return;
    void *mapped = mmap(NULL, sizeof *ahead, PROT_READ, MAP_SHARED, file, 0);
    if (mapped != MAP_FAILED) ahead = mapped;
    close(file);
}

static int64_t count(const struct timespec *time) { return time->tv_sec * SECOND + time->tv_nsec; }

static struct timespec moment(int64_t count) { return (struct timespec){count / SECOND, count % SECOND}; }

int clock_gettime(clockid_t clock, struct timespec *now) {
    if (syscall(SYS_clock_gettime, clock, now)) return -1;
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) *now = moment(count(now) + *ahead);
    return 0;
}

int gettimeofday(struct timeval *restrict now, void *restrict zone) {
    struct timespec precise;
    if (clock_gettime(CLOCK_REALTIME, &precise)) return -1;
    *now = (struct timeval){precise.tv_sec, precise.tv_nsec / 1000};
    return 0;
}

time_t time(time_t *now) {
    struct timespec precise;
    clock_gettime(CLOCK_REALTIME, &precise);
    if (now) *now = precise.tv_sec;
    return precise.tv_sec;
}

/* Waits for a wall-clock time wake up at intervals, to notice jumps; POSIX allows spurious wakeups. */
int pthread_cond_timedwait(pthread_cond_t *restrict condition, pthread_mutex_t *restrict mutex,
                           const struct timespec *restrict until) {
    static int (*real)(pthread_cond_t *, pthread_mutex_t *, const struct timespec *);
    if (!real)
        real = (int (*)(pthread_cond_t *, pthread_mutex_t *, const struct timespec *))
            dlsym(RTLD_NEXT, "pthread_cond_timedwait");
    /* glibc sets this bit for condition variables that use the monotonic clock. */
    if (condition->__data.__wrefs & 2) return real(condition, mutex, until);
    struct timespec now, right;
    clock_gettime(CLOCK_REALTIME, &now);
    syscall(SYS_clock_gettime, CLOCK_REALTIME, &right);
    int64_t left = count(until) - count(&now);
    int in_between = left > LOOKED_AT_EVERY;
    struct timespec end = moment(count(&right) + (in_between ? LOOKED_AT_EVERY : left > 0 ? left : 0));
    int result = real(condition, mutex, &end);
    return in_between && result == ETIMEDOUT ? 0 : result;
}
