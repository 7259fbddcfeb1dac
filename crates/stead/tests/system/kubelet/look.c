// Reports what a process in a container can see and do, as lines of "role fact<TAB>value" in /out/ROLE.
// It is C because a shell or Rust's runtime would change signals and descriptors before they are looked at.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sched.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <unistd.h>

static const char *role;
static FILE *report;

__attribute__((format(printf, 1, 2))) static void say(const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    fprintf(report, "%s ", role);
    vfprintf(report, format, arguments);
    fputc('\n', report);
    va_end(arguments);
}

static const char *outcome(long result) { return result < 0 ? strerrorname_np(errno) : "ok"; }

static void each_path(const char *pattern, void (*visit)(const char *)) {
    glob_t found;
    if (glob(pattern, GLOB_BRACE, NULL, &found) != 0) return;
    for (size_t i = 0; i < found.gl_pathc; i++) visit(found.gl_pathv[i]);
}

static void each_line(const char *path, void (*visit)(char *)) {
    FILE *file = fopen(path, "r");
    char line[8192];
    while (fgets(line, sizeof line, file)) visit(strtok(line, "\n"));
    fclose(file);
}

static void owner_and_mode(const char *path) {
    struct stat file;
    if (stat(path, &file) < 0) return say("file %s\t%s", path, outcome(-1));
    // The number of a terminal or a loop device depends on which others are open.
    unsigned number = major(file.st_rdev) == 136 || S_ISBLK(file.st_mode) ? 0 : minor(file.st_rdev);
    say("file %s\t%o %u:%u device %u:%u write %s", path, file.st_mode, file.st_uid, file.st_gid, major(file.st_rdev),
        number, outcome(faccessat(AT_FDCWD, path, W_OK, AT_EACCESS)));
}

static void content(const char *path) {
    char text[2048] = "";
    int file = open(path, O_RDONLY);
    if (file < 0 || read(file, text, sizeof text - 1) < 0) strcpy(text, outcome(-1));
    for (char *letter = text; *letter; letter++)
        if (*letter == '\n' || *letter == '\t') *letter = ' ';
    say("text %s\t%s", path, text);
    close(file);
}

static void opens(const char *path) {
    int file = open(path, O_RDWR | O_NONBLOCK | O_NOCTTY);
    say("open %s\t%s", path, outcome(file));
    close(file);
}

static void size(const char *path) {
    struct statvfs disk;
    if (statvfs(path, &disk) == 0) say("size %s\t%lu", path, disk.f_blocks * disk.f_frsize);
}

static void status_line(char *line) {
    const char *wanted[] = {"Umask", "Uid", "Gid", "Groups", "Cap", "NoNewPrivs", "Seccomp", "SigBlk", "SigIgn", "Cpus_"};
    for (size_t i = 0; i < sizeof wanted / sizeof *wanted; i++)
        if (strncmp(line, wanted[i], strlen(wanted[i])) == 0) say("status %s", line);
}

static void mount_line(char *line) {
    char point[512], options[128], type[64];
    sscanf(line, "%*s %*s %*s %*s %511s %127s", point, options);
    sscanf(strstr(line, " - "), " - %63s", type);
    say("mount %s\t%s %s%s%s", point, type, options, strstr(line, " shared:") ? " shared" : "",
        strstr(line, " master:") ? " slave" : "");
}

// Calls with this last argument never run: our own filter answers ENOSYS, unless the container's filter refuses them first.
#define DRY_RUN 0x57ead

static void refusal(const char *name, long call, long argument, long shown) {
    syscall(call, argument, 0L, 0L, 0L, 0L, (long)DRY_RUN);
    // Later calls would find the mark in the register of the last argument.
    syscall(SYS_getpid, 0L, 0L, 0L, 0L, 0L, 0L);
    if (errno != ENOSYS) say("syscall %s %ld\t%s", name, shown, outcome(-1));
}

static void system_calls(void) {
    struct sock_filter code[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args[5])),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, DRY_RUN, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_TRACE),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = {sizeof code / sizeof *code, code};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) < 0 || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program) < 0) abort();
    // The numbers in between are unused, or are calls that no filter sees.
    for (long call = 0; call <= SYS_futex_waitv; call++)
        if (call <= SYS_rseq || call >= SYS_pidfd_send_signal) refusal("number", call, 0, call);
    for (long family = 0; family < AF_MAX; family++) refusal("socket", SYS_socket, family, family);
    for (long bit = 0; bit < 32; bit++) {
        refusal("clone", SYS_clone, 1L << bit, bit);
        refusal("personality", SYS_personality, 1L << bit, bit);
    }
    refusal("personality", SYS_personality, 0xffffffff, -1);
}

static void process(void) {
    for (int file = 0; file < 64; file++)
        if (file != fileno(report) && fcntl(file, F_GETFD) >= 0)
            say("descriptor %d\tflags %o terminal %d", file, fcntl(file, F_GETFL) & (O_ACCMODE | O_NONBLOCK), isatty(file));
    say("process\tfirst %d session leader %d nice %d", getpid() == 1, getsid(0) == getpid(), getpriority(PRIO_PROCESS, 0));
    say("parent\t%s", getppid() == 0 ? "outside" : "inside");
    say("directory\t%s", get_current_dir_name());
    each_line("/proc/self/status", status_line);
    for (int resource = 0; resource < RLIM_NLIMITS; resource++) {
        struct rlimit limit;
        getrlimit(resource, &limit);
        say("limit %d\t%ld %ld", resource, (long)limit.rlim_cur, (long)limit.rlim_max);
    }
    for (char **variable = environ; *variable; variable++) {
        int length = strcspn(*variable, "=");
        say("env %.*s\t%s", length, *variable, *variable + length + 1);
    }
    each_path("/proc/self/{oom_score_adj,personality,uid_map}", content);
    each_path("/dev/std{in,out,err}", owner_and_mode);
    each_path("/dev/{stdin,stdout,stderr,null,tty,ptmx,termination-log,block-volume}", opens);
    struct stat cgroups;
    stat("/proc/self/ns/cgroup", &cgroups);
    say("cgroup namespace\t%s", cgroups.st_ino == 0xeffffffb ? "the machine's" : "own");
}

static void file_systems(void) {
    each_line("/proc/self/mountinfo", mount_line);
    each_path("{/,.,/image-volume,/dev,/dev/*,/etc/{hosts,hostname,resolv.conf},/sys/fs/cgroup/*}", owner_and_mode);
    each_path("{/v,/v/*,/v/*/..data,/v/*/*,/v/*/*/*,/var/run/secrets/*/serviceaccount{,/*}}", owner_and_mode);
    each_path("{/v/*/key,/v/*/*/key,/etc/{hosts,hostname}}", content);
    each_path("{/dev,/dev/shm,/v/memory}", size);
    each_path("/proc/sys/{kernel/{hostname,shm_rmid_forced},net/core/somaxconn}", content);
    each_path("/proc/sys/net/ipv4/{ip_unprivileged_port_start,ping_group_range,ip_local_port_range}", content);
    each_path("/sys/fs/cgroup/{memory/memory.{,memsw.,soft_}limit_in_bytes,cpu/cpu.{shares,cfs_*_us},pids/pids.max}", content);
    each_path("/sys/fs/cgroup/{memory.{max,high,min,swap.max,oom.group},cpu.{max,weight},pids.max}", content);
}

static void end(int signal) { _exit(signal == SIGTERM ? 0 : 1); }

int main(int count, char **arguments) {
    role = arguments[1];
    int is_container = !strcmp(role, "main") || !strcmp(role, "sidecar") || !strcmp(role, "init");
    if (strcmp(role, "pause")) {
        char draft[64], path[64];
        snprintf(draft, sizeof draft, "/out/.%s", role);
        snprintf(path, sizeof path, "/out/%s", role);
        if (count > 2 && !strcmp(arguments[2], "crash-once") && mkdir("/out/.crashed", 0777) == 0) {
            dprintf(open("/dev/termination-log", O_WRONLY), "last words");
            return 3;
        }
        report = fopen(draft, "w");
        process();
        if (is_container) file_systems();
        system_calls();
        if (fclose(report) != 0 || rename(draft, path) < 0) return 1;
        // The pod is Ready only when all reports are there.
        if (!strcmp(role, "probe")) return access("/out/main", F_OK) != 0;
        if (!is_container || !strcmp(role, "init")) return 0;
    }
    signal(SIGTERM, end);
    for (;;) pause();
}
