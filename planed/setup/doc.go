// Package setup turns a host with systemd into the server of a plane and a depot. It uses the units that the package
// fleet-plane has installed. Without them, it installs the running program and the depotd beside it, with the same units.
//
// # Invariants
//
//   - Run leaves no change until it has checked the URLs, the units, the ports and the invitation's file.
//   - Each step compares the host with what is wanted, so a second Run finishes an interrupted one, and restarts no service
//     that is as it should be. Run keeps the settings and signers that a user has added.
//   - If a step fails or the context ends on a server whose plane was running, Run restores the previous programs, settings and
//     services.
//   - A plane that has a user keeps its URL, and gets another owner's invitation only on request.
//   - Nothing that the plane's account can read has the depot's secret, and the plane's files do not name the depot. The
//     depot has only the digest of its own secret.
//   - Run withdraws a configuration that nginx refuses, and never reloads nginx with it.
//   - In a backup or a restore, the plane and the depot each handle their own data, under their own accounts. Only root sees both
//     parts, and only in pipes.
//   - Restore changes nothing until the whole backup is verified. It disables the services while it changes their data, and Run
//     refuses the host for as long. A repeated Restore starts again, and removes nothing that is not from a backup.
//
// # Files on the host
//
// Missing units go to /usr/local/lib/systemd/system. Installing the package later replaces them and the copied programs.
// Setup creates no gate token. While it undoes a change after Ctrl-C, SIGTERM or a closed terminal, it ignores further
// interrupts.
//
// With nginx, the plane and the depot listen on 127.0.0.1:7443 and :7444, and nginx routes by host name. Setup writes
// /etc/nginx/modules-enabled/90-fleet.conf. If that directory is missing, it writes /etc/nginx/fleet.conf and prints the
// include line. Each machine keeps a connection open, so setup raises nginx's open file limit without a restart, and saves
// it in /etc/systemd/system/nginx.service.d/10-fleet.conf. The user's own worker_rlimit_nofile takes precedence.
//
// On a PostgreSQL host with neither plane.db nor a depot, setup configures only a replica, and schedules no backups.
//
// # Writable directories
//
// The plane's service can write only under /var/lib/fleet and /var/log/fleet. If an option needs another directory, planed
// prints the line to add to the unit.
//
// # Files in a backup
//
// A backup includes the files named in the plane's flags, environment variables and LoadCredential= settings.
//
// # Limits with nginx
//
// nginx needs no certificate. No other site can share the port, and all clients share one rate limit for failed
// logins. For more than about 300 machines, raise `worker_connections`: each machine uses two.
//
// # A new invitation
//
// If nobody can log in, `--new-invitation` gives another key access to the plane and depot. Machines accept that
// key's orders only after an administrator runs `fleet team add`.
//
// The package must not link the depot's code. It knows the depot as an administrator does: by its unit, its settings, its
// file of signers and its certificate.
//
// # After SIGKILL or a power cut
//
// Run cannot restore the previous programs after SIGKILL or a power cut, so the user runs planed setup again.
package setup
