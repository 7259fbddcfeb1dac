//! The binary. Only this crate is compiled again for a static link, so all else is in the library.

fn main() -> std::process::ExitCode {
    if cfg!(target_feature = "crt-static") {
        stead_host::use_built_in_name_services();
    }
    stead::main()
}
