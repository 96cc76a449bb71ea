// Package localstate holds what all workstation commands share: the settings (flags, then FLEET_* variables,
// then the person's config.toml, then /etc/fleet/config.toml), and the state that fleet keeps between two
// commands. The state consists of the known planes, their login sessions, each machine's SSH destination,
// and the last audit entry seen. Every file is private and is replaced as a whole.
//
// The package must not know the command line. Package factory opens the state for a command.
//
// # Files
//
// These are below $XDG_STATE_HOME/fleet. They stay valid as long as the plane keeps its URL and its root.
//
//   - `default-plane`: URL of the plane of the last login.
//   - `jobs/ID/fleet/`: the same files for each job with an invitation, so that it never uses the login of the account.
//   - `verified-plugins/`: on macOS, the verified copies from which plugins run.
//   - `planes/ID/plane.json`: URL, root certificates, the key's fingerprint, last verified audit entry.
//   - `planes/ID/session`: token of the login session (secret).
//   - `planes/ID/retired-sessions`: tokens of earlier login sessions that `fleet logout` must end (secret).
//   - `planes/ID/disputed-names.json`: names that mean different machines in a link and at the plane.
//   - `planes/ID/login-key`: path of the key file of the last login.
//   - `planes/ID/replaced-key`: the old and the new key of an unfinished `fleet team replace-key`.
//   - `planes/ID/urls.json`: URLs of the plane that the person named or signed.
//   - `planes/ID/links.json`: SSH destinations of machines.
//   - `planes/ID/refused-logins/`: for each machine, when SSH has last refused this computer's login.
//   - `planes/ID/admissions/`: the secrets that open the order address of a machine that was admitted in advance, until
//     its first order.
//   - `planes/ID/approvals/`: the keys of machines whose approval has begun, and is not recorded yet.
//   - `planes/ID/addresses/`: what fleet needs to encrypt orders for machines.
//   - `planes/ID/machine-keys/`, `order-tickets/`, `passes-proofs`: what fleet needs to verify what machines sign.
//   - `planes/ID/uploads/`: the keys to the files that this computer has put into a depot, and the right to free them.
//   - `planes/ID/orders/`: commands, scripts and selectors of the orders that this computer submitted in the last 30
//     days. Package batch defines these files, and those of tickets and uploads.
//   - `planes/ID/team.json`, `team-machines.json`: the path of the team's directory, the commands that the person
//     allowed, and which links came from the team.
//   - `planes/ID/team-pending/`: changes that are not in the team's directory yet.
//   - `teams/ID/`: what this computer has accepted of a team's directory, and the team's private keys.
//   - `pins.json`: confirmed host keys.
//   - `depot-bucket.json`: whether the bucket takes POST or PUT.
//   - `planes/ID/meetings/`: for each open meeting, its place and the key that logs in there.
//   - `meeting-depot.json`: the depot for meetings beside a bucket.
//   - `depot.json`: the chosen depot.
//   - `depot-key`: age key that opens this computer's output in a depot (secret).
//   - `artifact-signers`: keys whose artifacts are trusted, besides the one that `make build` links in.
//   - `artifact-sign`: key that signs artifacts (secret).
//   - `plugins.lock`: plugins that may run, with their SHA-256.
package localstate
