// A release that passes the checks before its start, and whose server then exits or, with -DHANGS, hangs.
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

int main(int count, char **words) {
    if (strcmp(words[1], "server") != 0 || strcmp(words[count - 1], "--tell-settings") == 0) {
        puts("stead 99.0.0");
        return 0;
    }
#ifdef HANGS
    signal(SIGTERM, SIG_IGN);
    sleep(600);
#endif
    return 1;
}
