// `docker-get PATH` sends a GET request to the Docker socket that is mounted in the container, and prints the response.
#include <stdio.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

int main(int count, char **arguments) {
  if (count != 2) return 2;
  struct sockaddr_un address = {.sun_family = AF_UNIX, .sun_path = "/var/run/docker.sock"};
  int stream = socket(AF_UNIX, SOCK_STREAM, 0);
  if (connect(stream, (struct sockaddr *)&address, sizeof address)) return perror(address.sun_path), 1;
  dprintf(stream, "GET %s HTTP/1.0\r\n\r\n", arguments[1]);
  char buffer[4096];
  for (ssize_t length; (length = read(stream, buffer, sizeof buffer)) > 0;) fwrite(buffer, 1, length, stdout);
  return 0;
}
