// Counts in a mapped file without ever flushing it, and then in an ordinary file. It refuses to start on files that are not from
// one instant. Between two rounds it rests, so that the timestamps of the mapped file become old.
#include <fcntl.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

enum { PAGES = 2048, WORDS = 4096 / sizeof(long) };

int main(void) {
  int mapped = open("/data/mapped", O_RDWR | O_CREAT, 0644), plain = open("/data/count", O_RDWR | O_CREAT, 0644);
  if (mapped < 0 || plain < 0 || ftruncate(mapped, PAGES * 4096L) != 0) return 2;
  volatile long *words = mmap(NULL, PAGES * 4096L, PROT_READ | PROT_WRITE, MAP_SHARED, mapped, 0);
  if (words == MAP_FAILED) return 2;
  char text[21] = "0";
  long count = 0;
  if (pread(plain, text, 20, 0) < 0 || sscanf(text, "%ld", &count) != 1) return 2;
  for (long page = 0, before = count + 1; page < PAGES; before = words[page++ * WORDS]) {
    if (words[page * WORDS] < count || words[page * WORDS] > before) {
      printf("page %ld has %ld, but the count is %ld\n", page, words[page * WORDS], count);
      return 1;
    }
  }
  for (;;) {
    count++;
    for (long page = 0; page < PAGES; page++) words[page * WORDS] = count;
    if (pwrite(plain, text, snprintf(text, sizeof text, "%19ld\n", count), 0) != 20) return 2;
    sleep(count % 2 == 0 ? 3 : 1);
  }
}
