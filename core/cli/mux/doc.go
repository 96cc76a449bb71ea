// Package mux has fleet mux, which starts, shows and stops the process that shares SSH connections.
// It also has that process, which is fleet mux serve.
//
// # Limits of a script's mux
//
//   - Commands share it only within one cgroup and one set of namespaces, with the same FLEET_* variables, PATH,
//     locale and proxy. A job with an invitation never uses another's mux.
//   - It takes no new command after ten minutes, a change to a key file, fleet mux stop or fleet logout. Running
//     commands keep their connections.
//   - A command connects by itself if its route has a ProxyCommand, its credential comes from a pipe, or the account
//     already has 16 such muxes.
//   - A systemd service with ExitType=cgroup stays active until the mux exits. That takes about five seconds, or a
//     minute if the service cannot see its own cgroup. To avoid the wait, set FLEET_NO_MUX=1.
//   - fleet tests a connection that has been silent for a second before it sends a command. If a machine dies within
//     that second, fleet cannot tell whether the command started, and retries for up to three minutes.
package mux
