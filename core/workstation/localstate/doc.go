// Package localstate holds what all workstation commands share: the settings, and the state that fleet keeps between
// commands.
//
// Settings come from flags, then FLEET_* variables, then the user's config.toml, then /etc/fleet/config.toml. The state
// includes the known planes, their login sessions, each machine's SSH destination and keys, and the last audit entry seen.
// Every state file is private and is replaced atomically.
//
// This package must not depend on the command line. Package factory opens the state for a command.
//
// # Files
//
// These are under $XDG_STATE_HOME/fleet. They stay valid as long as the plane keeps its URL and root certificate.
//
//   - `default-plane`: URL of the plane of the last login.
//   - `jobs/ID/fleet/`: a separate set of these files for each job with an invitation, so that a job never uses the
//     account's login.
//   - `verified-plugins/`: on macOS, the verified copies from which plugins run.
//   - `planes/ID/plane.json`: URL, root certificates, the login key's fingerprint, last verified audit entry.
//   - `planes/ID/receipt`: lets the plane notice that its store has gone back in time.
//   - `planes/ID/session`: token of the login session (secret).
//   - `planes/ID/retired-sessions`: tokens of earlier login sessions that `fleet logout` must revoke (secret).
//   - `planes/ID/disputed-names.json`: names that mean different machines in a link and at the plane.
//   - `planes/ID/former-names.json`: names that links had before a colleague renamed their machines.
//   - `planes/ID/login-key`: path of the key file of the last login.
//   - `planes/ID/replaced-key`: the old and new key of an unfinished `fleet team replace-key`.
//   - `planes/ID/urls.json`: the plane's URLs that the user typed or signed.
//   - `planes/ID/rotations.json`: the URL and root rotations that fleet stopped watching.
//   - `planes/ID/links.json`: SSH destinations of machines.
//   - `planes/ID/refused-logins/`: when each machine last refused this workstation's SSH login.
//   - `planes/ID/admissions/`: for each machine admitted in advance, the secrets that decrypt the encryption key that it
//     sends when it joins. They are deleted once that key is known.
//   - `planes/ID/approvals/`: the keys of machines whose approval is in progress.
//   - `planes/ID/addresses/`: each machine's encryption key and audience.
//   - `planes/ID/machine-keys/`, `order-tickets/`: what fleet needs to verify machines' signatures.
//   - `planes/ID/uploads/`: what fleet needs to decrypt and delete the files that this workstation uploaded to a depot.
//   - `planes/ID/orders/`: commands, scripts and selectors of the orders that this workstation submitted in the last 30
//     days. Package batch defines these files, and those of tickets and uploads.
//   - `planes/ID/team.json`, `team-machines.json`: the path of the team's directory, the link commands that the user
//     approved, and which links came from the team.
//   - `planes/ID/team-pending/`: changes that are not in the team's directory yet.
//   - `teams/ID/`: what this workstation has accepted from a team's directory, and the team's private keys.
//   - `teams/ID/name-check-*`: when the depot last confirmed the team's directory, or failed to, and when the plane confirmed a name instead.
//   - `pins.json`: confirmed host keys.
//   - `depot-bucket.json`: whether the bucket takes uploads by POST or PUT.
//   - `planes/ID/meetings/`: the depot location and login key of each open relayed connection.
//   - `meeting-depot.json`: the built-in depot that relays connections when storage is an S3 bucket.
//   - `depot.json`: the chosen depot.
//   - `depot-key`: age key that decrypts this workstation's output in a depot (secret).
//   - `artifact-signers`: keys whose artifacts are trusted, besides the one that `make build` links in.
//   - `artifact-sign`: key that signs artifacts (secret).
//   - `plugins.lock`: plugins that may run, with their SHA-256.
//
// # What a thief can do with these files
//
//   - With the upload records, a thief can read and delete the user's --file uploads, but cannot change them or read
//     output. Cancel those batches.
//   - With the records of relayed connections, a thief can use those connections while they are open, as the agent's
//     account, but cannot open new ones. Run the fleet order cancel --running that fleet show prints.
//   - With depot-key, and a copy of the depot or a machine's audience, a thief can read this workstation's output.
//     With the team directory, they can read what is encrypted for the team. They cannot reserve depot space or
//     submit orders. Delete depot-key, and in a team, remove this workstation's SSH key.
//
// # If a file is lost
//
//   - planes/ID/ (your login, links, machine encryption keys, and records of batches, uploads and relayed
//     connections): Log in again. fleet team use restores links and keys. Without a team, import a saved fleet host
//     export, and connect to each machine so that fleet learns its key. A machine from fleet admit that has had no
//     order yet needs fleet host audience.
//   - teams/ID/ (the team's files and private keys, and changes not yet uploaded): Confirm the team again, or get a
//     new invitation.
//   - pins.json (confirmed host keys): Confirm them again.
//   - depot.json, depot-key (the depot, and the key that decrypts this workstation's output): Choose the depot again.
//     Earlier output is unreadable.
//   - artifact-signers (additional trusted artifact signing keys): fleet artifact trust
//   - artifact-sign (the artifact signing key of contrib/install.sh): Machines refuse bundles signed with the new
//     key.
package localstate
