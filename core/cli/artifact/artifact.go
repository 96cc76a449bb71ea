package artifact

import (
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/workstation/env"
)

// Command returns fleet artifact.
func Command(b env.Build) *command.Command {
	return &command.Command{
		Name:    "artifact",
		Summary: "build, verify and trust the archives that are installed on machines",
		Sub:     []*command.Command{buildCommand(b), bundleCommand(b), imagesCommand(), retireCommand(), verifyCommand(b), trustCommand(b)},
	}
}
