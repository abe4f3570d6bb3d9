//! Reads the name of the system's time zone.

use chrono_tz::Tz;

/// The zone that `TZ` or the system names. Its rules are built in, because small images have no zone files.
pub fn local_zone() -> Option<Tz> {
    let name = std::env::var("TZ").ok().or_else(|| iana_time_zone::get_timezone().ok())?;
    // `TZ` may be the path of a zone's file, or of the system's.
    let from_path = |path: &str| path.rsplit_once("zoneinfo/")?.1.parse().ok();
    match name.trim_start_matches(':') {
        "/etc/localtime" => iana_time_zone::get_timezone().ok()?.parse().ok(),
        name => name.parse().ok().or_else(|| from_path(name)),
    }
}
