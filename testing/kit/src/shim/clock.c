/* Changes the wall clock of redis-server by an offset in microseconds, or stops it at a fixed time.
 *
 * This library is preloaded. The file TESTKIT_CLOCK contains two words: the offset and its complement, or the
 * time and the same time XOR STOPPED. A reader that sees an incomplete write notices it and reads again.
 * Monotonic clocks do not change, as when an operator or a time server sets the clock of a machine.
 *
 * Valkey 9.1 and later read the time only once per millisecond and add the ticks of the processor's counter,
 * if /proc/cpuinfo shows that this counter is reliable. This library makes that file appear empty, so Valkey
 * reads the time on each use, and a stopped clock stays stopped.
 *
 * The functions use plain system calls. A lookup of the real functions would allocate memory, but the
 * allocator of redis-server reads the time while it starts. For 64-bit Linux. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define STOPPED 0x5555555555555555

static const int64_t *thrown_by;

__attribute__((constructor)) static void find_file(void) {
    const char *path = getenv("TESTKIT_CLOCK");
    if (!path)
        return;
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    void *map = mmap(NULL, 16, PROT_READ, MAP_SHARED, fd, 0);
    if (map == MAP_FAILED)
        abort();
    thrown_by = map;
    close(fd);
}

/* The changed time in microseconds since the epoch, and the remaining nanoseconds. */
static int64_t shown(long *nanos) {
    struct timespec now;
    syscall(SYS_clock_gettime, CLOCK_REALTIME, &now);
    *nanos = now.tv_nsec % 1000;
    int64_t micros = (int64_t)now.tv_sec * 1000000 + now.tv_nsec / 1000;
    while (thrown_by) {
        int64_t by = __atomic_load_n(&thrown_by[0], __ATOMIC_ACQUIRE);
        int64_t check = __atomic_load_n(&thrown_by[1], __ATOMIC_ACQUIRE);
        if (check == ~by)
            return micros + by;
        if (check == (by ^ STOPPED))
            return by;
    }
    return micros;
}

int clock_gettime(clockid_t clock, struct timespec *out) {
    if (clock != CLOCK_REALTIME && clock != CLOCK_REALTIME_COARSE)
        return (int)syscall(SYS_clock_gettime, clock, out);
    long nanos;
    int64_t micros = shown(&nanos);
    out->tv_sec = micros / 1000000;
    out->tv_nsec = micros % 1000000 * 1000 + nanos;
    return 0;
}

int gettimeofday(struct timeval *restrict out, void *restrict zone) {
    (void)zone;
    long nanos;
    int64_t micros = shown(&nanos);
    out->tv_sec = micros / 1000000;
    out->tv_usec = micros % 1000000;
    return 0;
}

time_t time(time_t *out) {
    long nanos;
    time_t seconds = shown(&nanos) / 1000000;
    if (out)
        *out = seconds;
    return seconds;
}

typedef FILE *opening(const char *, const char *);

static FILE *opened(const char *by, const char *path, const char *mode) {
    opening *real = (opening *)dlsym(RTLD_NEXT, by);
    if (!real)
        abort();
    return real(thrown_by && strcmp(path, "/proc/cpuinfo") == 0 ? "/dev/null" : path, mode);
}

FILE *fopen(const char *restrict path, const char *restrict mode) {
    return opened("fopen", path, mode);
}

FILE *fopen64(const char *restrict path, const char *restrict mode) {
    return opened("fopen64", path, mode);
}
