// Command loadgen runs scenarios with many machines against a real planed, and reports how the plane
// behaved. It starts every server itself, on loopback.
//
// Each scenario gets a new plane. The machines start and rotate their first credential. loadgen then measures one
// steady interval, the event, and three more intervals.
//
// # Reports
//
// Each scenario writes `NAME.txt`, `NAME.json` and the plot `NAME.svg` to `bin/load`. They show the rate, latency,
// processor time, memory and wrong states, with ten samples per interval. With PostgreSQL, text and JSON also have the
// sizes of the tables.
//
// # Wrong states
//
// A user asks for the overview 30 times per interval, each time on a new connection. The line `people` shows whether
// the plane still serves users. loadgen exits with 1 if it finds a wrong state:
//
//   - absent: The plane does not call a running machine present.
//   - clones: The plane suspects a clone. There is none.
//   - refused: A check-in gets an error other than 503 or 429.
//   - doubled: The plane offers an order again after it has accepted the result.
//   - unfinished: An order, a log request or a rotation stays open after the measurement. loadgen gives up after three
//     intervals and two minutes without progress.
//
// A lost answer can cause `refused`, for example in `restart`. If the first check-in with a new key gets no answer, a
// machine on mutual TLS tries its previous credential. If the plane has already switched to the new key, it answers
// `behind` or `unauthorized`. The machine then tries its other credentials and recovers by itself.
//
// # Differences from a real fleet
//
// Each machine runs agentd's own check-in loop, back-off, rotation and client, with its own TLS connection and a disk
// in memory.
//
//   - A machine claims an order and reports its end, but neither decrypts nor runs it. It runs no probes.
//   - At most 3,000 check-ins run at once. Several replicas together keep only 2,000 connections. loadgen needs a limit
//     of 20,000 open files.
//   - The machines, the users and the plane share the processors, and a handshake costs the client more than the
//     plane. Latencies in a storm therefore include waits inside loadgen, also in the line `people`. To see the plane
//     alone, time a request from another process.
//   - 100,000 machines need 4 to 6 GB of memory in loadgen.
//   - An interval below 10 seconds needs a test floor. With a test floor, machines do not spread their check-ins after
//     a start.
//
// # Examples
//
//	make load                                              # all scenarios with 10,000 machines, in about half an hour
//	make load LOAD="-replicas 3 reboot rotation"           # three replicas on PostgreSQL
//	make load LOAD="-machines 100000 -rate 334 restart"    # the plane chooses an interval of five minutes
package main
