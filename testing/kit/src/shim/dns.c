/* Resolves each name that ends in ".test" to addresses on loopback, after a delay.
 *
 * This library is preloaded. The file TESTKIT_DNS begins with the delay in milliseconds. Each further line has a name
 * and its addresses. The first line that fits counts, and "*" fits all names. Like the system's resolver with a dead name
 * server, a call blocks its thread for the delay. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { LINE = 256 };

typedef int resolver(const char *, const char *, const struct addrinfo *, struct addrinfo **);

/* Stores the addresses of this name, separated by spaces. */
static void ask(const char *name, char addresses[static LINE]) {
    const char *path = getenv("TESTKIT_DNS");
    FILE *file = path ? fopen(path, "re") : NULL;
    long millis;
    char listed[LINE];
    if (!file || fscanf(file, "%ld", &millis) != 1)
        abort();
    do {
        if (fscanf(file, "%255s %255[^\n]", listed, addresses) != 2)
            abort();
    } while (strcmp(listed, name) != 0 && strcmp(listed, "*") != 0);
    fclose(file);
    struct timespec left = {millis / 1000, millis % 1000 * 1000000};
    while (nanosleep(&left, &left) != 0 && errno == EINTR) {
    }
}

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    resolver *resolve = (resolver *)dlsym(RTLD_NEXT, "getaddrinfo");
    const char *end = name ? strrchr(name, '.') : NULL;
    if (!end || strcmp(end, ".test") != 0)
        return resolve(name, service, hints, found);

    char addresses[LINE], *rest = addresses;
    ask(name, addresses);
    /* glibc frees each entry of a list separately, so its lists can be joined. */
    struct addrinfo **last = found;
    *found = NULL;
    for (const char *address; (address = strsep(&rest, " "));) {
        if (resolve(address, service, hints, last) != 0)
            *last = NULL;
        while (*last)
            last = &(*last)->ai_next;
    }
    return *found ? 0 : EAI_NONAME;
}
