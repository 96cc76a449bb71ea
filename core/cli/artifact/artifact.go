package artifact

import (
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
)

// Command returns fleet artifact.
func Command(b installenv.Build) *command.Command {
	return &command.Command{
		Name:    "artifact",
		Summary: "build, verify and trust the archives that are installed on machines",
		Sub:     []*command.Command{buildCommand(b), bundleCommand(b), imagesCommand(), retireCommand(), verifyCommand(b), trustSigningKeyCommand(b)},
	}
}
