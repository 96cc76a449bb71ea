// Package instrument makes the real programs write coverage data and race reports to one directory. Environment variables
// cannot do that, because tests, sshd and service managers all start programs with a clean environment.
//
// The programs import package hooks only with the build tag "instrumented", which run.sh sets.
package instrument

// Dir receives the files. It is below /dev/shm, where even a sandboxed service may write, and lab hosts share it.
const Dir = "/dev/shm/fleet-instrumented"

// Variable holds the additional flags of go build during such a run.
const Variable = "FLEET_INSTRUMENT"
