// Package relay holds the machine's side of a relayed connection (a "meeting" in flags and JSON): it dials the depot, and is
// an SSH server on each stream that the depot joins. It runs as a session of its own, in fleet-plugins, so it survives a
// restart of agentd and costs a machine at rest nothing.
//
// # Invariants (R50)
//
//  1. Nothing listens. The process dials only the depot that the signed order names.
//  2. The depot is not trusted. Only the key in the order logs in, and the host key is the machine's signing key.
//  3. A login reaches agent.sock, and of mint.sock the two requests that a connection begins with. It gets no SSH session,
//     no port and no other socket. Each token names the relayed connection, so the agent knows whose sessions it starts.
//  4. The process ends wire.RelayIdleTimeout after the last use, at the end of its lifetime, and within a second or two when its signer
//     is no full signer any more. A use is a stream on which the user has sent something. Neither a depot that joins
//     streams nor an idle connection keeps the relay open.
//  5. A lost stream loses nothing. The process keeps one stream waiting at the depot, and sessions belong to the agent.
//
// The gateway is the same SSH server on standard input and output, for a user who has passed sudo. See gateway.go.
//
// # Limits
//
// A machine without AES instructions, such as a Raspberry Pi 4, encrypts relayed connections and sudo links with
// ChaCha20. A `fleet` that runs with `GODEBUG=fips140=on` cannot connect to it that way.
//
// A relayed connection can carry 64 SSH connections.
//
// The package must not know the plane, or what travels on a stream.
package relay
