// Package installation finds an installation's directories on this machine. It collects the facts that
// core/system/agentpath needs, such as the account and the OS machine ID, and reads the service record. It also records
// which host an installation belongs to. It knows nothing else about the directories' contents.
//
// # Files in the data directory
//
//   - `credential`, `credential.next`, `credential.previous`, `credential.lasting`: the secret that authenticates the
//     machine.
//   - `certificate`, `certificate.next`, `certificate.previous`, `certificate.lasting`: key and certificate for mutual
//     TLS.
//   - `gate`, `gate.next`: the gate token.
//   - `plane.json`, `plane.next`, `plane.previous`: URL and trust roots of the plane.
//   - `signers`: keys whose signatures the machine accepts for orders, a new URL and new roots.
//   - `receipt`: lets the plane notice that its store has gone back in time.
//   - `proxy.json`: the proxy, with its password.
//   - `proxy-next.json`: the proxy that takes over when that one stops working.
//   - `team-chain`: the signed member lists of the machine's team, and the keys that members have added.
//   - `team-list`: the number and the former keys of the latest member list of each team.
//   - `removed-signers`: when each key was last removed or narrowed, so that an older order cannot undo that.
//   - `order-signers`: keys whose signatures the machine accepts only for orders.
//   - `limited-signers`: limited keys, with their commands, scripts and dates.
//   - `orders`: the journal of orders, and the private key that decrypts orders.
//   - `one-time-key`: the key of a team's admission file, for the orders from before the machine joined.
//   - `signing-key`: the secret of the key with which the machine signs results, output and fetched files.
//   - `orders.note`: the public key of the journal, which shows when the journal was lost.
//   - `disk-reserve/`: about 1 MiB, with which a full disk still records a repair and the removal of a key.
//   - `boots`: the number of boots, which shows the plane a disk that forgets.
//   - `plane-time`: the plane's time, normally saved once a day, for a machine whose clock jumps ahead.
//   - `unattended`: the ID of the last boot that started the agent without a user.
//   - `*.copy`: checked copies of small files.
//   - `installation`: the secret ID of this installation.
//   - `service.json`: scope, service manager, and how to start the service.
//   - `host`, `shared` (user scope): the host that last ran the agent, and whether another host has used this home.
//   - `service/`: the script that starts the agent under plain or OpenRC, and its state.
//   - `activity.jsonl`: who has done what. See package activitylog.
//   - `through-sudo`: while it exists, the agent adds no block of the team's keys to authorized_keys.
//   - `no-meetings`: while it exists, the machine refuses relayed connections.
//   - `bell.json`: the ticket with which the machine waits at the depot. See package doorbell.
//   - `no-connection` (also in the runtime directory): an order's process could not connect to the depot.
//   - `joined`: its time is when the machine joined without SSH.
//   - `listen`: address of the loopback port.
//   - `latch`: a user stopped the agent.
//   - `drain`: a user drains the machine.
//   - `versions/`, `current`, `previous`, `held`: installed versions, the one that runs, the one before, and one that
//     failed or was rolled back.
//   - `guard`, `guard.*`: the guard, its count of crashes, and its last return to the previous version.
//   - `artifact-signers`: keys whose artifacts are trusted.
//   - `sessions/`: arguments, output and exit codes of commands, and the state of uploads to a depot.
//   - `session-notices.json`: which waiting or unread sessions were counted, and their total.
//   - `workspaces/`: workspaces, with everything in them.
//   - `log/agentd.log`, `log/agentd.log.1`: agentd's own log, 1 MiB each.
//   - `log/plugins.log`: what plugins write to standard error, up to 1 MiB.
//   - `log/service.log`: the output of the service, if the service manager has no log of its own.
//   - `restarting` (in the runtime directory): agentd has exited in order to restart.
//   - `login.json`: the variables and limits for orders.
//   - `checks.d/`: the owner's health checks.
//   - `releases.json`, `release-checks/`: the machine's version of each release, and the scripts that verify them.
//   - `releases-former.json`: the versions whose per-machine files were sent to the device's previous ID.
//   - `release-files/`: the archives of the current and previous versions. Removing them costs only a download.
//   - `failing-checks`: the names of the health checks that have a warning.
//   - `findings.json`: the blocking findings of vendors' probes.
//   - `service-backups/`: edited service files that a user had fleet overwrite, and the last overwrite's journal.
//   - `facts.d/`: the owner's facts.
//   - `verified-plugins/`: verified copies of the probes, and notes on which files are verified.
//   - `facts.json`, `groups`, `row.json`, `log-request`, `revoked`, `*.lock`, `lock`: agentd's own notes.
//   - `agent.sock`, `mint.sock`: the sockets of the agent's API.
//
// A system service can also have the drop-in `login-limits.conf`, with each hard limit of the login that is above the
// default of systemd.
//
// # A home that several hosts share
//
// Each host has its own directory and its own service. The first service is `fleet-agent`, and each further one is
// `fleet-agent-ID`. Every host starts all of these services, and an agent that belongs to another host ends at once.
// systemd skips the services of hosts with another architecture.
//
//   - Each host needs its own OS machine ID. If two hosts with different names have the same ID, fleet refuses to work
//     on the second host while the agent runs on the first. In all other cases, fleet treats hosts with the same ID as
//     one host.
//   - If another host has overwritten a machine's service, `fleet install HOST` registers a new service.
//
// ID derives from the machine ID that the operating system has at the first install. If XDG_DATA_HOME changes, fleet
// finds the installation in the default place, through its systemd unit, or through the user's link.
//
// If the OS machine ID changes, all commands find the installation by the host name. If that changes too, and the home is
// local and has one installation, the service still starts the agent. `fleet install` then finds the installation while
// the agent runs, or through the user's link.
//
// # Rare cases
//
// `mount -o remount,ro` fails while the agent has files open for writing: during a session, and without systemd,
// while it writes `log/service.log`.
//
// A reset that the agent cannot see, such as a virtual machine that discards its disk changes, can take two reboots
// to raise disk_forgets.
//
// An administrator who saves and restores a tmpfs across reboots can mount it with `mount -t tmpfs fleet-lasting
// /var/lib/fleet-agent`. The agent treats a mount with that name as persistent.
//
// # Commands with disk_forgets
//
//   - fleet run: The order runs once. If the machine reboots before reporting the result, the order is interrupted
//     (forgotten), and --undo does not run. --reboot is refused.
//   - fleet rotate, update, rollback, signers add and proxy set: The machine does not make the change.
//   - fleet signers rm and team sync: They apply the change but fail, because the next reboot restores removed keys.
//   - fleet stop, drain and uninstall: They work until the next boot.
package installation
