// Package backup writes and opens the one file that brings a server back, and keeps a directory of such files.
//
// # Format
//
// The file is a tar archive of regular files, compressed with gzip and encrypted with age for the recovery key. Its last file, signature.json, has the
// plane's root and intermediate certificates, and the intermediate's SSHSIG over a digest of the names, sizes and contents of all
// other files, in their sequence. DecryptAndVerify also reads the backups of older versions, which are not compressed.
//
// # Invariants
//
//   - DecryptAndVerify returns nothing of a file until all of it has matched the signature, and the root has matched the pin. It writes
//     nothing, and its memory does not depend on the file.
//   - An Archive keeps the file's age key, so a file that changes after DecryptAndVerify gives an error, and never other content.
//   - The server has only the public recovery key. Only root reads that key, so the plane's account can neither open
//     a backup nor make one that the recovery key opens.
//   - A backup gets its name only when it is complete and on the disk. The latest one is never removed to make room.
//
// # Disk space
//
// After a year with 500 busy machines, a backup peaks at about 50 GB: 18 GB for the store and its temporary copy, 20 GB for
// seven backups and the new one (each with 20 builds of 50 MB), and 11 GB for the depot at its default limit.
//
// plane.db never shrinks, but reuses the space that pruning frees. If a tenth of the file is unused, the backup compacts
// its copy, which needs room for a second temporary copy.
//
// The package must not know what the files mean, or anything of services and accounts.
package backup
