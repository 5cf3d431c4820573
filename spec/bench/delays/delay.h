// A delay is a number of microseconds in a file, so that the benchmark can change it under a warm cluster.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

static volatile uint32_t *delay_us;

static void require(int holds, const char *what) {
  if (holds) return;
  perror(what);
  exit(1);
}

__attribute__((constructor)) static void map_delay(void) {
  const char *path = getenv("DELAY_FILE");
  int file = path ? open(path, O_RDONLY) : -1;
  require(file >= 0, "DELAY_FILE");
  delay_us = mmap(NULL, sizeof *delay_us, PROT_READ, MAP_SHARED, file, 0);
  require(delay_us != MAP_FAILED, "mmap");
  close(file);
  prctl(PR_SET_TIMERSLACK, 1); // by default, Linux lets a sleep last 50 µs longer
}

static int64_t now_us(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return now.tv_sec * 1000000LL + now.tv_nsec / 1000;
}

static struct timespec timespec_of(int64_t us) { return (struct timespec){us / 1000000, us % 1000000 * 1000}; }
