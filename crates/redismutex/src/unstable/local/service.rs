//! Warns of a private server that stays in a systemd service, whose end can kill it.

use nix::unistd::{Uid, User};

/// The services of Debian's cron and of cronie. They have `KillMode=process`, so their end spares
/// the server, and they would mail the warning after each boot.
const CRON_CGROUPS: [&str; 3] =
    ["/system.slice/cron.service", "/system.slice/crond.service", "/system.slice/cronie.service"];

/// The warning for a server that shares the cgroup of this process. `None` outside a service, and
/// under cron.
pub(super) fn warning() -> Option<String> {
    let cgroups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    let mut paths = cgroups.lines().filter_map(|line| line.rsplit(':').next());
    if paths.any(|path| CRON_CGROUPS.contains(&path)) {
        return None;
    }
    let service = service_of(&cgroups)?;
    let uid = Uid::current();
    let remedy = if uid.is_root() {
        "make `systemd-run --scope` work there (root needs no `loginctl enable-linger`)".to_owned()
    } else {
        let user = User::from_uid(uid).ok().flatten().map_or(uid.to_string(), |user| user.name);
        format!(
            "run `loginctl enable-linger {user}`, and start the service after user@{uid}.service"
        )
    };
    Some(format!(
        "the private server has started inside {service} and may be killed when that ends, which \
         can give a lock two holders. To move the next server out of the service, {remedy}"
    ))
}

/// The service in the text of `/proc/PID/cgroup`, whose lines are `ID:CONTROLLERS:PATH`.
fn service_of(cgroups: &str) -> Option<&str> {
    let version_1 = cgroups.lines().find_map(|line| Some(line.split_once(":name=systemd:")?.1));
    let version_2 = cgroups.lines().find_map(|line| line.strip_prefix("0::"));
    // The innermost unit decides, because a terminal's scope lies below `user@UID.service`.
    let is_unit = |name: &&str| [".service", ".scope", ".slice"].iter().any(|it| name.contains(it));
    let unit = version_1.or(version_2)?.rsplit('/').find(is_unit)?;
    unit.ends_with(".service").then_some(unit)
}
