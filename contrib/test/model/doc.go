// Package model contains only tests. They run both sides of a machine's credential against
// each other: planed's API, decisions and store over a real file, and agentd's check-in loop,
// client and credential files. Only the network and the disk are models. The network drops,
// delays, duplicates and reorders messages. The disk fills up, and processes and machines
// crash at every step, with every content that a power cut can leave. The tests are here
// because agentd and planed do not import each other.
//
// A schedule is a random sequence of such faults and of actions by users. After every step
// of every schedule, two invariants hold:
//
//   - After a power cut at any moment, a machine's disk contains a credential that the plane
//     accepts, unless the machine was deleted (R20, R21).
//   - The plane accepts no secret of an earlier generation or of a deleted machine (R22, R23).
//
// At the end of a schedule, the faults end. Then every machine reconnects by itself,
// answers the requests to rotate, and rotates no more often than requested (R16).
//
// A second test does the same for the rotation of the gate token (R26) and kills the
// plane's rotation engine at every step. No machine is ever left without an accepted token,
// except those that a user excluded with --leave. Two tokens never have the
// same version number. In the end, only one version is accepted, and every machine has it,
// including the excluded machines.
//
// A third test does the same for the plane's URL (R26, R37). Users move the plane to other
// URLs and abort such moves. They sign these changes with a key that the plane does not have.
// Meanwhile, URLs become reachable and unreachable. The plane always accepts the URL that a
// machine has in plane.json, even after a power cut, unless the machine was excluded, or
// had switched unnoticed before an abort. The test limits the outage of such a machine. In the
// end, every machine uses the plane's URL.
//
// A run has a few thousand schedules. This command sets another number:
//
//	FLEET_MODEL_SCHEDULES=100000 go test ./contrib/test/model -timeout 0
package model
