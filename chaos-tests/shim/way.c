/*
 * Cuts a network path, for processes that do not know about it: while the folder POWERCUT_FAULTS holds a file cut-way,
 * connect fails with EHOSTUNREACH for the TCP port in that file, on any address. Existing connections stay open.
 *
 * Also tells proxies who calls: a connection to the /24 of the address OWN_ADDRESS comes from that address. Otherwise,
 * all connections on loopback would come from 127.0.0.1.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

static int (*real_connect)(int, const struct sockaddr *, socklen_t);
static struct sockaddr_in own;

__attribute__((constructor)) static void find_connect(void)
{
    const char *text = getenv("OWN_ADDRESS");
    if (text && inet_pton(AF_INET, text, &own.sin_addr) == 1)
        own.sin_family = AF_INET;
    real_connect = (int (*)(int, const struct sockaddr *, socklen_t))dlsym(RTLD_NEXT, "connect");
}

/* The port that is cut off, or -1. Calls the kernel directly, past the shim of the disk. */
static long cut_port(void)
{
    const char *faults = getenv("POWERCUT_FAULTS");
    char path[PATH_MAX + 32], text[16] = "";
    if (!faults)
        return -1;
    snprintf(path, sizeof path, "%s/cut-way", faults);
    long file = syscall(SYS_openat, AT_FDCWD, path, O_RDONLY | O_CLOEXEC);
    if (file < 0)
        return -1;
    long length = syscall(SYS_read, file, text, sizeof text - 1);
    syscall(SYS_close, file);
    return length > 0 ? strtol(text, NULL, 10) : -1;
}

int connect(int socket, const struct sockaddr *address, socklen_t length)
{
    int kept = errno;
    if (address && address->sa_family == AF_INET && length >= sizeof(struct sockaddr_in)) {
        const struct sockaddr_in *to = (const void *)address;
        if (cut_port() == ntohs(to->sin_port)) {
            errno = EHOSTUNREACH;
            return -1;
        }
        /* This fails for a socket that is bound already, which then keeps its address. */
        if (own.sin_family == AF_INET && ntohl(to->sin_addr.s_addr) >> 8 == ntohl(own.sin_addr.s_addr) >> 8)
            syscall(SYS_bind, socket, &own, sizeof own);
    }
    errno = kept;
    return real_connect ? real_connect(socket, address, length) : (int)syscall(SYS_connect, socket, address, length);
}
