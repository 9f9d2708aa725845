/* LD_PRELOAD loads this file into the child process of a test. There it does what safe Rust cannot. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

/* Forks when the process asks for its parent's id, and returns the result of fork. */
pid_t getppid(void) {
    return fork();
}

/* Sets the wall clock a minute back while the file named by WAKEFUL_SET_BACK exists. */
int gettimeofday(struct timeval *restrict time, void *restrict zone) {
    static int (*real)(struct timeval *, void *);
    const char *file = getenv("WAKEFUL_SET_BACK");
    if (!real)
        *(void **)&real = dlsym(RTLD_NEXT, "gettimeofday");
    int result = real(time, zone);
    if (file && access(file, F_OK) == 0)
        time->tv_sec -= 60;
    return result;
}

/* Makes each poll fail while the file named by WAKEFUL_BLIND exists. The process has no ZeroMQ thread yet, so only the
 * engine polls. */
int epoll_wait(int epoll, struct epoll_event *events, int most, int timeout) {
    static int (*real)(int, struct epoll_event *, int, int);
    const char *file = getenv("WAKEFUL_BLIND");
    if (!real)
        *(void **)&real = dlsym(RTLD_NEXT, "epoll_wait");
    if (file && access(file, F_OK) == 0) {
        errno = EBADF;
        return -1;
    }
    int count = real(epoll, events, most, timeout);
    /* With WAKEFUL_NO_HANG_UPS, the end of a connection shows only as input, as in older versions of gVisor. */
    for (int index = 0; index < count && getenv("WAKEFUL_NO_HANG_UPS"); index++)
        events[index].events &= EPOLLIN | EPOLLOUT;
    return count;
}

/* With WAKEFUL_INTERRUPTED, one poll in three ends as if a signal had come. libzmq's own threads block all signals. */
int poll(struct pollfd *descriptors, nfds_t count, int timeout) {
    static int (*real)(struct pollfd *, nfds_t, int);
    static _Thread_local unsigned seed;
    sigset_t blocked;
    if (!real)
        *(void **)&real = dlsym(RTLD_NEXT, "poll");
    sigprocmask(SIG_BLOCK, NULL, &blocked);
    if (getenv("WAKEFUL_INTERRUPTED") && !sigismember(&blocked, SIGPROF) && rand_r(&seed) % 3 == 0) {
        errno = EINTR;
        return -1;
    }
    return real(descriptors, count, timeout);
}

/* With WAKEFUL_NO_BUFFERS, every other write to a socket fails on average, as if the kernel had no buffers. */
static int lacks_buffers(void) {
    static _Thread_local unsigned seed;
    if (!getenv("WAKEFUL_NO_BUFFERS") || rand_r(&seed) % 2 == 0)
        return 0;
    errno = ENOBUFS;
    return 1;
}

ssize_t send(int socket, const void *bytes, size_t size, int flags) {
    /* With WAKEFUL_NO_DOORBELLS, two of three writes of a single byte fail. */
    static unsigned doorbells;
    if (size == 1 && getenv("WAKEFUL_NO_DOORBELLS") && ++doorbells % 3 != 0) {
        errno = ENOBUFS;
        return -1;
    }
    return lacks_buffers() ? -1 : sendto(socket, bytes, size, flags, NULL, 0);
}

ssize_t sendmsg(int socket, const struct msghdr *message, int flags) {
    static ssize_t (*real)(int, const struct msghdr *, int);
    if (!real)
        *(void **)&real = dlsym(RTLD_NEXT, "sendmsg");
    return lacks_buffers() ? -1 : real(socket, message, flags);
}
