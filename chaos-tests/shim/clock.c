/*
 * Sets the wall clock ahead or back, for processes that do not know about it. All other clocks, and the times of files,
 * stay as they are. CLOCK_REALTIME is ahead by the sum of two numbers of milliseconds:
 *
 *   WALL_CLOCK_AHEAD_MS   in the environment
 *   clock-step            what this symbolic link in the folder POWERCUT_FAULTS points to; it may change at any time
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define BILLION 1000000000LL

static long long ahead;
static char step_link[PATH_MAX + 32];
static int (*real_clock_gettime)(clockid_t, struct timespec *);

__attribute__((constructor)) static void read_ahead(void)
{
    const char *text = getenv("WALL_CLOCK_AHEAD_MS"), *faults = getenv("POWERCUT_FAULTS");
    ahead = text ? strtoll(text, NULL, 10) : 0;
    if (faults)
        snprintf(step_link, sizeof step_link, "%s/clock-step", faults);
    real_clock_gettime = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
}

/* The present step. A process asks for the time so often that the link is read only once in each true second. */
static long long step(time_t second)
{
    static _Atomic time_t read_in;
    static _Atomic long long millis;
    if (read_in != second) {
        char text[32] = "";
        int kept = errno;
        millis = readlink(step_link, text, sizeof text - 1) > 0 ? strtoll(text, NULL, 10) : 0;
        read_in = second;
        errno = kept;
    }
    return millis;
}

int clock_gettime(clockid_t clock, struct timespec *now)
{
    int result = real_clock_gettime ? real_clock_gettime(clock, now) : (int)syscall(SYS_clock_gettime, clock, now);
    if (result == 0 && clock == CLOCK_REALTIME) {
        long long nanos = now->tv_sec * BILLION + now->tv_nsec + (ahead + step(now->tv_sec)) * 1000000;
        now->tv_sec = nanos / BILLION;
        now->tv_nsec = nanos % BILLION;
    }
    return result;
}
