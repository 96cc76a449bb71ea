// Package statebackup keeps a second, checked copy of the small files in the agent's data directory. It repairs from the copy
// the files that a machine needs to check in, and it only reports damage to the lists of signers.
//
// Invariant: a copy replaces a file only if the file is damaged, and nothing shows that a program has replaced or
// removed it since the copy was made. The file is always the truth. Older agents and installers know no copies, and
// no other package reads one.
//
// # What counts as damage
//
// A file is damaged if it is missing, or if its reader rejects it. A flipped bit or a cut can also leave a text that
// parses. Every program replaces these files by a rename, so such a text counts as damage only if it is still the same
// file, by its inode or its time of change. Any other valid content is a change, and becomes the new copy.
//
// # Outdated copies
//
// After a rollback, an older agent can rotate a credential or a root, and leave the copy behind. If the new file is
// then damaged, the copy must not return. Each such change also writes another file, its witness: credential.previous
// for a rotation, for example. A copy records the digest of its witnesses, and is deleted unused if they have changed.
// The same rule covers a file that a program has removed on purpose, and a crash between a change and its copy.
//
// Programs remove some files to turn something off, and change no other file. Such a file is never missed (File.MayBeRemoved).
//
// A single fault loses one file. If several are missing, a user has removed them, for example to prepare a disk
// image, and their copies are deleted too.
//
// # Deleting a file on purpose
//
// To delete a file that has a copy permanently, stop the agent and delete its `.copy` too.
//
// The package must know nothing about the plane, and nothing about a file except how to recognize a valid one.
//
// # What the user does without a copy
//
// If there is no usable copy, or the agent no longer starts, reinstall. If the damaged file is credential,
// certificate or installation, run fleet delete first.
//
// The agent never restores its signers or its journal from a copy, because that could reauthorize a removed key or
// rerun an order. If the signers are damaged, it accepts the keys that it can still read. Replace them with fleet
// install HOST --signers FILE.
package statebackup
