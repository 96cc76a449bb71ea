// Package team decides what the commands do with a team: what this computer accepts of the directory, which changes it
// saves there, who is added or removed, what is left of a removal, and which lists a machine gets.
//
// The decisions are functions of plain data. An Editor reads the directory before them, and signs after them. Package
// teamdir has the files and their rules, and package localstate keeps this computer's state. This package must not know a
// command line: it asks nothing, defines no flag, and reports through a Printer.
//
// # What a key may do
//
// roleOf gives each key one role. Machines and the depot enforce the same rights with package teamlist.
//
//	role           key                               orders         signs entries,       signs  login at the plane
//	                                                                gets the team's key  lists  (loginOf)
//	viewer         has --view                        none           no                   no     limited
//	limited        has another limit                 within limits  no                   no     limited
//	member         has no limit                      all            yes                  no     operator
//	administrator  no limit, listed with --admin     all            yes                  yes    owner
//
// A key that an administrator has added with fleet team add-key has the role member. The plane has one role for each
// person, so a limited key does not log in if its owner also has a full key.
//
// # When a change widens rights
//
// RightsChange.Gains compares a member's keys before and after a change. Each row is checked separately.
//
//	before            after                                   gain
//	only listed work  no --allow, --allow-script or similar   GainAnything
//	only listed work  another command, script, release, ...   GainWork
//	no patches        --allow-patches                         GainPatches
//	--on              no --on, or another machine             GainAllMachines, GainMachines
//	--until           no --until, or a later date             GainNoEnd, GainTime
//	any limit         no limit                                GainMember
//	no --admin        --admin                                 GainAdmin
//
// # The other decisions
//
// These files decide, and have table tests. The other files read, sign and send.
//
//	add.go, remove.go   the next list
//	scope.go            the machines of --on
//	access.go           who has access, including access that the list does not explain
//	people.go           a member's account and role at the plane
//	leaver.go           which accounts and keys at the plane end with a removal
//	confirmed.go        whether a machine has confirmed a removal
//	distrustdepot.go    the team's depot after a removal with --distrust
//	keybackupplan.go    whether the depot keeps the team's key for a sole administrator
//	names.go            a machine's name, and whether a person has confirmed it
//	restoredplan.go     what a restored plane must repeat
package team
