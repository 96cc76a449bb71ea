// Package teamdir defines, verifies and writes the files of a team's directory, and what a computer accepts of them.
//
// # Format
//
//	members/    the lists (teamlist.List)
//	people/     the keys and computers that members have added (teamlist.Addition)
//	machines/   changes of the machines' entries (change)
//	settings/   changes of the settings, and invitations
//	images/     changes that record and retire disk images
//	keys/       the team's private age keys, each sealed for one computer
//
// A file's name ends with a digest of its content, and proves nothing. fleet only adds files, so git can merge any two
// checkouts. Line ends do not count.
//
// # Invariants
//
// Somebody who can only change the files can withhold a change, and nothing else (R46).
//
//  1. A computer accepts only a descendant of the list that it has accepted, or of its pin. It never chooses a side of a
//     fork by itself.
//  2. A change counts only while its signer is a full key of the team, or an administrator has adopted it. The plane and
//     the depot need an administrator.
//  3. A computer keeps what it has accepted. A file that is missing, invalid or older changes nothing.
//  4. A computer gives machines no right that its checkout lacks, and seals nothing for a computer that it lacks.
//  5. No file is parsed before its signature has shown that a key of the team has written it.
//  6. The files that a computer holds in memory have a limited total, in which no other key displaces a member's file.
//  7. A retirement, a deletion or a label's removal that a computer has accepted outlasts its signer, unless an
//     administrator has dropped that key's changes.
//
// A computer that has accepted nothing yet cannot notice that the directory ends early, after its pin. It then believes
// that list, and with it the people who have left since.
//
// # The depot as the carrier
//
// A Mirror does what people do with git. The depot is trusted no more than a repository, so the rules above still decide.
//
//  8. Changes travel sealed for the list's DirectoryKey, which a removal replaces. Members get it through the team's key,
//     and invitations through an envelope. No computer seals a change again under an earlier key than it came with.
//  9. A computer uploads only what it has written or fetched, and the lists that these follow. A file is in the Outbox
//     before it is in the directory, and leaves the outbox after the ledger has it. A crash can only repeat an upload.
//  10. A fetched file has a name that its content decides, so it replaces no other file. Their total is limited.
//  11. A machine gets no list before the depot has it, unless that list or a later one takes a right away. Colleagues
//     cannot publish while a machine has a list that they cannot fetch, and only a removal is worth that.
//
// # Teams without a chain
//
// The files unchained*.go have the form that released programs write: members/NUMBER, plane, machines/ID and people/NAME,
// each a TOML text with its signature. Only computers verify these lists. Writer.Upgrade converts such a directory.
//
// The package knows neither planes nor where a computer stores what it has accepted.
package teamdir
