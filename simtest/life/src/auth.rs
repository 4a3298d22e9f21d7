//! Authentication in a life: it is enabled once, and every later step must keep the users and their rights.
//!
//! The clients are identified by their certificate. The operator's commands log in with a password, so they
//! also depend on tokens.

use testbed::certificates::COMMON_NAME;

use super::Result;
use super::run::Life;
use super::tools::unexpected;

const ROOT: &str = "root:root-password";
/// A user who may read only [`READABLE_KEY`].
const READER: &str = "reader:reader-password";
const READABLE_KEY: &str = "/readable";
const DENIED: &str = "permission denied";

impl Life {
    pub(super) async fn enable_auth(&mut self) -> Result {
        let commands: [&[&str]; 10] = [
            &["role", "add", "root"],
            &["role", "add", "reader"],
            &["role", "grant-permission", "reader", "read", READABLE_KEY],
            &["user", "add", ROOT],
            &["user", "add", READER],
            &["user", "add", COMMON_NAME, "--no-password"],
            &["user", "grant-role", "root", "root"],
            &["user", "grant-role", "reader", "reader"],
            &["user", "grant-role", COMMON_NAME, "root"],
            &["auth", "enable"],
        ];
        for command in commands {
            self.etcdctl(command, &["already exists"]).await?;
        }
        self.user = Some(ROOT);
        Ok(())
    }

    /// If authentication was enabled, checks that the reader can log in, and can read its key but no other.
    pub(super) async fn check_auth(&mut self) -> Result {
        if self.user.is_none() {
            return Ok(());
        }
        self.user = Some(READER);
        self.etcdctl(&["get", READABLE_KEY], &[]).await?;
        let output = self.etcdctl(&["get", "/forbidden"], &[DENIED]).await?;
        self.user = Some(ROOT);
        if output.contains(DENIED) { Ok(()) } else { Err(unexpected(&output, DENIED)) }
    }
}
