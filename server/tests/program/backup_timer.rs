//! The Debian package's units for scheduled backups.

const TIMER: &str = include_str!("../../../packaging/debian/keelson-backup.timer");
const SERVICE: &str = include_str!("../../../packaging/debian/keelson-backup.service");

#[test]
fn the_schedule_ignores_summer_time() {
    let schedules = Vec::from_iter(TIMER.lines().filter_map(|line| line.strip_prefix("OnCalendar=")));
    assert!(!schedules.is_empty() && schedules.iter().all(|it| it.ends_with(" UTC")), "{schedules:?}");
}

/// Only as systemd's own child does `keelson backup` reject the private `/tmp` whatever its flags.
#[test]
fn systemd_itself_runs_the_backup_with_a_private_tmp() {
    assert!(
        SERVICE.contains("\nPrivateTmp=true\n") && SERVICE.contains("\nExecStart=/usr/bin/keelson backup ")
    );
}
