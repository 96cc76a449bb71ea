package server

import (
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/mux"
)

// supersedes reports whether a client's build is newer than the running one. The versions decide, because packages and
// archives keep the times at which their files were built. The times decide only between equal versions, and for a
// client that names none.
func supersedes(client, running mux.Build) bool {
	switch {
	case client == running:
		return false
	case artifact.IsNewerVersion(client.Version, running.Version):
		return true
	case artifact.IsNewerVersion(running.Version, client.Version):
		return false
	}
	return client.ProgramModTime > running.ProgramModTime
}
