// Loaded in front of a program for x86-64: notes each function at its first call.
// HOT_FUNCTIONS names a file of their addresses in the binary, in rising order; those that run are appended to HOT_CALLED.
#define _GNU_SOURCE
#include <fcntl.h>
#include <link.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum { BREAKPOINT = 0xcc, PAGE = 4096, FUNCTIONS_MAX = 1 << 20 };
static unsigned char *functions[FUNCTIONS_MAX], *original;
static int called;
// Where the program was loaded.
static size_t base;

static void trapped(int signal, siginfo_t *info, void *context) {
  unsigned char *function = (unsigned char *)--((ucontext_t *)context)->uc_mcontext.gregs[REG_RIP];
  *function = original[function - functions[0]];
  size_t address = (size_t)function - base;
  if (write(called, &address, sizeof address) < 0) abort();
}

__attribute__((constructor)) static void begin(void) {
  unsetenv("LD_PRELOAD");
  ssize_t bytes = read(open(getenv("HOT_FUNCTIONS"), O_RDONLY | O_CLOEXEC), functions, sizeof functions);
  called = open(getenv("HOT_CALLED"), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
  if (bytes <= 0 || called < 0) abort();
  size_t count = bytes / sizeof *functions, length = functions[count - 1] - functions[0] + 1;
  base = _r_debug.r_map->l_addr;
  for (size_t at = 0; at < count; at++) functions[at] += base;
  size_t offset = (size_t)functions[0] % PAGE;
  original = memcpy(malloc(length), functions[0], length);
  if (mprotect(functions[0] - offset, length + offset, PROT_READ | PROT_WRITE | PROT_EXEC)) abort();
  sigaction(SIGTRAP, &(struct sigaction){.sa_sigaction = trapped, .sa_flags = SA_SIGINFO}, NULL);
  for (size_t at = 0; at < count; at++) *functions[at] = BREAKPOINT;
}
