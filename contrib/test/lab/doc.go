// Package lab starts real hosts for tests. Each has its own systemd, logind, sshd,
// accounts, network and disk. All of them run on the machine that runs the tests, behind a
// router with NAT.
//
// A lab is a subnet of 10.97.0.0/16 that only the root namespace can reach:
//
//	root namespace                   router namespace                 one namespace per host
//	  PlaneAddr    .1   ┐               .2  "outer"                      .130 host0
//	  OperatorAddr .3   ┴──── veth ────      masquerade, filter ── veth ── default via .129
//
// A host reaches only PlaneAddr, and PlaneAddr sees it under the router's address. The root
// namespace reaches hosts from OperatorAddr, which its kernel selects as the source address.
// Connections from PlaneAddr to a host fail. Hosts reach each other only if HostSpec.From allows
// it.
//
// The lower layer of a host's disk is this machine's root directory, so programs that are
// installed here are also installed on the host, except with HostSpec.Debian13. What the host
// writes stays in memory until the lab is closed, also through power cuts.
//
// A lab leaves nothing behind, except a route that makes 10.97.0.0/16 unreachable. If a program
// still tries to connect to a closed lab, it therefore gets an error, and its packets do not leave
// this machine.
//
// The script teardown.sh removes a lab. Three parties can run it: Close, a watcher process that
// notices through a pipe that its owner has died, and New, which looks for labs whose owner and
// watcher are both dead. The script locks the lab's directory and acts only if its token is the one
// in that directory. Running it twice or late therefore cannot harm a later lab with the same
// number.
//
// # Use
//
// To start a lab manually:
//
//	go build -o bin/lab ./contrib/test/lab/cmd/lab
//	bin/lab check                          # prints what is missing, if anything
//	bin/lab up --detach --account dana     # prints the addresses, the host keys and the private key
//	bin/lab exec h1 -- uname -a
//	bin/lab down
//
// In tests:
//
//   - Hosts can reach only the lab's plane address, so start planed there.
//   - Host.NewLink delays a host's IP packets. Measure throughput with it, because a TCP proxy hides slow start and
//     socket buffers.
//   - For a minimal Debian 13 host, build its image with contrib/setup.sh test, and use HostSpec.Debian13 or lab up
//     --debian13.
//   - Host.PowerCut discards unflushed data only if the host has a Layout, which requires NeedPowerCuts. Test with
//     e2e's onEachLayout, because a single file system hides missing flushes.
//
// The package does not know fleet's programs or protocols. It needs Linux and root.
// Available says what is missing, and Need skips or fails a test for that reason.
package lab
