// Package planehost runs planed setup on a host over SSH, and fetches the secrets that it writes. It is the host's side of
// fleet setup.
//
// # Invariants
//
//   - A setup has a random ID. This workstation stores it first, and the host stores it before planed runs. Only a setup with
//     that ID continues on a host that has a plane.
//   - An upgrade needs no ID, because it reads no secret and changes no URL. It follows a backup, never installs an older
//     version, and replaces only programs that planed setup copied.
//   - Each step can be repeated. A step waits for one that a lost connection has left running.
//   - Root runs a program only if no other account can change it, or a directory above it.
//   - A key is deleted on the host only after its copy is flushed to this workstation's disk. No key here is ever replaced.
//   - No secret passes through sudo, which may log its input and output. The user's account gets the files, and reads them.
//   - A restore never replaces an open plane. It stores the backup's pin here first, and planed verifies the backup against it.
//   - The host records which backup it has restored, because a repeated restore forgets which machines have checked in.
//   - The root key never returns to a host. The recovery key is there only in memory, while planed restores the backup.
//
// The package knows planed only as an administrator does, and knows nothing of flags, questions or logins.
package planehost
