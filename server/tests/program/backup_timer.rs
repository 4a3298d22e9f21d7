//! The Debian package's timer for scheduled backups.

const TIMER: &str = include_str!("../../../packaging/debian/keelson-backup.timer");

#[test]
fn the_schedule_ignores_summer_time() {
    let schedules = Vec::from_iter(TIMER.lines().filter_map(|line| line.strip_prefix("OnCalendar=")));
    assert!(!schedules.is_empty() && schedules.iter().all(|it| it.ends_with(" UTC")), "{schedules:?}");
}
