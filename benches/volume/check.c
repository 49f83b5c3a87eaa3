// check FILE: measures a volume with bare loops of write and sync, and prints one line. Exits with 1 if the volume is far from
// LATENCY_US, REQUESTS or MIB, which the compiler's command line defines, and with 2 after an error.
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

enum { BLOCK = 4096, CHUNK = 256 << 10, THREADS = 32, SAMPLES = 201 };
// In seconds. The warm-up uses up the volume's burst.
static const double WARM_UP = 0.1, LENGTH = 0.5;

static _Alignas(BLOCK) char zeros[CHUNK];
static int file;

static double now(void) {
    struct timespec clock;
    clock_gettime(CLOCK_MONOTONIC, &clock);
    return clock.tv_sec + clock.tv_nsec / 1e9;
}

static void commit(int bytes, off_t offset) {
    if (pwrite(file, zeros, bytes, offset) != bytes || fdatasync(file)) err(2, "a write to the volume");
}

static int ascending(const void *a, const void *b) {
    double first = *(const double *)a, second = *(const double *)b;
    return (first > second) - (first < second);
}

static double median_microseconds(void) {
    double times[SAMPLES];
    for (int sample = 0; sample < SAMPLES; sample++) {
        // Or a low limit of requests would count as latency.
        if (1000000 / REQUESTS > LATENCY_US) usleep(1000000 / REQUESTS);
        double begun = now();
        commit(BLOCK, 0);
        times[sample] = (now() - begun) * 1e6;
    }
    qsort(times, SAMPLES, sizeof *times, ascending);
    return times[SAMPLES / 2];
}

struct writer {
    pthread_t thread;
    int bytes, commits;
    off_t offset;
    // It counts the commits that end within LENGTH from here.
    double from;
};

static void *write_on(void *argument) {
    struct writer *writer = argument;
    for (;;) {
        commit(writer->bytes, writer->offset);
        double time = now();
        if (time >= writer->from + LENGTH) return NULL;
        writer->commits += time >= writer->from;
    }
}

static double commits_per_second(int bytes) {
    struct writer writers[THREADS];
    double from = now() + WARM_UP, commits = 0;
    for (int at = 0; at < THREADS; at++) {
        writers[at] = (struct writer){.bytes = bytes, .offset = at * CHUNK, .from = from};
        if (pthread_create(&writers[at].thread, NULL, write_on, &writers[at])) errx(2, "cannot start a thread");
    }
    for (int at = 0; at < THREADS; at++) {
        pthread_join(writers[at].thread, NULL);
        commits += writers[at].commits;
    }
    return commits / LENGTH;
}

static int is_within(double ratio, double least, double most) {
    return ratio >= least && ratio <= most;
}

int main(int argc, char **argv) {
    if (argc != 2) errx(2, "usage: check FILE");
    file = open(argv[1], O_WRONLY | O_CREAT | O_EXCL | O_DIRECT, 0600);
    if (file < 0 || unlink(argv[1])) err(2, "%s", argv[1]);
    // Written blocks, so that no sync needs the journal.
    for (int at = 0; at < THREADS; at++) commit(CHUNK, at * CHUNK);

    double latency = median_microseconds();
    double requests = commits_per_second(BLOCK);
    double mib = commits_per_second(CHUNK) * CHUNK / (1 << 20);
    printf("%.2f ms, %.0f requests and %.0f MiB a second\n", latency / 1e3, requests, mib);
    // The file system, the loop device and FUSE add to the latency.
    return !(is_within(latency / LATENCY_US, 1, 1.5) && is_within(requests / REQUESTS, 0.85, 1.1) && is_within(mib / MIB, 0.85, 1.1));
}
