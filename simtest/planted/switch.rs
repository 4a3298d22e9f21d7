
/// Whether the environment variable `PLANTED` enables the deliberate bug `name`.
///
/// # Panics
/// If it names none of `PLANTED_BUGS`, which build-planted.sh defines.
pub fn planted(name: &str) -> bool {
    static ON: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();
    let known = |on: &String| assert!(PLANTED_BUGS.contains(&on.as_str()), "PLANTED: no bug is called {on:?}");
    ON.get_or_init(|| std::env::var("PLANTED").ok().inspect(known)).as_deref() == Some(name)
}
