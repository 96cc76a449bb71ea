// Package shim implements the session host, the process agentd-shim. It starts the command of one session,
// stores its output on disk, serves clients on its own UNIX socket, and records how the command ended. This
// process makes a session independent of agentd, the plane and clients (R34).
//
// These rules make that safe:
//
//   - Liveness. The session host takes the lock on DIR/lock before it starts the command, and holds
//     it until the session is over or the process ends. No other process keeps this lock. If agentd
//     can take the lock, the session host is gone, even if a new process has its PID. If the lock
//     is held, the session host is alive. Any other error means "cannot tell".
//   - Output. The session host writes output to the spool first and sends it second. Every position
//     in the output is an offset in the spool. A client that reconnects asks for the offset that it
//     has reached, so it misses no output and gets none twice.
//   - Exit record. DIR/exit is written once, atomically, after the last byte of output. If it is
//     missing and nobody holds the lock, the session host was killed. Clients are then told that
//     the result of the command is unknown. The exception is an Unfinished session, which gets
//     another session host.
//   - Signals. A time limit and a request to end the session reach the whole job, and no other
//     process, not even one with a reused PID (see job). An attached client's signal reaches the
//     command's process group.
//   - Cut-off. A job that is cut off has no exit record until its last process is gone, and the
//     cause is in DIR/cutoff before the exit record exists.
//   - Reuse. A session host has one session at a time. Before it accepts another, it releases the previous
//     session's lock and cleans up all of that session's descriptors, goroutines, connections and settings. The
//     commands are therefore as separate as any two processes of one account.
//
// Each running session has its own session host, so the program must stay small: a test checks that it links no
// net/http, TLS or gRPC. Its protocol is in package frame. The package knows nothing about the plane or about
// API tokens.
package shim
