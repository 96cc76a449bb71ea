package order

import "fleet.example/fleet/core/command"

// FilesTopic is fleet help files.
var FilesTopic = command.Topic{Name: "files", Summary: "how fleet run brings files to machines, and back", Text: `
--file and --fetch need a depot, can be repeated, and carry up to 2 GiB each. The files arrive in
a private directory, $FLEET_FILES, which is removed at the end. The command starts there, unless
--dir or -w is given. If they do not arrive, the exit code is 125.

--to DIR stores the fetched files in DIR/MACHINE, and replaces no file. If some cannot be stored,
the exit code is 3 in place of 0 or 8. fleet order output --to stores the files that come later.

` + eachHelp}

// RolloutsTopic is fleet help rollouts.
var RolloutsTopic = command.Topic{Name: "rollouts", Summary: "how fleet run publishes, verifies, undoes and paces a change", Text: releaseHelp + `

` + phasesHelp + `

The plane paces the batch, also after fleet has ended. A failed canary cancels the rest. Without
--parallel, --max-failed N starts on N machines, and allows one more for each success. An absent
machine takes no place. One that goes silent counts as failed until it reports. One that
reboots keeps its place until it is back, and fleet waits for it, for up to ten minutes. A canary
counts only if its machine still runs 15 seconds after the end.

--window goes by each machine's clock and time zone, and can have weekdays. Without it, releases and
--reboot follow the label fleet.window (fleet help label). Until an order has started in its window, it
holds up no other order. TIME is a duration from now, a local date and time, or RFC 3339. The machine itself checks
--not-before and --expires, by its own clock and by the plane's. --repair overrides a full
disk, memory_floor, groups_changed, a wrong clock and a scheduled shutdown, but not a drain or a
suspected clone. With the same --id, a repeated command runs only on the machines that do not have
the order.`}
