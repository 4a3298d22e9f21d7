//! Section Auth: tokens and passwords.

use crate::values::Whole;

#[derive(clap::Args, Debug)]
#[command(next_help_heading = "Auth")]
pub(crate) struct AuthFlags {
    /// Auth token type: 'simple', or 'jwt,sign-method=METHOD,priv-key=FILE,pub-key=FILE,ttl=TIME'. With only a public key, the
    /// member verifies tokens but does not issue them.
    #[arg(long, default_value = "simple")]
    pub(crate) auth_token: String,
    /// bcrypt cost for password hashes, from 4 to 31.
    #[arg(long, default_value = "10")]
    pub(crate) bcrypt_cost: Whole,
    /// Time in seconds after which an unused simple token expires.
    #[arg(long, default_value = "300")]
    pub(crate) auth_token_ttl: Whole,
}
