// Package instrument makes the real programs write coverage data and race reports to one directory. Environment variables
// cannot do that, because tests, sshd and service managers all start programs with a clean environment.
//
// The programs import package hooks only with the build tag "instrumented", which run.sh sets.
package instrument

import "os"

// Dir receives the files.
const Dir = "/dev/shm/fleet-instrumented"

// LabMount is where lab hosts mount Dir. It is the one path that systemd's sandbox keeps writable and shared, and never
// cleans: PrivateDevices hides mounts below /dev/shm, and RemoveIPC deletes a service's files there.
const LabMount = "/dev/hugepages"

// VisibleDir returns the path at which this process sees Dir.
func VisibleDir() string {
	if _, err := os.Stat(LabMount + "/.reports"); err == nil { // run.sh creates this file
		return LabMount
	}
	return Dir
}

// Variable holds the additional flags of go build during such a run.
const Variable = "FLEET_INSTRUMENT"
