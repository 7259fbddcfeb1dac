//! Aims the commands in Stead's advice at a sandbox. Typed without that, they would act on the original.

use std::path::Path;
use std::sync::OnceLock;

use stead_cli::flags::DATA_DIR_VARIABLE;
use stead_client::profile::quoted;

/// The sandbox's directory, quoted for a shell.
static SANDBOX: OnceLock<String> = OnceLock::new();

/// Holds for all that this process prints from now on.
pub fn aim_at(data_dir: &Path) {
    if stead_io::user::is_sandbox(data_dir) {
        SANDBOX.get_or_init(|| quoted(&data_dir.to_string_lossy()));
    }
}

pub(super) fn aimed(text: String) -> String {
    match SANDBOX.get() {
        Some(sandbox) => with_sandbox(text, sandbox),
        None => text,
    }
}

fn with_sandbox(mut text: String, sandbox: &str) -> String {
    for lead in ["`", ": ", "  ", "&& "] {
        text = text.replace(&format!("{lead}kubectl "), &format!("{lead}stead kubectl -- "));
        text = text.replace(&format!("{lead}stead "), &format!("{lead}{DATA_DIR_VARIABLE}={sandbox} stead "));
    }
    text
}

#[cfg(test)]
mod tests {
    #[test]
    fn commands_name_the_sandbox() {
        assert_eq!(
            super::with_sandbox("next: kubectl delete pvc a, or instead `stead why`".into(), "/s"),
            "next: STEAD_DATA_DIR=/s stead kubectl -- delete pvc a, or instead `STEAD_DATA_DIR=/s stead why`"
        );
    }
}
