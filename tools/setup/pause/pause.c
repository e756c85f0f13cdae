// SPDX-License-Identifier: Apache-2.0
// The process that holds a pod's namespaces: it sleeps until it is told to end, and reaps what the
// pod's processes leave to it.
#include <signal.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

static void end(int) { _exit(0); }
static void reap(int) { while (waitpid(-1, NULL, WNOHANG) > 0) {} }

int main() {
  signal(SIGINT, end);
  signal(SIGTERM, end);
  signal(SIGCHLD, reap);
  for (;;) pause();
}
