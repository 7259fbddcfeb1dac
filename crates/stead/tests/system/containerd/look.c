// Prints what a container has from its image. Each line is a name, a tab and a value.
#define _GNU_SOURCE
#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <time.h>
#include <unistd.h>

static void print_contents(const char *path) {
    FILE *file = fopen(path, "r");
    if (!file) {
        printf("contents %s\t%m\n", path);
        return;
    }
    unsigned long hash = 1;
    for (int byte; (byte = getc(file)) != EOF;) hash = hash * 1000003 + byte;
    printf("contents %s\t%ld bytes, hash %lx\n", path, ftell(file), hash);
    fclose(file);
}

static void print_attributes(const char *path) {
    char names[4096];
    ssize_t length = llistxattr(path, names, sizeof names);
    for (ssize_t at = 0; at < length; at += strlen(names + at) + 1) {
        unsigned char value[256];
        ssize_t size = lgetxattr(path, names + at, value, sizeof value);
        printf("attribute %s %s\t", path, names + at);
        for (ssize_t byte = 0; byte < size; byte++) printf("%02x", value[byte]);
        puts("");
    }
}

static int visit(const char *path, const struct stat *file, int kind, struct FTW *position) {
    const char *mounts[] = {"/proc", "/sys", "/dev", "/run", "/etc/hosts", "/etc/hostname", "/etc/resolv.conf", NULL};
    for (const char **mount = mounts; *mount; mount++)
        if (!strcmp(path, *mount)) return FTW_SKIP_SUBTREE;
    // overlayfs may list a whiteout that hides nothing.
    if (kind == FTW_NS) return FTW_CONTINUE;

    printf("file %s\t%o %u:%u\n", path, file->st_mode, file->st_uid, file->st_gid);
    if (!S_ISDIR(file->st_mode)) printf("names %s\t%lu\n", path, (unsigned long)file->st_nlink);
    if (S_ISCHR(file->st_mode)) printf("device %s\t%lx\n", path, (unsigned long)file->st_rdev);
    if (S_ISREG(file->st_mode)) print_contents(path);
    char target[4096] = "";
    if (readlink(path, target, sizeof target - 1) > 0) printf("target %s\t%s\n", path, target);
    print_attributes(path);

    // New mount points change the time of their directory.
    if (position->level == 0 || !strcmp(path, "/etc")) return FTW_CONTINUE;
    if (labs(time(NULL) - file->st_mtime) < 86400)
        printf("time %s\trecent\n", path);
    else
        printf("time %s\t%ld.%09ld\n", path, file->st_mtim.tv_sec, file->st_mtim.tv_nsec);
    return FTW_CONTINUE;
}

int main(int count, char **arguments) {
    for (int at = 0; at < count; at++) printf("argument %d\t%s\n", at, arguments[at]);
    for (char **variable = environ; *variable; variable++) {
        int name = strcspn(*variable, "=");
        printf("env %.*s\t%s\n", name, *variable, *variable + name);
    }
    printf("user\t%u:%u\ndirectory\t%s\n", getuid(), getgid(), getcwd(NULL, 0));
    gid_t groups[64];
    for (int at = getgroups(64, groups); at-- > 0;) printf("group %u\tmember\n", groups[at]);
    if (nftw("/", visit, 32, FTW_PHYS | FTW_ACTIONRETVAL)) return 1;
    puts("end\treached");
}
