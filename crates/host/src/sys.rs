//! System calls without a safe wrapper. All unsafe code of this crate is here.
//!
//! Guarantees: every call states why it is sound; errors are `io::Error`.
#![allow(unsafe_code)]

use std::ffi::{CStr, OsStr};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// Which process [`fork_single_threaded`] has returned in.
pub enum Fork {
    /// With the id of the child.
    Parent(rustix::process::Pid),
    Child,
}

/// Forks a process that has exactly one thread.
pub fn fork_single_threaded() -> io::Result<Fork> {
    let threads = std::fs::read_dir("/proc/self/task")?.count();
    assert_eq!(threads, 1, "fork is only sound in a process of one thread");
    // SAFETY: with a single thread (asserted above) no lock can be held by a thread that is missing in the child.
    let child = check(unsafe { libc::fork() })?;
    Ok(rustix::process::Pid::from_raw(child).map_or(Fork::Child, Fork::Parent))
}

/// Ends this process without exit handlers.
pub fn exit_now(code: i32) -> ! {
    // SAFETY: takes no pointers.
    unsafe { libc::_exit(code) }
}

/// Replaces the session keyring, which may hold keys of whoever started the server, by an empty one. A kernel without
/// keyrings has nothing to leave.
pub fn leave_session_keyring() {
    // SAFETY: a null name asks for an anonymous keyring.
    unsafe { libc::syscall(libc::SYS_keyctl, libc::KEYCTL_JOIN_SESSION_KEYRING, std::ptr::null::<libc::c_char>()) };
}

/// Makes glibc ignore `nsswitch.conf`. Even a static glibc loads the modules named there, and with them the machine's
/// C library, which crashes unless it is of the same release. `files` and `dns` are built in since glibc 2.34.
pub fn use_built_in_name_services() {
    #[cfg(target_env = "gnu")]
    for database in [c"hosts", c"passwd", c"group", c"initgroups", c"services"] {
        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const libc::c_char, services: *const libc::c_char) -> libc::c_int;
        }
        let services = if database == c"hosts" { c"files dns" } else { c"files" };
        // SAFETY: declared in nss.h; both strings are static. `main` calls this before any thread starts.
        unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
    }
}

/// Creates new namespaces. The calling thread alone moves to new IPC, UTS and network namespaces.
pub fn unshare(flags: libc::c_int) -> io::Result<()> {
    // SAFETY: takes no pointers. Callers use a separate thread that ends afterwards.
    check(unsafe { libc::unshare(flags) }).map(drop)
}

/// Moves the calling thread to the namespace that `fd` refers to.
pub fn setns(fd: BorrowedFd<'_>, kind: libc::c_int) -> io::Result<()> {
    // SAFETY: the descriptor is open during the call. Callers use a separate thread.
    check(unsafe { libc::setns(fd.as_raw_fd(), kind) }).map(drop)
}

/// Closes all descriptors from `first` on. Only for processes in which no Rust value owns one of them.
pub fn close_from(first: RawFd) {
    // SAFETY: called when the re-executed shim starts, before it opens anything, and by the reaper, which never returns
    // to the owners.
    unsafe { libc::syscall(libc::SYS_close_range, first, libc::c_uint::MAX, 0) };
}

/// Sets close-on-exec for all descriptors from `first` on.
pub fn close_on_exec_from(first: RawFd) {
    // SAFETY: changes a flag of descriptors and closes none.
    unsafe { libc::syscall(libc::SYS_close_range, first, libc::c_uint::MAX, libc::CLOSE_RANGE_CLOEXEC) };
}

/// Duplicates a descriptor that the parent process has passed under this number.
pub fn inherited_fd(number: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: F_DUPFD_CLOEXEC creates a new descriptor or fails, and nothing else owns the new one.
    let fd = check(unsafe { libc::fcntl(number, libc::F_DUPFD_CLOEXEC, 10) })?;
    // SAFETY: created above.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// The requests of `linux/loop.h` that take no pointer.
#[derive(Clone, Copy)]
pub enum LoopRequest<'a> {
    /// For `/dev/loop-control`. Returns the number of a device.
    FindFree,
    Attach(BorrowedFd<'a>),
    Detach,
    /// Takes the present size of the file.
    Resize,
}

pub fn loop_ioctl(device: BorrowedFd<'_>, request: LoopRequest<'_>) -> io::Result<libc::c_int> {
    let (number, argument) = match request {
        LoopRequest::FindFree => (0x4C82, 0),
        LoopRequest::Attach(file) => (0x4C00, file.as_raw_fd()),
        LoopRequest::Detach => (0x4C01, 0),
        LoopRequest::Resize => (0x4C07, 0),
    };
    // SAFETY: none of these requests reads or writes memory, and the descriptors are open during the call.
    check(unsafe { libc::ioctl(device.as_raw_fd(), number, libc::c_long::from(argument)) })
}

/// `BTRFS_IOC_SUBVOL_CREATE`.
pub fn create_subvolume(parent: BorrowedFd<'_>, name: &[u8]) -> io::Result<()> {
    // `btrfs_ioctl_vol_args`: an unused descriptor, then the name.
    let mut arguments = [0u8; 4096];
    arguments.get_mut(8..8 + name.len()).ok_or(io::ErrorKind::InvalidFilename)?.copy_from_slice(name);
    // SAFETY: the kernel reads as many bytes as the request's number says, which is the size of the array.
    check(unsafe { libc::ioctl(parent.as_raw_fd(), 0x5000_940E, arguments.as_ptr()) }).map(drop)
}

/// `BTRFS_IOC_QGROUP_LIMIT`: limits the bytes that a subvolume refers to.
pub fn limit_subvolume(subvolume: BorrowedFd<'_>, bytes: u64) -> io::Result<()> {
    // `btrfs_ioctl_qgroup_limit_args`: the subvolume's own group, the flag for `max_rfer`, and that.
    let mut arguments: [u64; 6] = [0, 1, bytes, 0, 0, 0];
    // SAFETY: as above.
    check(unsafe { libc::ioctl(subvolume.as_raw_fd(), 0x8030_942B, arguments.as_mut_ptr()) }).map(drop)
}

/// `struct fsxattr` as words: the flags are the first, and the project is the fourth.
fn file_attributes(file: BorrowedFd<'_>) -> io::Result<[u32; 7]> {
    let mut attributes = [0; 7];
    // SAFETY: `FS_IOC_FSGETXATTR` writes as many bytes as its number says, which is the size of the array.
    check(unsafe { libc::ioctl(file.as_raw_fd(), 0x801C_581F, attributes.as_mut_ptr()) })?;
    Ok(attributes)
}

/// The project whose quota a file counts against.
pub fn project_of(file: BorrowedFd<'_>) -> io::Result<u32> {
    Ok(file_attributes(file)?[3])
}

/// Puts a directory into a project, with all that is created in it from now on.
pub fn set_project(directory: BorrowedFd<'_>, project: u32) -> io::Result<()> {
    const INHERIT: u32 = 0x200;
    let mut attributes = file_attributes(directory)?;
    (attributes[0], attributes[3]) = (attributes[0] | INHERIT, project);
    // SAFETY: `FS_IOC_FSSETXATTR` reads as many bytes as its number says, which is the size of the array.
    check(unsafe { libc::ioctl(directory.as_raw_fd(), 0x401C_5820, attributes.as_ptr()) }).map(drop)
}

/// Room for `struct if_dqblk`, which is nine such words, and for `struct fs_quota_statv`, which is twenty.
type QuotaWords = [u64; 20];

/// quotactl_fd(2) for the project quotas of the file system that has this file.
fn project_quota(file: BorrowedFd<'_>, command: u32, project: u32, words: &mut QuotaWords) -> io::Result<()> {
    const PROJECTS: u32 = 2;
    let command = command << 8 | PROJECTS;
    // SAFETY: the commands below read or write one of the two structures, for which the array has room.
    let result =
        unsafe { libc::syscall(libc::SYS_quotactl_fd, file.as_raw_fd(), command, project, words.as_mut_ptr()) };
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// `Q_XGETQSTATV`: whether the file system refuses what exceeds a project's limit, and does not only count it.
pub fn enforces_project_quotas(file: BorrowedFd<'_>) -> bool {
    const ENFORCED: u16 = 1 << 5;
    let mut words = QuotaWords::default();
    // The first byte is the version of the structure, and the third and fourth are its flags.
    words[0] = u64::from_ne_bytes([1, 0, 0, 0, 0, 0, 0, 0]);
    let is_known = project_quota(file, 0x5808, 0, &mut words).is_ok();
    let [_, _, low, high, ..] = words[0].to_ne_bytes();
    is_known && u16::from_ne_bytes([low, high]) & ENFORCED != 0
}

/// `Q_GETQUOTA`: whether a project has files or limits.
pub fn is_project_used(file: BorrowedFd<'_>, project: u32) -> io::Result<bool> {
    let mut words = QuotaWords::default();
    match project_quota(file, 0x80_0007, project, &mut words) {
        // XFS answers so for a project that it does not know.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        answer => answer.map(|()| words[..6].iter().any(|word| *word != 0)),
    }
}

/// `Q_SETQUOTA`: sets the hard limit of a project's blocks. 0 means none.
pub fn limit_project(file: BorrowedFd<'_>, project: u32, bytes: u64) -> io::Result<()> {
    const BLOCK_LIMITS_ARE_VALID: u32 = 1;
    let mut words = QuotaWords::default();
    let [a, b, c, d] = BLOCK_LIMITS_ARE_VALID.to_ne_bytes();
    (words[0], words[8]) = (bytes.div_ceil(1024), u64::from_ne_bytes([a, b, c, d, 0, 0, 0, 0]));
    project_quota(file, 0x80_0008, project, &mut words)
}

/// Ignores SIGPIPE, so that a disconnected client does not end the shim, or restores the default, which child processes
/// inherit.
pub fn ignore_sigpipe(ignore: bool) {
    // SAFETY: both dispositions are constants of libc; no handler is installed.
    unsafe { libc::signal(libc::SIGPIPE, if ignore { libc::SIG_IGN } else { libc::SIG_DFL }) };
}

/// Resets all signals to their default and unblocks them. Ignored signals are inherited across exec, and the server may
/// have been started with some ignored, for instance by `nohup` or as a background job of a script. A shell could not
/// even trap these.
pub fn default_signals() {
    // The kernel's `sigaction` for SIG_DFL is all zeros. The C library's function would skip the two signals that the
    // library reserves, which its `posix_spawn` leaves ignored.
    let default = [0u64; 4];
    // SAFETY: the array has the size of the kernel's structure, and no handler is installed. Signals that cannot be set
    // stay as they are. The set is initialised before it is used.
    unsafe {
        for signal in 1..=libc::SIGRTMAX() {
            libc::syscall(libc::SYS_rt_sigaction, signal, &default, std::ptr::null_mut::<u64>(), size_of::<u64>());
        }
        let mut none: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut none);
        libc::sigprocmask(libc::SIG_SETMASK, &none, std::ptr::null_mut());
    }
}

/// Frees this session's controlling terminal for another session. The kernel sends SIGHUP to the foreground group.
pub fn release_terminal(terminal: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: the descriptor is open during the call, and the request takes no argument.
    let result = unsafe { libc::ioctl(terminal.as_raw_fd(), libc::TIOCNOTTY) };
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Lets this process survive SIGHUP.
pub fn ignore_hangups() {
    // SAFETY: no handler is installed.
    unsafe { libc::signal(libc::SIGHUP, libc::SIG_IGN) };
}

pub fn block_signals() {
    // SAFETY: the set is initialised before it is used.
    unsafe {
        let mut all: libc::sigset_t = std::mem::zeroed();
        libc::sigfillset(&mut all);
        libc::sigprocmask(libc::SIG_SETMASK, &all, std::ptr::null_mut());
    }
}

/// Sends any signal, including real-time signals, which the safe wrappers lack.
pub fn pidfd_kill(pidfd: BorrowedFd<'_>, signal: libc::c_int) -> io::Result<()> {
    let no_info = std::ptr::null::<libc::siginfo_t>();
    // SAFETY: the descriptor is open during the call. A null siginfo means the same as in kill(2).
    let result = unsafe { libc::syscall(libc::SYS_pidfd_send_signal, pidfd.as_raw_fd(), signal, no_info, 0) };
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Reaps zombies for ever, as the first process of a PID namespace. Only SIGKILL from outside ends it, because the
/// kernel does not deliver signals without a handler to this process.
pub fn reap_for_ever() -> ! {
    // SAFETY: the set is initialised before it is used. Blocking a signal affects only this process, which has one
    // thread.
    let children = unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut set);
        libc::sigaddset(&mut set, libc::SIGCHLD);
        // Blocked first, so that sigwaitinfo still sees a child that exits between the two calls below.
        libc::sigprocmask(libc::SIG_BLOCK, &set, std::ptr::null_mut());
        set
    };
    loop {
        // SAFETY: a null status is allowed, and the set is valid.
        unsafe {
            if libc::waitpid(-1, std::ptr::null_mut(), 0) == -1 {
                libc::sigwaitinfo(&children, std::ptr::null_mut());
            }
        }
    }
}

/// Maps the owners of files in a detached mount according to a user namespace.
pub fn map_owners(mount: BorrowedFd<'_>, users: BorrowedFd<'_>) -> io::Result<()> {
    let attributes = libc::mount_attr {
        attr_set: libc::MOUNT_ATTR_IDMAP,
        attr_clr: 0,
        propagation: 0,
        userns_fd: users.as_raw_fd().cast_unsigned().into(),
    };
    // SAFETY: both descriptors are open, the path is empty, and the size is that of the structure.
    let result = unsafe {
        let size = size_of::<libc::mount_attr>();
        libc::syscall(libc::SYS_mount_setattr, mount.as_raw_fd(), c"".as_ptr(), libc::AT_EMPTY_PATH, &attributes, size)
    };
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Makes this process and its children undumpable until they execute another program. Otherwise containers that they
/// join could reach open files of the machine through `/proc`.
pub fn set_undumpable() -> io::Result<()> {
    rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable).map_err(Into::into)
}

/// Loads a BPF program that controls access to devices in a cgroup (v2).
pub fn load_device_program(code: &[u64]) -> io::Result<OwnedFd> {
    /// The first members of `union bpf_attr` for BPF_PROG_LOAD.
    #[repr(C)]
    struct Load {
        kind: u32,
        count: u32,
        code: u64,
        license: u64,
        log_level: u32,
        log_size: u32,
        log: u64,
    }
    const PROG_LOAD: libc::c_int = 5;
    const CGROUP_DEVICE_PROGRAM: u32 = 15;
    let license = c"Apache-2.0";
    let load = Load {
        kind: CGROUP_DEVICE_PROGRAM,
        count: u32::try_from(code.len()).map_err(io::Error::other)?,
        code: code.as_ptr() as u64,
        license: license.as_ptr() as u64,
        log_level: 0,
        log_size: 0,
        log: 0,
    };
    // SAFETY: the structure is complete and has the given size. The kernel reads the code and the license only during
    // the call.
    let fd = unsafe { libc::syscall(libc::SYS_bpf, PROG_LOAD, &load, size_of::<Load>()) };
    let fd = check(RawFd::try_from(fd).map_err(io::Error::other)?)?;
    // SAFETY: created above, and nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Attaches a loaded BPF program to a cgroup, in addition to those of the cgroups above. It is removed with the cgroup.
pub fn attach_device_program(group: BorrowedFd<'_>, program: BorrowedFd<'_>) -> io::Result<()> {
    const PROG_ATTACH: libc::c_int = 8;
    const TO_DEVICES: u32 = 6;
    const ALLOW_MULTI: u32 = 2;
    let attach = [group.as_raw_fd().cast_unsigned(), program.as_raw_fd().cast_unsigned(), TO_DEVICES, ALLOW_MULTI];
    // SAFETY: the four words are the members of `union bpf_attr` for this command, and both descriptors are open.
    let result = unsafe { libc::syscall(libc::SYS_bpf, PROG_ATTACH, &attach, size_of_val(&attach)) };
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// The shared objects of this process, by the paths under which the loader has found them. A static binary has none.
pub fn loaded_libraries() -> Vec<PathBuf> {
    unsafe extern "C" fn collect(object: *mut libc::dl_phdr_info, _: usize, found: *mut libc::c_void) -> libc::c_int {
        // SAFETY: the C library passes its description of a loaded object, whose name ends with a zero, and the vector
        // below.
        let (name, found) = unsafe { (CStr::from_ptr((*object).dlpi_name), &mut *found.cast::<Vec<PathBuf>>()) };
        // The program itself and the kernel's vDSO have no path.
        found.extend(Some(PathBuf::from(OsStr::from_bytes(name.to_bytes()))).filter(|path| path.is_absolute()));
        0
    }
    let mut found: Vec<PathBuf> = Vec::new();
    // SAFETY: the callback has the required type and keeps no pointer.
    unsafe { libc::dl_iterate_phdr(Some(collect), (&raw mut found).cast()) };
    found
}

fn check(result: libc::c_int) -> io::Result<libc::c_int> {
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Adds a seccomp filter to this thread, and returns the descriptor that gets the calls for which it asks that.
pub fn add_notifying_filter(filter: &[libc::sock_filter]) -> io::Result<OwnedFd> {
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_ptr().cast_mut() };
    let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER;
    // SAFETY: the kernel only reads the program, which outlives the call.
    let fd = unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program) };
    // SAFETY: the descriptor is new, so nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(check(fd as libc::c_int)?) })
}

pub fn next_filtered_call(listener: BorrowedFd<'_>) -> io::Result<libc::seccomp_notif> {
    // SAFETY: the struct has only integers, and the kernel wants them zeroed.
    let mut call: libc::seccomp_notif = unsafe { std::mem::zeroed() };
    // SAFETY: the request writes one such struct.
    check(unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call) })?;
    Ok(call)
}

/// Fails the call with an error number, or has the kernel carry it out.
pub fn answer_filtered_call(listener: BorrowedFd<'_>, id: u64, error: Option<libc::c_int>) -> io::Result<()> {
    let flags = if error.is_some() { 0 } else { libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32 };
    let answer = libc::seccomp_notif_resp { id, val: 0, error: -error.unwrap_or(0), flags };
    // SAFETY: the request reads one such struct.
    check(unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_SEND, &raw const answer) }).map(drop)
}

/// Binds a packet socket to the ARP packets of one interface.
pub fn bind_to_arp(socket: BorrowedFd<'_>, interface: u32) -> io::Result<()> {
    let address = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: (libc::ETH_P_ARP as u16).to_be(),
        sll_ifindex: interface.cast_signed(),
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 0,
        sll_addr: [0; 8],
    };
    // SAFETY: the pointer and the length are those of a structure that outlives the call.
    let outcome = unsafe {
        libc::bind(socket.as_raw_fd(), (&raw const address).cast(), size_of_val(&address) as libc::socklen_t)
    };
    if outcome == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Passes on the signals that other processes send, and exits as the child does. The terminal signals both.
pub fn stand_in_for(child: rustix::process::Pid) -> ! {
    let child = child.as_raw_nonzero().get();
    // SAFETY: the set and the record are initialised before they are used, and all pointers are to local values.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut set);
        for signal in [libc::SIGCHLD, libc::SIGTERM, libc::SIGINT, libc::SIGHUP, libc::SIGQUIT] {
            libc::sigaddset(&mut set, signal);
        }
        libc::sigprocmask(libc::SIG_BLOCK, &set, std::ptr::null_mut());
        let mut status = 0;
        while libc::waitpid(child, &mut status, libc::WNOHANG) == 0 {
            let mut about: libc::siginfo_t = std::mem::zeroed();
            let signal = libc::sigwaitinfo(&set, &mut about);
            if signal > 0 && about.si_code <= libc::SI_USER {
                libc::kill(child, signal);
            }
        }
        exit_now(if libc::WIFEXITED(status) { libc::WEXITSTATUS(status) } else { 128 + libc::WTERMSIG(status) })
    }
}

/// For the network namespace of the calling thread.
pub fn bring_loopback_up() -> io::Result<()> {
    let socket = std::os::unix::net::UnixDatagram::unbound()?;
    // SAFETY: zeros are a valid `ifreq`, which the kernel only reads. The socket is open during the call.
    unsafe {
        let mut request: libc::ifreq = std::mem::zeroed();
        request.ifr_name[..2].copy_from_slice(&b"lo".map(|letter| letter as libc::c_char));
        request.ifr_ifru.ifru_flags = libc::IFF_UP as libc::c_short;
        check(libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS as _, &request)).map(drop)
    }
}
