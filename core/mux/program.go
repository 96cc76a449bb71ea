package mux

import (
	"fmt"
	"os"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/clipath"
)

// FleetHostPath returns the path of fleet-host.
func FleetHostPath() (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", fmt.Errorf("cannot find fleet's own directory: %w", err)
	}
	program, found, searched := clipath.FindHelperProgram(self, "fleet-host")
	if !found {
		return "", fault.New(fault.Failure, "no_fleet_host", "cannot find fleet-host in %s", searched).
			WithHint("install fleet's programs into one directory")
	}
	return program, nil
}

// BuildOf identifies the fleet-host executable at the given path, which was installed together with a program of this version.
func BuildOf(program, version string) Build {
	return Build{Version: version, ProgramModTime: clipath.ModTimeBuildID(program)}
}
