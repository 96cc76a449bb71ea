// Package teamdir reads, verifies and writes a team's directory: the signed files that its members share.
//
// Each workstation has a copy of the directory, called its checkout. Git or the depot (the "carrier") keeps the copies in
// sync, and neither is trusted. ReadAndVerify therefore verifies the checkout against what the workstation accepted last time, and
// returns the new accepted state. A Writer adds files.
//
// # Format
//
//	members/    the member lists (teamlist.List)
//	people/     the SSH keys and workstations that members added for themselves (teamlist.KeyAddition)
//	machines/   changes to machines' entries (change)
//	settings/   changes to the team's settings and plugin pins, and invitations
//	images/     changes that record or retire disk images
//	keys/       the team's private age keys, each encrypted for one workstation
//
// fleet only adds files, and each name ends with a digest of the content, so git can merge any two checkouts. Trust comes
// from a file's signature, never from its name. Line endings are ignored.
//
// A change is valid only while its signer is in the team. An administrator who removes a member therefore "adopts" that
// member's changes, by signing a list of their digests.
//
// # Invariants
//
// An attacker who can edit the files, but has no member's key, can only withhold changes (R46).
//
//  1. A workstation accepts a member list only if it descends from the list that it accepted before, or from the user's
//     pin. At a fork, it never picks a branch by itself.
//  2. A change is valid only while its signer is a full key of the team, or an administrator has adopted it. Only an
//     administrator can change the team's plane, depot or plugin pins.
//  3. A workstation keeps what it has accepted, even if the file is later deleted, damaged or rolled back.
//  4. A workstation sends machines no right that its checkout does not grant, and encrypts only for the workstations that
//     are in its checkout. Reverting an unwanted addition in git therefore stops it from spreading.
//  5. A file is parsed only after its signature shows that one of the team's keys wrote it.
//  6. The files held in memory have a size limit, and files signed by other keys cannot crowd out a member's files.
//  7. Once a workstation has accepted that an image was retired, a machine deleted or a label removed, that stays in effect
//     after the signer leaves the team, unless an administrator distrusts the signer's key.
//
// A new workstation cannot tell if member lists after its pin are being withheld. It trusts the last list that it sees,
// including any members who have since been removed.
//
// # The depot as the carrier
//
// A Mirror does the equivalent of git pull and git push with the depot. The invariants above still apply.
//
//  8. Changes are encrypted for the member list's DirectoryAgeKey, which is replaced when a member is removed. Members decrypt
//     its private half with the team's key, and invited users and jobs get it through their invitation. A workstation never
//     re-encrypts a change for an older key than it arrived with, because a removed member may hold that key.
//  9. A workstation uploads only files that it wrote or fetched, and the member lists that precede them. A new file enters
//     the Outbox before the directory, and leaves the outbox only after its upload is recorded. A crash can therefore
//     repeat an upload, but not lose one.
//  10. A fetched file's name must match its content, so it cannot overwrite another file. The total size is limited.
//  11. Machines get a member list only after the depot has it, because colleagues cannot publish while a machine has a
//     list that they cannot fetch. The exception is urgent: if that list or a later one revokes a right, it goes out at once.
//
// # Teams without a chain
//
// Older versions of fleet wrote a simpler format, which unchained*.go still supports: members/NUMBER, plane, machines/ID
// and people/NAME, each holding signed TOML. Only workstations verify those member lists; machines do not.
// Writer.Upgrade converts such a directory.
//
// # Size
//
//   - All member lists together can have 16 MiB, and there can be 4,000 of them.
//   - The members in one list can take 128 KiB.
//   - One user can have 32 added keys and 16 workstations.
//   - The directory in the depot can have 256 MiB and 200,000 files.
//
// This package knows nothing about planes, or about where a workstation stores its accepted state.
//
// # When a name moves
//
// If fleet cannot ask the depot, it asks the plane, and refuses a name that has moved. It uses its stored names,
// which can be out of date, if:
//
//   - neither responds within three seconds, or the depot is unavailable and you are not logged in;
//   - the team uses git, and you have not pulled;
//   - your workstation is missing the team's current key, or cannot write its state directory.
package teamdir
