/* Resolves each name that ends in ".test" to an address on loopback, after a delay.
 *
 * This library is preloaded. The file TESTKIT_DNS contains the delay in milliseconds, and that address. Like the system's
 * resolver with a dead name server, a call blocks its thread for that long. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

typedef int resolver(const char *, const char *, const struct addrinfo *, struct addrinfo **);

static void ask(char address[static 16]) {
    const char *path = getenv("TESTKIT_DNS");
    FILE *file = path ? fopen(path, "re") : NULL;
    long millis;
    if (!file || fscanf(file, "%ld %15s", &millis, address) != 2)
        abort();
    fclose(file);
    struct timespec left = {millis / 1000, millis % 1000 * 1000000};
    while (nanosleep(&left, &left) != 0 && errno == EINTR) {
    }
}

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    const char *end = name ? strrchr(name, '.') : NULL;
    char address[16];
    if (end && strcmp(end, ".test") == 0) {
        ask(address);
        name = address;
    }
    return ((resolver *)dlsym(RTLD_NEXT, "getaddrinfo"))(name, service, hints, found);
}
