// `probe resolve NAME` prints a name's addresses. `probe serve TEXT` responds to each UDP packet with a text.
// `probe follow NAME` keeps sending packets from one socket, and prints the responses.
#include <arpa/inet.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

int main(int count, char **arguments) {
  if (count != 3) return 2;
  const char *mode = arguments[1], *value = arguments[2];
  int is_server = !strcmp(mode, "serve");
  struct addrinfo hints = {.ai_socktype = SOCK_DGRAM}, *found;
  if (getaddrinfo(is_server ? "0.0.0.0" : value, "7000", &hints, &found)) return 1;
  if (!strcmp(mode, "resolve")) {
    for (; found; found = found->ai_next) puts(inet_ntoa(((struct sockaddr_in *)found->ai_addr)->sin_addr));
    return 0;
  }
  int udp = socket(AF_INET, SOCK_DGRAM, 0);
  if ((is_server ? bind : connect)(udp, found->ai_addr, found->ai_addrlen)) return 1;
  for (char buffer[64];;) {
    if (is_server) {
      struct sockaddr peer;
      socklen_t size = sizeof peer;
      if (recvfrom(udp, buffer, sizeof buffer, 0, &peer, &size) >= 0) sendto(udp, value, strlen(value), 0, &peer, size);
    } else {
      send(udp, "?", 1, 0);
      usleep(500000);
      int length = recv(udp, buffer, sizeof buffer, MSG_DONTWAIT);
      if (length > 0) dprintf(1, "%.*s\n", length, buffer);
    }
  }
}
