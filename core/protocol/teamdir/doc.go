// Package teamdir defines, verifies and writes the files of a team's directory, and what a computer accepts of them.
//
// # Format
//
//	members/NUMBER   a List; the one with the highest number is in force
//	plane            the Settings
//	machines/ID      a Machine
//	people/NAME      any number of Addition
//
// Each is a TOML text, followed by its SSHSIG in the namespace wire.NamespaceTeam. Line ends do not count.
//
// # Invariants
//
// Somebody who can only change the files can withhold a change, and nothing else (R46).
//
//  1. A list counts only if it follows the list that the computer has accepted. Each list has the digest of the one
//     before it, and is signed by an administrator of that one. A computer without an accepted list needs the
//     fingerprint of an administrator who has signed one of the lists. That signature covers all earlier lists.
//  2. Every other text counts only while its signer is in the list in force, or was added by the same person with a key
//     that counts. This also holds for a text that the computer accepted earlier.
//  3. A computer keeps what it has accepted. A file that is missing, invalid or is older changes nothing.
//  4. A text names its team, its kind and its subject, so it is valid under no other name.
//
// A computer that has accepted nothing yet cannot notice that the whole directory is old. It then believes an old list,
// and with it the people who have left since.
//
// The package knows neither planes nor where a computer stores what it has accepted.
package teamdir
