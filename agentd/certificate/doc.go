// Package certificate stores a machine's keys and client certificates for mutual TLS (R27). It tolerates
// crashes, full disks, lost answers, sleep and wrong clocks. The bearer token is stored by package credential.
//
// Invariant: the key by which the plane recognizes the machine is always on the machine's disk, and
// synced. With the key and its bearer token, the machine can get a certificate at any time. An
// expired certificate therefore never locks the machine out.
//
// # Files
//
// Each file has mode 0600 and is replaced only by a rename:
//
//   - certificate: the key in use
//   - certificate.next: a new key that the machine does not use yet
//   - certificate.previous: the key before the current one
//   - certificate.lasting: the latest key that the plane has accepted for at least a day
//
// Each file contains a key and, once there is one, the certificate for it, so that the two are
// always read together. Each file also contains a digest of its content. A file that was written
// only in part is therefore recognized, renamed to NAME.damaged and not used.
//
// # A new key
//
// The invariant holds after each of these steps:
//
//  1. The machine creates a key. It writes and syncs a temporary file without a certificate, renames it to
//     certificate.next, syncs the directory and reads the file back. The plane does not know the key yet. If
//     certificate.next exists, its key is used and never replaced. The plane may know that key already, because
//     the answer to an earlier request may have been lost.
//  2. The machine asks the plane to certify the key. Until a certificate for this key is used, the
//     plane still accepts the previous key or bearer token, even if the request or the answer was
//     lost.
//  3. The machine checks that the certificate is for the key, and writes both with one rename. Only then does
//     it open a connection with the certificate. It tests the connection before using it for check-ins, so that an
//     unreachable listener does not make a check-in fail.
//  4. The machine checks in with the certificate. The first use of the certificate makes the
//     plane stop accepting the previous key or bearer token. The disk has held the key since step
//     1.
//  5. The machine renames certificate to certificate.previous, and certificate.next to certificate.
//     After a crash between the two renames, the key is in certificate.next, which is used first.
//
// # Renewing, and switching back to a bearer token
//
// To renew a certificate, the machine requests a new one for the same key. It writes both to a new
// file, which replaces the old file with one rename.
//
// When a machine switches back to a bearer token, the plane accepts the next generation of the token before it
// stops accepting the certificate. Once a check-in with that token succeeds, the file `certificate` is renamed to
// certificate.previous. The machine keeps this key because a plane restored from an older backup may know no
// other.
//
// A restored plane may know only the key in certificate.previous or the one in certificate.lasting. If the
// plane refuses the other keys and the bearer token, the machine requests a certificate for each of these two
// keys in turn. The first key that the plane certifies becomes the next key and then the current one. The
// documentation of package credential explains why the machine keeps two earlier keys.
//
// # Clocks
//
// The machine uses the plane's time to decide whether its certificate has expired. Until it learns the clock
// offset, a machine with a wrong clock may present an expired certificate. The plane then refuses the
// handshake, and the machine requests a new certificate.
//
// A key is presented only if the machine ID in its file matches the ID in the credential, so files copied from
// another machine are ignored.
//
// The check-in loop calls only methods that do not use the disk (R17).
//
// # At the plane
//
// The plane refuses to start without the mutual TLS listener while machines depend on it. fleet show reports any use of the
// bearer token other than a request for a certificate. Switching back to a bearer token issues a new one, and the old one
// stays revoked. Certificates omit serverAuth so that no machine can act as a server under the plane's CA.
//
// # A blocked port
//
// If a firewall blocks the mutual TLS port, fleet rotate MACHINE --kind bearer still reaches the machine within 16
// check-in intervals.
package certificate
