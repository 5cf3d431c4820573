// slow-link FROM TO [FROM TO …]: relays connections between ports of 127.0.0.1, and holds every byte for the delay, in
// each direction. It is written in C because the timers of Node.js are only exact to a millisecond.
#include "delay.h"
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <string.h>

enum { READ_BYTES = 256 << 10, MOST_HELD_BYTES = 64 << 20 };

struct piece {
  struct piece *next;
  int64_t due_us;
  ssize_t length;
  char bytes[];
};

struct pair {
  int from, to;
};

static void spawn(void *(*run)(void *), int from, int to) {
  struct pair *pair = malloc(sizeof *pair);
  require(pair != NULL, "malloc");
  *pair = (struct pair){from, to};
  pthread_t thread;
  require(pthread_create(&thread, NULL, run, pair) == 0, "pthread_create");
  pthread_detach(thread);
}

// Carries one direction of a connection, until the sender has closed it and nothing is held.
static void *carry(void *argument) {
  struct pair sockets = *(struct pair *)argument;
  struct piece *first = NULL, *last = NULL;
  char buffer[READ_BYTES];
  ssize_t held = 0;
  for (int is_open = 1; is_open || first;) {
    int64_t wait_us = first ? first->due_us - now_us() : 0;
    if (first && wait_us <= 0) {
      struct piece *due = first;
      if (send(sockets.to, due->bytes, due->length, MSG_NOSIGNAL) != due->length) is_open = 0;
      held -= due->length;
      first = due->next;
      free(due);
      continue;
    }
    struct pollfd input = {is_open && held < MOST_HELD_BYTES ? sockets.from : -1, POLLIN, 0};
    struct timespec wait = timespec_of(wait_us);
    if (ppoll(&input, 1, first ? &wait : NULL, NULL) <= 0) continue;
    ssize_t length = read(sockets.from, buffer, sizeof buffer);
    if (!(is_open = length > 0)) continue;
    struct piece *piece = malloc(sizeof *piece + length);
    require(piece != NULL, "malloc");
    *piece = (struct piece){NULL, now_us() + *delay_us, length};
    memcpy(piece->bytes, buffer, length);
    last = *(first ? &last->next : &first) = piece;
    held += length;
  }
  shutdown(sockets.to, SHUT_WR);
  close(sockets.from);
  close(sockets.to);
  free(argument);
  return NULL;
}

static struct sockaddr_in loopback(int port) {
  return (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
}

// `from` is a listening socket, and `to` a port.
static void *relay(void *argument) {
  struct pair *route = argument;
  struct sockaddr_in target = loopback(route->to);
  for (int yes = 1;;) {
    int client = accept(route->from, NULL, NULL), server = socket(AF_INET, SOCK_STREAM, 0);
    require(client >= 0 && server >= 0, "accept");
    if (connect(server, (struct sockaddr *)&target, sizeof target) == 0) {
      setsockopt(client, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes);
      setsockopt(server, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes);
      spawn(carry, dup(client), dup(server));
      spawn(carry, dup(server), dup(client));
    }
    close(client);
    close(server);
  }
  return NULL;
}

int main(int count, char **ports) {
  for (int i = 1, yes = 1; i + 1 < count; i += 2) {
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    struct sockaddr_in own = loopback(atoi(ports[i]));
    setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes);
    require(bind(listener, (struct sockaddr *)&own, sizeof own) == 0 && listen(listener, 64) == 0, ports[i]);
    spawn(relay, listener, atoi(ports[i + 1]));
  }
  puts("true");
  fflush(stdout);
  while (getchar() != EOF) continue;
}
