// Package credential keeps a machine's secret on disk, through rotations, crashes, full disks and
// lost answers.
//
// Invariant: if the plane ever accepted this machine, the disk always holds a credential that the
// plane accepts.
//
// # Files
//
// Each file has mode 0600 and is replaced only by a rename:
//
//   - credential: generation n, the current one
//   - credential.next: generation n+1, while a rotation is in progress
//   - credential.previous: generation n-1
//   - credential.lasting: the latest generation that the plane has accepted for at least a day
//
// Each file names its machine and its generation and contains the digest of its secret. A file that
// was altered or written only in part is therefore recognized and never used. It is not deleted. If
// its name is needed, it is renamed to NAME.damaged. Package statebackup repairs `credential` and plane.json.
//
// # Rotation
//
// The invariant holds after each of these steps:
//
//  1. The machine creates secret n+1. It writes and syncs a temporary file, renames it to credential.next,
//     syncs the directory and reads the file back. The plane does not know the secret yet. After a crash,
//     credential.next is missing or complete, and the plane still accepts n. If credential.next already exists,
//     its secret is used again, because a retried request must carry the same digest.
//  2. The machine presents n and sends only the digest of n+1. The plane accepts n until n+1 is
//     used, even if the request or the answer was lost.
//  3. The machine presents n+1. If the plane refuses it, the machine falls back to n, making one attempt per
//     interval. The first use of n+1 makes the plane replace n. The disk has held n+1 since step 1.
//  4. Once n+1 has worked, the machine saves n as credential.previous. It uses a hard link, which works even on
//     a full disk. Then credential.next is renamed to credential. After a crash at any point, n+1 is in one of
//     these two files.
//
// credential.previous changes only in step 4, when n+1 has worked. The machine therefore keeps n-1
// until n+1 has worked. A plane that was restored from a backup one generation old accepts only the
// credential in credential.previous. The machine presents this credential after the plane has
// refused the others. If the plane accepts n-1, the machine sends the digest of n again.
//
// # Several forgotten rotations
//
// A plane that is restored from an older backup knows none of these three generations. The same happens if an
// attacker takes over a plane and makes the machine rotate several times, and the plane is then restored. The
// machine therefore copies the current credential to credential.lasting once the plane has been accepting it
// for a day. The machine presents this copy after the plane has refused the other credentials. The copy changes
// only when the plane has accepted a later generation for a day.
//
// Suppose that credential.lasting holds generation k. If the plane accepts k, the machine sends the
// digest of k+1 again. If k+1 is no longer on the disk, the machine cannot rotate
// yet. It keeps all files until the plane has accepted credential.lasting for another day. Then it
// makes credential.lasting the current credential again, deletes the later ones, and can rotate as
// usual.
//
// # Answering a request to rotate
//
// The plane identifies each rotation request by its timestamp. The machine answers the request by using a
// secret created for it. The timestamp is stored in the secret's file, so every check-in that presents the secret
// can name the request, even after agentd restarts or the plane is restored from a backup. A secret that was
// staged before the request arrived does not satisfy the request. The machine first promotes that secret and
// then creates another one (R16).
//
// # Other processes
//
// Before each step, the store rereads the files under a lock that all writers share. Two agentd processes can
// end up in one directory if the separate single-instance lock is unavailable. Both then use whichever secret
// was staged first, and neither replaces it. Only a damaged credential.next is replaced. The plane cannot know
// the digest of such a secret, because each new file is read back before the digest is sent.
//
// If a file cannot be read, the credential in memory stays valid. Until the file can be read again,
// nothing is renamed or written. If the current or the staged credential disappears from the disk
// while agentd runs, agentd writes it back, unless an install put another one in its place.
//
// # Errors
//
// A failed write changes nothing that is in use, and Status.WriteProblem reports it. The package never
// drops a credential because the plane refused it.
//
// The package also keeps the plane's URL and trust roots, which a user's signed statement can
// change (see move.go), and the gate token (see gate.go).
//
// The check-in loop calls only in-memory methods, such as CredentialToPresent, MarkAccepted and MarkRefused, so a slow disk never
// delays a check-in (R17). Other methods, such as AdvanceRotation, Install and Reload, use the disk or the network.
//
// # A machine that boots from a snapshot
//
// If you boot a machine from a snapshot taken before its last rotation, it goes absent with credential_behind, or
// with no stated reason if it missed three or more rotations.
package credential
