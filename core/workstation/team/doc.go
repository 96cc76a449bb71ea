// Package team implements the team commands: reading the team's directory, saving local changes to it, adding and
// removing members, checking that a removal has taken effect everywhere, and preparing member lists for machines.
//
// The decisions are made by pure functions. An Editor reads the directory beforehand, and signs the result afterward.
// Package teamdir defines the files, and package localstate stores this workstation's state. This package must not depend
// on the command line: it never prompts, defines no flags, and prints only through a Printer.
//
// # Syncing and stale names
//
//   - The sync that follows a restriction sends the whole member list, including earlier changes. While the depot is
//     down, fleet cannot tell what the member's waiting orders run, so it cancels them all, or only lists them if the
//     member keeps a full key.
//   - A command fetches colleagues' changes when it starts, and uploads its own when it finishes. To stay fast, ls, exec
//     and similar commands fetch only if a link is missing or a name may have moved.
//   - To notice a moved name, a command asks the depot while it connects. For ten minutes afterward, shared connections
//     ask in the background instead. A name that the plane was seen to use for another machine is refused as ambiguous.
//   - If the depot does not answer, fleet says so only at a terminal, and asks again a minute later. The depot's monthly
//     signature is automatic except with a security key, so an ssh-agent may ask the user to confirm it.
//   - Without a team, a stored name lasts until fleet host link runs, or until the relayed connection ends.
//   - A link cannot be shared if, for example, its ProxyCommand names a file in the user's home directory. fleet warns
//     about that.
//
// # What a key may do
//
// roleOf gives each key one role. Machines and the depot enforce the same rights with package teamlist.
//
//	role           key                               orders         signs entries,       signs         login at the
//	                                                                gets the team's key  member lists  plane (planeRoleAndKeys)
//	viewer         has --view                        none           no                   no            limited
//	limited        has another limit                 within limits  no                   no            limited
//	member         has no limit                      all            yes                  no            operator
//	administrator  no limit, listed with --admin     all            yes                  yes           owner
//
// If an administrator adds another key of their own with fleet team add-key, that key is only a member. The plane assigns
// roles to users, not keys, so a limited key gets no login if its owner also has a full key.
//
// # When a change widens rights
//
// RightsChange.Gains compares a member's keys before and after a change. Each row is checked separately.
//
//	before            after                                   gain
//	only listed work  no --allow, --allow-script or similar   GainRunAnything
//	only listed work  another command, script, release, ...   GainNewWork
//	no patches        --allow-patches                         GainPatches
//	--on              no --on, or another machine             GainAllMachines, GainMoreMachines
//	--until           no --until, or a later date             GainNoExpiry, GainLaterExpiry
//	any limit         no limit                                GainMember
//	no --admin        --admin                                 GainAdmin
//
// # Restricting a key (R49)
//
//   - When fleet team add confines a key that could run anything, it cancels the key's waiting orders unless the limits
//     are known to allow them, and then sends the list. It warns if either step fails. A rerun repeats neither, even if
//     the first run was killed.
//   - If the member keeps another full key, fleet team add only lists their waiting orders that have no batch record. It
//     also trusts the key's own records of what its orders run, so use fleet team rm for a key that you distrust.
//
// # The other decisions
//
// These files contain the decisions, and have table tests. The other files read, sign and send.
//
//	add.go, remove.go   the next member list
//	scope.go            which machines --on selects
//	access.go           who has access, including access from outside the member list
//	people.go           a member's user and role at the plane
//	leaver.go           which users and keys the plane must revoke when a member is removed
//	confirmed.go        whether a machine has confirmed a removal
//	distrustdepot.go    which depot the team uses after a removal with --distrust
//	keybackupplan.go    whether the depot should keep a key backup for a sole administrator
//	names.go            a machine's name, and whether a user has confirmed it
//	restoredplan.go     which changes to repeat on a plane that was restored from a backup
//
// # A name that nobody takes
//
// If no machine takes a renamed machine's old name, a colleague can keep using it over SSH until they run a command
// that syncs the directory, such as `fleet run`.
//
// # When a machine's key is recorded
//
// After a restore, a machine gets its ID back only if the team has recorded its key (R57). An install, an order or
// fleet team save records it. So does fleet, if the depot carries the team's directory and your key is a file that no
// ssh-agent holds.
//
// # A credential that was rotated twice
//
// If a machine's credential was rotated twice since the backup that was restored, delete it and add it again: fleet
// cannot tell it from a copy of its disk.
package team
